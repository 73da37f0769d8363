"""The JSON from which the page's scripts draw stacks and tracks."""

from typing import Any

from miniet.common.terminal import escape
from miniet.memory.records import to_json
from miniet.report.html.blocks import write_blocks
from miniet.report.palette import LINE_STYLES
from miniet.report.series import Point, Stack, Track


def stack_json(stack: Stack) -> dict[str, Any]:
    """Return a stack as JSON; each layer has its bytes, method and source."""
    return {
        "parts": {
            layer.name: (share.size_bytes, share.method, share.basis)
            for layer, share in stack.shares.items()
        },
        "total": stack.total_bytes,
        "isResident": stack.is_resident,
        "peak": stack.peak_bytes,
        "isPeakMeasured": stack.is_peak_measured,
        "limit": stack.limit_bytes,
    }


def track_json(track: Track) -> dict[str, Any]:
    """Return a track's points and events."""
    return {
        "name": escape(track.name),
        "summary": track.summary,
        "lesson": write_blocks(track.lesson),
        "notes": write_blocks(track.notes),
        "focus": track.focus,
        "isRelative": bool(track.lines) or any(point.stage for point in track.points),
        "opensAtPeak": track.opens_at_peak,
        "lines": [
            {"name": name, "sizes": sizes, "style": LINE_STYLES[name]}
            for name, sizes in track.lines.items()
        ],
        "keyLines": [
            {"name": escape(line.name), "final": line.final, "points": line.points}
            for line in track.key_lines
        ],
        "marks": [
            {
                "label": escape(mark.label),
                "isOwn": mark.is_own,
                "text": escape(mark.text),
                "points": mark.points,
                "rows": mark.rows,
            }
            for mark in track.marks
        ],
        "points": [*map(_point_json, track.points)],
        "events": [
            {"kind": e.kind, "time": e.time_s, "end": e.end_s, "text": escape(e.text)}
            for e in track.events
        ],
    }


def _point_json(point: Point) -> dict[str, Any]:
    return {
        "time": point.time_s,
        "stage": point.stage,
        "note": point.note,
        "inspection": to_json(point.inspection),
        "growth": point.growth and stack_json(point.growth),
        **stack_json(point.stack),
    }
