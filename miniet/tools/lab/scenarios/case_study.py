"""`case-study`: one key of 1 MiB is put 1,000 times; what holds 2 GB at the end?

It runs this workload under five settings. Only half of the 2 GB is the raft log. The
rest is garbage and freed heap, which Go returns to the OS within minutes, or leaves
resident until the kernel needs it (MADV_FREE, Go 1.12 to 1.15).

With `--members 3` it runs only the default settings and reports each member.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise

from miniet.common.units import MIB, counted, number, rough_size, size
from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.predict import GoModel, profile_of
from miniet.memory.predict.profiles import Profile
from miniet.memory.predict.raft_log import LogLength, log_flags
from miniet.releases import DEFAULT_RELEASE, release_of
from miniet.report.chart import Chart, Series
from miniet.report.document import Bar, BarChart, Document, Facts, Paragraph
from miniet.tools.lab.charts import PREDICTED, bar_charts
from miniet.tools.lab.figures import (
    byte_limit,
    counts_of,
    has_stage,
    leaders,
    log_length,
    log_source,
    stage_of,
)
from miniet.tools.lab.labels import stage_label
from miniet.tools.lab.machine import GIB, Need, stored_bytes
from miniet.tools.lab.run import Stage, Table, Variant
from miniet.tools.lab.runner import Findings, Lab
from miniet.tools.lab.subject import Subject
from miniet.tools.lab.tables import in_mib, table
from miniet.tools.lab.target import BYTE_LIMIT_FLAG, Setup

NAME = "case-study"
QUESTION = "Why does one overwritten key of 1 MiB use so much memory?"
DISTURBS = "compacts all history and defragments the backend"
MEMBERS = 1

PUTS = 1_000
VALUE_BYTES = MIB
SNAPSHOT_COUNT = 500
SMALL_CATCHUP = 100
LIMIT_MIB, LIMIT_MIB_MIN = 64, 2
FREED_SHARE = 0.5
"""A variant has freed the raft log if its log's payload is less than this share of the
first variant's."""

_KEY = "foo"
_COMPARED = ("loaded", "compacted", "defragmented", "restarted")
_MOMENTS = {
    "loaded": "after the puts",
    "compacted": "after compaction",
    "defragmented": "after defragmentation",
}
_IDLE_MINUTES = (0, 2, 5, 8)
_MADV_FREE = "3.4.9"
"""An etcd release whose Go runtime keeps freed pages resident (MADV_FREE). Its
predicted RSS is shown for comparison."""


def need(scale: float) -> Need:
    """Budget for the log in memory, and for the WAL, backend and its copy on disk."""
    return Need(
        memory_bytes=round(0.3 * GIB + 2.8 * GIB * scale),
        disk_bytes=round(0.5 * GIB + 3.3 * GIB * scale),
        backend_bytes=stored_bytes(PUTS * scale, VALUE_BYTES),
    )


def run(lab: Lab) -> None:
    every = _snapshot_flag(lab)
    limit = f"{BYTE_LIMIT_FLAG}={lab.scaled(LIMIT_MIB, LIMIT_MIB_MIN) * MIB}"
    setups = (
        Setup("default", is_traced=lab.members == 1),
        Setup(every, (every,)),
        Setup("--emulate=3.6", emulate="3.6"),
        Setup(f"{fix_flags(lab)[0]}, few catch-up entries", fix_flags(lab)),
        Setup("byte limit, miniet only", (limit,)),
    )
    for subject in lab.subjects(setups if lab.members == 1 else setups[:1]):
        known = {"index_key_bytes": len(subject.key(_KEY))}
        last = run_workload(lab, subject, known)
        if subject.name == "default":
            lab.tell([_cause(subject.variants()[0])])
        if lab.idle_s:
            subject.idle(lab.idle_s)
            last = subject.stage("left alone", known=known, idle_s=lab.idle_s)
        if last.go is not None:
            subject.stage("garbage collected", known=known, collect=True)
        if subject.name == "default" and lab.is_own_server:
            _restart(subject, known, last)


def fix_flags(lab: Lab) -> tuple[str, ...]:
    """Return the advised flags, scaled with the workload."""
    return tuple(f"--{name}={lab.scaled(count)}" for name, count in _advised().items())


def _advised() -> dict[str, int]:
    length = LogLength.of(release_of(DEFAULT_RELEASE), {})
    return log_flags(length, SMALL_CATCHUP, VALUE_BYTES, length.release.catch_up_flag)


def _snapshot_flag(lab: Lab) -> str:
    return f"--snapshot-count={lab.scaled(SNAPSHOT_COUNT)}"


def run_workload(
    lab: Lab,
    subject: Subject,
    known: Mapping[str, int] | None = None,
    text: str = "putting",
    after_stage: Callable[[str], None] = lambda name: None,
) -> Capture:
    """Put, compact and defragment, with a stage after each; return the last capture."""
    key, puts = subject.key(_KEY), lab.scaled(PUTS)
    subject.stage("started", known=known)
    pairs = ((key, _value(number)) for number in range(puts))
    subject.put_all(pairs, total=puts, in_flight=4, text=text)
    subject.stage("loaded", known=known)
    after_stage("loaded")
    subject.compact()
    subject.stage("compacted", known=known)
    after_stage("compacted")
    subject.defragment()
    after_stage("defragmented")
    return subject.stage("defragmented", known=known)


def _value(number: int) -> bytes:
    """Return a value that is unique to `number` and cheap to build."""
    return number.to_bytes(8, "big") * (VALUE_BYTES // 8)


def _restart(subject: Subject, known: dict[str, int], before: Capture) -> None:
    """Restart the server, the usual first remedy; it reloads the log from the WAL."""
    subject.restart()
    payload = before.counts.raft_payload_bytes
    subject.stage(
        "restarted", known={**known, "raft_payload_bytes": payload}, collect=True
    )


def explain(variants: Sequence[Variant]) -> Findings:
    """Report what holds the memory in the first variant, and compare the others."""
    first, compared = variants[0], leaders(variants)
    end = stage_of(first, "defragmented").capture
    return Findings(
        verdict=[
            f"{_cause(first)} {_fix()}, from etcd 3.6 on.",
            log_length(end).explain(end.counts.raft_entry_count),
        ],
        tables=[_table(variants), *_later(first)],
        charts=[*_sizes(compared), *_resident(first)],
    )


def _compared_stages(variants: Sequence[Variant]) -> dict[str, Counts]:
    """Return the counts to compare, by label.

    They come from the stages of the first variant, and from the end of a variant whose
    flags freed the raft log, if there is one.
    """
    stages = {
        name: counts_of(variants[0], name)
        for name in _COMPARED
        if has_stage(variants[0], name)
    }
    if fixed := _fixed(variants):
        stages["with the fix"] = fixed.counts
    return stages


def _sizes(variants: Sequence[Variant]) -> list[Chart]:
    stages = _compared_stages(variants)
    for variant in variants:
        if byte_limit(end := stage_of(variant, "defragmented").capture):
            stages["miniet's byte limit"] = end.counts
    log = tuple(counts.raft_payload_bytes for counts in stages.values())
    file = tuple(counts.backend_size_bytes for counts in stages.values())
    return bar_charts(
        "Size after each stage",
        stages,
        [
            Series("raft log", log, part="raft-log"),
            Series("backend", file, part="mapped-file"),
        ],
        f"{_fix()}. {_caveats(variants)}",
    )


def _resident(variant: Variant) -> list[Chart]:
    stages = variant.stages
    return bar_charts(
        "RSS after each stage",
        (stage_label(stage.name) for stage in stages),
        [
            Series(f"{stages[0].capture.product}, measured", tuple(map(_rss, stages))),
            Series(PREDICTED, tuple(map(_predicted_rss, stages)), is_predicted=True),
        ],
        "Besides the raft log, etcd's RSS includes Go garbage and freed heap.",
    )


def _rss(stage: Stage) -> int | None:
    return stage.capture.process.resident_bytes if stage.capture.process else None


def _predicted_rss(stage: Stage) -> int | None:
    return stage.prediction.resident.likely if stage.prediction else None


def cause_summary(variant: Variant) -> Document:
    """Return the beginning of `summary`, which needs only the first variant."""
    evidence = _evidence(stage_of(variant, "defragmented"))
    return Document(
        f"What uses the memory after {_puts(variant)} of 1 MiB to one key?",
        [Paragraph(_cause(variant)), *filter(None, [evidence])],
    )


def summary(variants: Sequence[Variant]) -> Document:
    """Return the cause, a chart of the stages and the fix, for `miniet demo`."""
    cause = cause_summary(variants[0])
    stages = {
        _MOMENTS.get(name, name): counts
        for name, counts in _compared_stages(variants).items()
    }
    log = [Bar(moment, counts.raft_payload_bytes) for moment, counts in stages.items()]
    file = [Bar(moment, counts.backend_size_bytes) for moment, counts in stages.items()]
    return Document(
        cause.title,
        [
            *cause.blocks,
            BarChart("Size of the raft log", log, is_comparison=True),
            BarChart("Size of the backend", file, is_comparison=True),
            Paragraph(f"{_fix()}. {_caveats(variants)}"),
        ],
    )


def _puts(variant: Variant) -> str:
    started, loaded = counts_of(variant, "started"), counts_of(variant, "loaded")
    return counted(loaded.put_total - started.put_total, "put")


def _cause(variant: Variant) -> str:
    capture = stage_of(variant, "defragmented").capture
    end, written = capture.counts, counts_of(variant, "loaded").put_bytes_total
    written -= counts_of(variant, "started").put_bytes_total
    is_cause = end.raft_payload_bytes > FREED_SHARE * written
    return (
        f"The raft log is {'' if is_cause else 'not '}the cause. After compaction and "
        f"defragmentation the backend is {size(end.backend_size_bytes)}, and the log "
        f"still holds {counted(end.raft_entry_count, 'entry', 'entries')} "
        f"({size(end.raft_payload_bytes)}{', derived' if capture.go else ''})."
    )


def _evidence(stage: Stage) -> Facts | None:
    """List what was measured at a stage, and beside it the prediction for etcd."""
    capture, rows = stage.capture, []
    if capture.traced and (lines := capture.traced.lines.get(Component.RAFT)):
        traced, line = capture.traced.bytes_by_component[Component.RAFT], lines[0]
        rows.append(("tracemalloc", f"{size(traced)} in the raft log"))
        rows += ("allocated at", f"{line.file}:{line.line}"), ("", line.source)
    if capture.process is not None:
        name = "etcd" if capture.go else "miniet"
        resident = size(capture.process.resident_bytes)
        rows.append((f"{name}'s RSS", f"{resident}, measured"))
    if capture.go is None and stage.prediction is not None:
        about = f"about {rough_size(stage.prediction.resident.likely)}"
        text = f"{about} with Go's garbage, predicted for {stage.prediction.profile}"
        rows.append(("etcd's RSS", text))
    return Facts(rows) if rows else None


def _profiles(capture: Capture) -> list[Profile]:
    """Return the etcd builds to predict for: first the one that ran or was emulated.

    For miniet, add a build that uses MADV_FREE, unless the emulated one does.
    """
    if capture.go is not None:
        return [profile_of(capture.profile, go=capture.go.version)]
    own = profile_of(capture.profile)
    return [own] if own.go.keeps_freed_pages else [own, profile_of(_MADV_FREE)]


def _fixed(variants: Sequence[Variant]) -> Capture | None:
    """Return the final capture of a variant whose flags freed the raft log, or None.

    Each variant is compared with `variants[0]`, and the earliest match is used.
    Variants with miniet's --max-raft-log-bytes are skipped, since etcd lacks that flag.
    """
    ends = (stage_of(each, "defragmented").capture for each in variants)
    first = next(ends)
    others = (end for end in ends if not byte_limit(end))
    limit = FREED_SHARE * first.counts.raft_payload_bytes
    return next((end for end in others if end.counts.raft_payload_bytes < limit), None)


def _fix() -> str:
    return f"Fix: {' '.join(f'--{name}={n}' for name, n in _advised().items())}"


def _caveats(variants: Sequence[Variant]) -> str:
    """Describe the drawback of the advised flags, and the releases that have them.

    Also note if this run did not show their effect, or scaled their values.
    """
    text = (
        f"A follower more than {SMALL_CATCHUP} entries behind is then sent the whole "
        "backend. The second flag needs etcd 3.6; from 3.5.14, etcd 3.5 has it as "
        "--experimental-snapshot-catchup-entries. On older releases, write smaller "
        "values."
    )
    fixed = _fixed(variants)
    if fixed is None:
        longest = log_length(stage_of(variants[0], "defragmented").capture).longest
        return (
            f"{text} This run does not show the fix; without it, the raft log can keep "
            f"about {rough_size(longest * VALUE_BYTES)} of such values (predicted)."
        )
    length = log_length(fixed)
    used = [length.snapshot_count, length.catch_up_count]
    if used == [*_advised().values()]:
        return text
    values = " and ".join(dict.fromkeys(map(number, used)))
    return f"{text} To match its scaled load, this run set the two flags to {values}."


def _table(variants: Sequence[Variant]) -> Table:
    """List the first variant's stages, and the other variants after defragmentation."""
    first, *others = variants
    rows = {stage_label(stage.name): stage for stage in first.stages[1:]}
    fixed = _fixed(leaders(variants))
    for variant in others:
        end = stage_of(variant, "defragmented")
        name = variant.name
        if end.capture is fixed:
            kept = counted(log_length(end.capture).catch_up_count, "entry", "entries")
            name = f"the fix, with {kept}"
        rows[f"follower {variant.member}" if variant.member else name] = end
    counts = [stage.capture.counts for stage in rows.values()]
    source = log_source(first.stages[0].capture)
    server = "etcd" if first.stages[0].capture.go else "miniet"
    title = f"MiB after {_puts(first)}"
    if others:
        rest = "followers" if first.member else "other settings"
        title += f"; the {rest} are shown after defragmentation"
    return table(
        title,
        {
            "stage": rows.keys(),
            f"raft log, {source}": in_mib(each.raft_payload_bytes for each in counts),
            "backend, measured": in_mib(each.backend_size_bytes for each in counts),
            f"{server} RSS, measured": in_mib(map(_rss, rows.values())),
            "etcd RSS, predicted": in_mib(map(_predicted_rss, rows.values())),
        },
        "etcd's RSS includes Go's garbage. The fix has a cost. "
        f"{_caveats(leaders(variants))}",
    )


def _later(variant: Variant) -> Iterator[Table]:
    """Predict how much memory an idle etcd returns to the OS over time."""
    stage = stage_of(variant, "defragmented")
    if stage.prediction is None:
        return
    profiles = _profiles(stage.capture)
    columns = [_idle_predictions(variant, profile) for profile in profiles]
    yield Table(
        title="Predicted RSS of an idle etcd after defragmentation",
        columns=("idle minutes", *(f"etcd {each.name}, MiB" for each in profiles)),
        rows=tuple(
            (minutes, *(_rough_mib(column[row]) for column in columns))
            for row, minutes in enumerate(_IDLE_MINUTES)
        ),
        note="Go forces a garbage collection after 2 minutes without one; its "
        "scavenger then releases pages gradually. With MADV_FREE (Go 1.12 to "
        "1.15), released pages stay resident until the kernel needs them.",
    )


def _rough_mib(size_bytes: int) -> int:
    """Return a predicted size in MiB, with at most 3 significant digits."""
    return round(float(f"{size_bytes / MIB:.3g}"))


def _idle_predictions(variant: Variant, profile: Profile) -> list[int]:
    """Predict the RSS of etcd after the stages, for each of `_IDLE_MINUTES`."""
    model = GoModel(profile)
    for stage in variant.stages:
        sizes = [model.step(stage.capture.counts).resident.likely]
        if stage.name == "defragmented":
            break
    for before, after in pairwise(_IDLE_MINUTES):
        idle_s = 60.0 * (after - before)
        sizes.append(model.step(stage.capture.counts, idle_s=idle_s).resident.likely)
    return sizes
