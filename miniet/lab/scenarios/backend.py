"""`backend`: how much of the backend's file is in use, and how much is resident?

Writing does not make the backend resident. Reading does, and so does every
startup (bbolt maps the file with MAP_POPULATE). While etcd defragments, both the old
and the new file are resident; miniet writes the new file in small batches.
"""

from collections.abc import Iterator, Sequence

from miniet.lab.charts import bar_charts
from miniet.lab.figures import has_stage, stage_of
from miniet.lab.machine import GIB, Need
from miniet.lab.runner import Findings, Lab
from miniet.lab.subject import Subject
from miniet.lab.target import Setup
from miniet.report.run import Chart, Series, Stage, Table, Variant
from miniet.units import MIB, rough_size, size

NAME = "backend"
QUESTION = (
    "How much of the backend is resident after loading, reading, a restart, "
    "compaction and defragmentation?"
)
DISTURBS = "compacts all history and defragments the backend"
MEMBERS = 1

KEYS = 10_000
VALUE_BYTES = 10_240
PAGE_KEYS = 200
"""Keys per range while all keys are read."""
MOST_SHARE, LITTLE_SHARE = 0.8, 0.2
"""The verdict calls a file resident from the first share on, and not resident up to the
second."""

_VALUE = bytes(range(256)) * (VALUE_BYTES // 256)


def need(scale: float) -> Need:
    """Allow for the file and its copy at once, and for as much in the log."""
    return Need(
        memory_bytes=round(0.3 * GIB + 0.6 * GIB * scale),
        disk_bytes=round(0.3 * GIB + 0.6 * GIB * scale),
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
    """Return the count of the file just opened, which a real etcd does not show."""
    return {"backend_opened_bytes": subject.read().counts.backend_size_bytes}


def explain(variants: Sequence[Variant]) -> Findings:
    """Say which steps made the file's pages resident."""
    (variant,) = variants
    verdict = [*_of_loading(variant), *_of_restarts(variant), *_of_deletion(variant)]
    verdict += _of_defragmentation(variant)
    not_shown = []
    if any(_mapped(stage) is None for stage in variant.stages):
        not_shown.append(
            "Resident memory was not measured, because the server's process was not "
            "found. Pass --pid."
        )
    else:
        verdict += _of_go(variant)
    return Findings(
        verdict=verdict,
        tables=[_table(variant)],
        not_shown=tuple(not_shown),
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
                "file size",
                tuple(c.backend_size_bytes for c in held),
                part="runtime",
            ),
            Series("in use", tuple(c.backend_in_use_bytes for c in held)),
            Series("resident", tuple(map(_mapped, stages)), part="mapped-file"),
        ],
    )


def _of_loading(variant: Variant) -> Iterator[str]:
    loaded, read = (stage_of(variant, name) for name in ("loaded", "read"))
    after_load, after_read = _share(loaded), _share(read)
    if after_load is None or after_read is None:
        return
    if after_load <= LITTLE_SHARE and after_read >= MOST_SHARE:
        yield (
            "Writing keys does not make the backend resident: "
            f"{_resident(loaded)}. Reading every key does: {_resident(read)}."
        )
    else:
        yield (
            f"After the keys were written, {_resident(loaded)}; after every key was "
            f"read, {_resident(read)}."
        )


def _of_restarts(variant: Variant) -> Iterator[str]:
    if not has_stage(variant, "restarted"):
        return
    first, again = (stage_of(variant, n) for n in ("restarted", "restarted again"))
    if _share(first) is None:
        return
    why = "Startup preloads the whole file, in etcd with MAP_POPULATE"
    ends = f"{_resident(first)}, and after the second restart {_resident(again)}"
    if min(_share(first) or 0, _share(again) or 0) >= MOST_SHARE:
        yield f"A restart makes the backend resident: {ends}. {why}."
    else:
        yield f"After a restart, {ends}."


def _of_deletion(variant: Variant) -> Iterator[str]:
    loaded, compacted = (stage_of(variant, name) for name in ("loaded", "compacted"))
    before, after = loaded.capture.counts, compacted.capture.counts
    freed = before.backend_in_use_bytes - after.backend_in_use_bytes
    if freed <= 0:
        return
    stays = (
        ""
        if _share(compacted) is None
        else f", while {_resident(compacted)}"
        if (_share(compacted) or 0) >= MOST_SHARE
        else f"; {_resident(compacted)}"
    )
    yield (
        f"Deleting half of the keys and compacting frees {size(freed)} inside the "
        f"backend, which stays at {size(after.backend_size_bytes)}{stays}."
    )


def _of_defragmentation(variant: Variant) -> Iterator[str]:
    """Say what the defragmentation gave back, and what it needed while it ran."""
    before, after = (stage_of(variant, n) for n in ("compacted", "defragmented"))
    old, new = (s.capture.counts.backend_size_bytes for s in (before, after))
    yield f"Defragmentation shrinks the backend from {size(old)} to {size(new)}."
    process, then = before.capture.process, after.capture.process
    if process is None or then is None or then.peak_resident_bytes is None:
        return
    more = then.peak_resident_bytes - process.resident_bytes
    whole = (process.mapped_bytes or 0) + more
    if more > LITTLE_SHARE * new and after.capture.product.startswith("etcd"):
        yield (
            "The old and the new backend file are both resident during "
            f"defragmentation: RSS rose by {size(more)}, from "
            f"{size(process.resident_bytes)} to a peak of "
            f"{size(then.peak_resident_bytes)}. Together, the two files took "
            f"{whole / max(old, 1):.1f} times the old file's size. If the old file "
            f"had no free pages, that factor would be {1 + more / max(new, 1):.1f}. "
            f"Afterwards, {_resident(after)}."
        )
    else:
        yield (
            f"RSS peaked at {size(then.peak_resident_bytes)} during defragmentation, "
            f"an increase of {size(more)}."
        )


def _of_go(variant: Variant) -> Iterator[str]:
    """Name the stages at which the prediction for bbolt differs from what was seen."""
    differing = []
    for stage in variant.stages:
        mapped, predicted = _mapped(stage), stage.prediction
        if mapped is None or predicted is None:
            continue
        error = abs(mapped - predicted.mapped.likely)
        file_bytes = stage.capture.counts.backend_size_bytes
        if error > max(LITTLE_SHARE * file_bytes, MIB):
            differing.append(
                f"'{stage.name}' ({size(mapped)} measured, about "
                f"{rough_size(predicted.mapped.likely)} predicted)"
            )
    if differing:
        yield (
            "The resident part of the backend differs from the prediction for "
            f"etcd at these stages: {'; '.join(differing)}."
        )
    else:
        yield (
            "At every stage, the resident part of the backend matches the "
            "prediction for etcd."
        )


def _mapped(stage: Stage) -> int | None:
    process = stage.capture.process
    return process.mapped_bytes if process else None


def _share(stage: Stage) -> float | None:
    """Return the resident share of the file; None if it is not known."""
    mapped = _mapped(stage)
    if mapped is None:
        return None
    return mapped / max(stage.capture.counts.backend_size_bytes, 1)


def _resident(stage: Stage) -> str:
    """Say how much of the file is resident: `6.8 MiB of 117.6 MiB are resident`."""
    file = size(stage.capture.counts.backend_size_bytes)
    return f"{size(_mapped(stage) or 0)} of {file} are resident"


def _table(variant: Variant) -> Table:
    columns: dict[str, list[int | None]] = {
        "file": [s.capture.counts.backend_size_bytes for s in variant.stages],
        "in use": [s.capture.counts.backend_in_use_bytes for s in variant.stages],
        "mapped": [_mapped(stage) for stage in variant.stages],
        "predicted": [
            stage.prediction.mapped.likely if stage.prediction else None
            for stage in variant.stages
        ],
        "RSS": [_of_process(s, "resident_bytes") for s in variant.stages],
        "peak": [_of_process(s, "peak_resident_bytes") for s in variant.stages],
    }
    known = {
        name: [round(found / MIB, 1) for found in sizes if found is not None]
        for name, sizes in columns.items()
        if None not in sizes
    }
    names = [stage.name for stage in variant.stages]
    return Table(
        title="Backend, MiB",
        columns=("stage", *known),
        rows=tuple(zip(names, *known.values(), strict=True)),
        note=(
            "mapped: resident pages of the file, which the kernel can reclaim. "
            "predicted: the same value, predicted for etcd. peak: peak RSS since "
            "startup, reset before defragmentation."
        ),
    )


def _of_process(stage: Stage, figure: str) -> int | None:
    process = stage.capture.process
    found: int | None = getattr(process, figure) if process else None
    return found
