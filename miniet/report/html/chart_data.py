"""The JSON from which the page's scripts draw ledgers and timelines."""

from dataclasses import replace
from typing import Any

from miniet.common.terminal import escape
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.timeline import EventKind
from miniet.memory.records import to_json
from miniet.report.html.blocks import write_blocks
from miniet.report.html.page import Age, Track
from miniet.report.palette import LINE_STYLES
from miniet.tools.lab.output.moments import growth_above

_INCIDENTS = (EventKind.OOM_KILL, EventKind.SPIKE)


def ledger_json(ledger: Ledger) -> dict[str, Any]:
    """Return a memory breakdown as JSON.

    Each part has its size in bytes, how that size was determined, and the data source.
    """
    return {
        "parts": {e.part: (e.size_bytes, e.method, e.basis) for e in ledger.entries},
        "total": ledger.total_bytes,
        "isResident": ledger.resident_bytes is not None,
        "peak": ledger.peak_bytes,
        "isPeakMeasured": ledger.is_peak_measured,
        "limit": ledger.limit_bytes,
    }


def _growth_json(idle: Ledger, ledger: Ledger) -> dict[str, Any]:
    """Return how much `ledger` exceeds `idle`, in the format of `ledger_json`."""
    grown = growth_above(idle, ledger)
    entries = [replace(ledger.entry(part), size_bytes=grown[part]) for part in grown]
    return ledger_json(Ledger(entries=entries))


def age_json(age: Age) -> dict[str, Any]:
    """Return the age of a member's last reading as JSON."""
    return {
        "key": age.key,
        "name": escape(age.name),
        "seconds": age.age_s,
        "isStale": age.is_stale,
        "reason": escape(age.reason),
    }


def track_json(track: Track) -> dict[str, Any]:
    """Return a track's points and events."""
    timeline = track.timeline
    return {
        "name": escape(track.name),
        "summary": timeline.summary,
        "lesson": write_blocks(track.lesson),
        "notes": write_blocks(track.notes),
        "focus": track.focus,
        "isRelative": bool(track.milestones or track.lines),
        "opensAtPeak": bool(track.lines and not track.lesson)
        or any(event.kind in _INCIDENTS for event in timeline.events),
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
        "points": [
            {
                "time": point.time_s,
                "milestone": to_json(track.milestones.get(index)),
                "isPeak": index in track.peaks,
                "growth": track.idle and _growth_json(track.idle, point.ledger),
                **ledger_json(point.ledger),
            }
            for index, point in enumerate(timeline.points)
        ],
        "events": [
            {"kind": e.kind, "time": e.time_s, "end": e.end_s, "text": escape(e.text)}
            for e in timeline.events
        ],
    }
