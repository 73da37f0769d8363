"""`backend`: how much of the backend's file is in use, and how much is resident?

Writing does not make the backend resident. Reading does, and so does every
startup (bbolt maps the file with MAP_POPULATE). While etcd defragments, both the old
and the new file are resident; miniet writes the new file in small batches.
"""

from collections.abc import Iterator, Sequence

from miniet.common.units import size
from miniet.report.chart import Chart, Series
from miniet.tools.lab.charts import bar_charts
from miniet.tools.lab.figures import leaders, peak_growth, stage_of
from miniet.tools.lab.machine import GIB, Need, stored_bytes
from miniet.tools.lab.run import Stage, Table, Variant
from miniet.tools.lab.runner import Findings, Lab
from miniet.tools.lab.subject import Subject
from miniet.tools.lab.tables import in_mib, table
from miniet.tools.lab.target import Setup

NAME = "backend"
QUESTION = "When is the backend resident, and what shrinks it?"
DISTURBS = "compacts all history and defragments the backend"
MEMBERS = 1

KEYS = 10_000
VALUE_BYTES = 10_240
PAGE_KEYS = 200
"""The page size, in keys per range request, for reading all keys."""
MOST_SHARE = 0.8
"""A file counts as resident if at least this share of it is."""

_NOTE = (
    "Resident pages count as RSS, but the kernel can reclaim them. They can exceed "
    "the DB size, because etcd enlarges its file in advance."
)
_VALUE = bytes(range(256)) * (VALUE_BYTES // 256)


def need(scale: float) -> Need:
    """Budget for the backend, its defragmented copy, and the raft log's data."""
    return Need(
        memory_bytes=round(0.3 * GIB + 0.6 * GIB * scale),
        disk_bytes=round(0.3 * GIB + 0.6 * GIB * scale),
        backend_bytes=stored_bytes(KEYS * scale, VALUE_BYTES),
    )


def run(lab: Lab) -> None:
    count = lab.scaled(KEYS, 100)
    for subject in lab.subjects([Setup("default")]):
        keys = [subject.key(f"{n:032d}") for n in range(count)]
        known = _opened(subject)
        subject.stage("started", known=known)
        subject.put_all(((key, _VALUE) for key in keys), total=count)
        subject.stage("loaded", known=known)
        _read(subject, keys)
        known["backend_read_bytes"] = count * VALUE_BYTES
        subject.stage("read", known=known)
        if lab.is_own_server:
            subject.restart()
            known = _opened(subject)
            subject.stage("restarted", known=known)
        subject.client.delete(keys[0], keys[count // 2])
        subject.stage("half deleted", known=known)
        subject.compact()
        # etcd 3.4 counts the freed pages as in use until later commits.
        subject.rest(subject.client.put(keys[-1], _VALUE))
        subject.stage("compacted", known=known)
        subject.read(new_peak=True)
        subject.defragment()
        subject.stage("defragmented", known=_opened(subject))
        if lab.is_own_server:
            subject.restart()
            subject.stage("restarted again", known=_opened(subject))


def _read(subject: Subject, keys: Sequence[bytes]) -> None:
    """Read all keys in pages."""
    for first in subject.each(range(0, len(keys), PAGE_KEYS), "reading"):
        page = keys[first : first + PAGE_KEYS]
        subject.client.range(page[0], page[-1] + b"\0")


def _opened(subject: Subject) -> dict[str, int]:
    """Return the backend's current size as the count `backend_opened_bytes`.

    That count is the backend's size when the server opened it, which etcd does not
    report. So call this right after the server has started.
    """
    return {"backend_opened_bytes": subject.read().counts.backend_size_bytes}


def explain(variants: Sequence[Variant]) -> Findings:
    """Report which steps made the backend's pages resident."""
    (variant,) = leaders(variants)
    return Findings(
        verdict=[" ".join([*_of_residence(variant), _of_shrinking(variant)])],
        tables=[_table(variant)],
        charts=_chart(variant),
    )


def _chart(variant: Variant) -> list[Chart]:
    stages = variant.stages[1:]
    held = [stage.capture.counts for stage in stages]
    return bar_charts(
        "The backend after each stage",
        (stage.name for stage in stages),
        [
            Series(
                "DB size",
                tuple(c.backend_size_bytes for c in held),
                part="runtime",
            ),
            Series("in use", tuple(c.backend_in_use_bytes for c in held)),
            Series("resident", tuple(map(_mapped, stages)), part="mapped-file"),
        ],
        _NOTE,
    )


def _of_residence(variant: Variant) -> Iterator[str]:
    shares = {
        stage.name: min(mapped / max(stage.capture.counts.backend_size_bytes, 1), 1)
        for stage in variant.stages
        if (mapped := _mapped(stage)) is not None
    }
    if len(shares) < len(variant.stages):
        yield "Measuring resident pages needs the server's process on Linux; see --pid."
        return
    yield (
        f"Writing the keys leaves {shares['loaded']:.0%} of the file resident, and "
        f"reading them {shares['read']:.0%} (measured)."
    )
    if shares.get("restarted", 0) >= MOST_SHARE:
        yield "A restart makes the backend resident, in etcd with MAP_POPULATE."


def _of_shrinking(variant: Variant) -> str:
    text = "Compaction frees pages inside the file; only defragmentation shrinks it"
    ends = (stage_of(variant, name).capture for name in ("compacted", "defragmented"))
    if (growth := peak_growth(*ends)) is None:
        return f"{text}."
    return f"{text}, which raised RSS by up to {size(growth)} (measured)."


def _mapped(stage: Stage) -> int | None:
    process = stage.capture.process
    return process.mapped_bytes if process else None


def _table(variant: Variant) -> Table:
    stages = variant.stages[1:]
    counts = [stage.capture.counts for stage in stages]
    return table(
        "The backend after each stage, MiB",
        {
            "stage": [stage.name for stage in stages],
            "DB size, measured": in_mib(each.backend_size_bytes for each in counts),
            "in use, measured": in_mib(each.backend_in_use_bytes for each in counts),
            "resident, measured": in_mib(map(_mapped, stages)),
            "resident, predicted": in_mib(
                s.prediction.mapped.likely if s.prediction else None for s in stages
            ),
        },
        _NOTE,
    )
