"""Formats the costs of rows as a Markdown table."""

from features.measure import Cost
from features.row import Row

GROWTH_MAX = 15
"""A row that grows by a larger factor at ten times the size is printed in bold."""
_NOISE_BYTES = 2**20

_COLUMNS = (
    "Use",
    "Size",
    "Time",
    "CPU time",
    "CPU growth",
    "Peak memory",
    "Memory growth",
    "Alternative",
    "Time / alternative",
    "Note",
)


def heading() -> str:
    return f"{_line(*_COLUMNS)}\n{'|---' * len(_COLUMNS)}|"


def result(row: Row, usual: Cost, tenfold: Cost, other: Cost | None) -> str:
    """Format a row's costs at both sizes, and that of its alternative."""
    comparison = ["", ""]
    if row.alternative and other:
        size = row.alternative.size or 10 * row.size
        own = usual if size == row.size else tenfold
        sample = f", from a sample of {size // 10:,}" * row.alternative.is_sampled
        comparison = [
            f"{row.alternative.name}: {_seconds(other.wall_s)} at {size:,}{sample}",
            f"{own.wall_s / other.wall_s:.3g} (CPU: {own.cpu_s / other.cpu_s:.3g})",
        ]
    # A rise below 1 MiB mostly reuses free pages, so it is no base for a factor.
    has_memory = usual.peak_bytes >= _NOISE_BYTES
    return _line(
        row.name,
        f"{row.size:,} → {10 * row.size:,} {row.unit}",
        f"{_seconds(usual.wall_s)} → {_seconds(tenfold.wall_s)}",
        f"{_seconds(usual.cpu_s)} → {_seconds(tenfold.cpu_s)}",
        _growth(tenfold.cpu_s / usual.cpu_s),
        f"{usual.peak_bytes / 2**20:.1f} → {tenfold.peak_bytes / 2**20:.1f} MiB",
        _growth(tenfold.peak_bytes / usual.peak_bytes) if has_memory else "",
        *comparison,
        row.note,
    )


def failure(row: Row, reason: str) -> str:
    return _line(row.name, *[""] * (len(_COLUMNS) - 2), f"**{reason}**")


def _line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def _seconds(seconds: float) -> str:
    return f"{seconds * 1000:.3g} ms" if seconds < 0.9995 else f"{seconds:.3g} s"


def _growth(factor: float) -> str:
    return f"**{factor:.1f}**" if factor > GROWTH_MAX else f"{factor:.1f}"
