"""`case-study`: one key of 1 MiB is put 1,000 times; what holds 2 GB at the end?

It runs this workload under five settings. Only half of the 2 GB is the raft log. The
rest is garbage and freed heap, which Go returns to the OS within minutes, or leaves
resident until the kernel needs it (MADV_FREE, Go 1.12 to 1.15).

With `--members 3` it runs only the default settings and reports each member.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise

from miniet.lab.charts import PREDICTED, bar_charts
from miniet.lab.figures import (
    byte_limit,
    catchup_entries,
    counts_of,
    has_stage,
    snapshot_count,
    stage_of,
)
from miniet.lab.machine import GIB, Need
from miniet.lab.runner import Findings, Lab
from miniet.lab.subject import Subject
from miniet.lab.target import BYTE_LIMIT_FLAG, CATCH_UP_FLAG, Setup
from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.predict import GoModel, profile_of
from miniet.predict.profiles import Profile
from miniet.predict.raft_log import LogLength, log_flags
from miniet.releases import CATCHUP_ENTRIES, DEFAULT_RELEASE, release_of
from miniet.report.document import Bar, BarChart, Document, Facts, Paragraph
from miniet.report.labels import stage_label
from miniet.report.run import Chart, Series, Stage, Table, Variant
from miniet.units import MIB, counted, duration, number, percent, rough_size, size

NAME = "case-study"
QUESTION = (
    "One key of 1 MiB is overwritten repeatedly, then compacted and defragmented. "
    "Which structure still holds the memory, and what frees it?"
)
DISTURBS = "compacts all history and defragments the backend"
MEMBERS = 1

PUTS = 1_000
VALUE_BYTES = MIB
SNAPSHOT_COUNT = 500
SMALL_CATCHUP = 100
LIMIT_MIB, LIMIT_MIB_MIN = 64, 2
FREED_SHARE = 0.5
"""A variant has freed the log if less than this share of the payload is left."""
NOTICED_SHARE = 0.1
"""Smallest change of RSS to mention: RSS always varies by some percent."""
KEPT_SHARE = 0.2
"""Smallest share of the freed bytes to mention if the process still has them."""
KEPT_BYTES_MIN = 64 << 20
"""Fewest such bytes to mention: the allocator and tracing always keep some."""

_KEY = "foo"
_COMPARED = ("loaded", "compacted", "defragmented", "restarted")
_TOLD = ("defragmented", "left alone")
"""Stages whose measured RSS the verdict mentions."""
_IDLE_MINUTES = (0, 2, 5, 8)
_MADV_FREE = "3.4.9"
"""A release whose Go keeps freed pages resident, for comparison."""


def need(scale: float) -> Need:
    """Allow for the log in memory, and for WAL, backend and its copy on disk."""
    return Need(
        memory_bytes=round(0.3 * GIB + 2.8 * GIB * scale),
        disk_bytes=round(0.5 * GIB + 3.3 * GIB * scale),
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
    """Return the flags with which etcd frees the log."""
    length = LogLength.of(release_of(DEFAULT_RELEASE), {})
    flags = log_flags(length, SMALL_CATCHUP, VALUE_BYTES, length.release.catch_up_flag)
    return tuple(f"--{name}={lab.scaled(count)}" for name, count in flags.items())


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
    """Return a value that differs from the next one and is quick to make."""
    return number.to_bytes(8, "big") * (VALUE_BYTES // 8)


def _restart(subject: Subject, known: dict[str, int], before: Capture) -> None:
    """Restart the server, which everybody tries first: it reads the log back."""
    subject.restart()
    payload = before.counts.raft_payload_bytes
    subject.stage(
        "restarted", known={**known, "raft_payload_bytes": payload}, collect=True
    )


def explain(variants: Sequence[Variant]) -> Findings:
    """Say what holds the memory in the first variant, and compare the others."""
    first, *others = variants
    verdict = [*_story(first)]
    if first.member:
        verdict += _members(variants)
        others = []
    verdict += [*_others(first, others), _remedy([first, *others])]
    return Findings(
        verdict=verdict,
        tables=[*_ends(variants), *_later(first)],
        charts=[*_sizes([first, *others]), *_resident(first)],
    )


def _compared_stages(variants: Sequence[Variant]) -> dict[str, Counts]:
    """Return the first variant's stages, then the end of one that freed the log."""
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
        _remedy(variants),
    )


def _resident(variant: Variant) -> list[Chart]:
    stages = variant.stages
    predicted = (s.prediction.resident.likely if s.prediction else None for s in stages)
    measured = (
        s.capture.process.resident_bytes if s.capture.process else None for s in stages
    )
    return bar_charts(
        "RSS after each stage",
        (stage_label(stage.name) for stage in stages),
        [
            Series(PREDICTED, tuple(predicted), is_predicted=True),
            Series(f"{stages[0].capture.product}, measured", tuple(measured)),
        ],
        "Besides the raft log, etcd's RSS includes Go garbage and freed heap.",
    )


def summary(variants: Sequence[Variant]) -> Document:
    """Return the cause, a chart of the stages and the fix, on one screen."""
    first, *others = variants
    puts = counts_of(first, "loaded").put_total - counts_of(first, "started").put_total
    compared = [first] if first.member else [first, *others]
    bars = [
        bar
        for name, counts in _compared_stages(compared).items()
        for bar in (
            Bar(f"{name:14}raft log", counts.raft_payload_bytes),
            Bar(f"{'':14}backend", counts.backend_size_bytes),
        )
    ]
    title = "Size after each stage" + (", per member" if first.member else "")
    return Document(
        f"What uses the memory after {counted(puts, 'put')} of 1 MiB to one key?",
        [
            Paragraph(_cause(first)),
            *filter(None, [_evidence(stage_of(first, "defragmented"))]),
            BarChart(title, bars, is_comparison=True),
            Paragraph(_remedy(compared)),
        ],
    )


def _cause(variant: Variant) -> str:
    loaded, end = counts_of(variant, "loaded"), counts_of(variant, "defragmented")
    is_cause = end.raft_payload_bytes > FREED_SHARE * loaded.put_bytes_total
    return (
        f"The raft log is {'' if is_cause else 'not '}the cause. After compaction and "
        f"defragmentation the backend is {size(end.backend_size_bytes)}, and the log "
        f"still holds {_log(end)}."
    )


def _evidence(stage: Stage) -> Facts | None:
    """List what was measured at a stage, and beside it the prediction for etcd."""
    capture, rows = stage.capture, []
    if capture.traced and (lines := capture.traced.lines.get(Component.RAFT)):
        traced, line = capture.traced.bytes_by_component[Component.RAFT], lines[0]
        rows.append(("tracemalloc", f"{size(traced)} in the raft log"))
        rows.append(("allocated at", f"{line.file}:{line.line}, {line.source}"))
    if capture.process is not None:
        name = "etcd" if capture.go else "miniet"
        resident = size(capture.process.resident_bytes)
        rows.append((f"{name}'s RSS", f"{resident}, measured"))
    if capture.go is None and stage.prediction is not None:
        about = f"about {rough_size(stage.prediction.resident.likely)}"
        text = f"{about} with Go's garbage, predicted for {stage.prediction.profile}"
        rows.append(("etcd's RSS", text))
    return Facts(rows) if rows else None


def _members(variants: Sequence[Variant]) -> Iterator[str]:
    """Say whether the other members hold the same as the first."""
    stages = [stage_of(variant, "defragmented") for variant in variants]
    logs = [stage.capture.counts.raft_payload_bytes for stage in stages]
    if min(logs) > (1 - NOTICED_SHARE) * max(logs):
        held = (
            f"Each of the {len(logs)} members holds the same raft log, "
            f"{size(sum(logs))} in total"
        )
    else:
        held = f"The members' raft logs hold {', '.join(map(size, logs))}"
    yield (
        f"{held}. Every member keeps the whole log, so that any member can become "
        "leader and catch up a slow follower."
    )


def _story(variant: Variant) -> Iterator[str]:
    loaded, stage = counts_of(variant, "loaded"), stage_of(variant, "defragmented")
    end = stage.capture.counts
    yield _cause(variant)
    revisions = counted(loaded.index_revision_count, "revision")
    yield (
        f"Compaction shrank the keyIndex from {revisions} to "
        f"{number(end.index_revision_count)}, and defragmentation shrank the backend "
        f"from {size(loaded.backend_size_bytes)} to "
        f"{size(end.backend_size_bytes)}. Neither affects the raft log. "
        f"{_cut(stage.capture)}"
    )
    if has_stage(variant, "restarted"):
        back = counts_of(variant, "restarted")
        if back.raft_payload_bytes > FREED_SHARE * end.raft_payload_bytes:
            yield (
                f"A restart does not help: the server reloads {_log(back)} from the "
                "WAL into the raft log."
            )
    yield from _of_go(variant, stage)
    yield from _measured(variant)


def _cut(capture: Capture) -> str:
    """Say when this release truncates the log."""
    release = release_of(capture.profile)
    length = LogLength(release, snapshot_count(capture), catchup_entries(capture))
    return length.explain(capture.counts.raft_entry_count)


def _log(counts: Counts) -> str:
    entries = counted(counts.raft_entry_count, "entry", "entries")
    return f"{entries} ({size(counts.raft_payload_bytes)})"


def _of_go(variant: Variant, stage: Stage) -> Iterator[str]:
    """Say how much of Go's RSS is the log, and what happens to the rest later."""
    if stage.prediction is None:
        return
    live, rss = stage.prediction.live_heap, stage.prediction.resident
    log, release = stage.prediction.components["raft"].likely, stage.prediction.profile
    yield (
        f"The predicted RSS of etcd {release} is about {rough_size(rss.likely)} "
        f"(range {rough_size(rss.low)} to {rough_size(rss.high)}). The raft log takes "
        f"about {rough_size(log)} ({log / rss.likely:.0%} of RSS), and the whole live "
        f"heap about {rough_size(live.likely)}. The rest is garbage, freed heap not "
        "yet returned to the OS, and the binary. "
        + " ".join(_when_idle(variant, profile) for profile in _profiles(stage.capture))
    )


def _profiles(capture: Capture) -> list[Profile]:
    """Return the server's build; for miniet, also one that uses MADV_FREE."""
    if capture.go is not None:
        return [profile_of(capture.profile, go=capture.go.version)]
    own = profile_of(capture.profile)
    return [own] if own.go.keeps_freed_pages else [own, profile_of(_MADV_FREE)]


def _when_idle(variant: Variant, profile: Profile) -> str:
    reason = (
        "leaves freed pages resident until the kernel needs them (MADV_FREE)"
        if profile.go.keeps_freed_pages
        else "returns freed pages to the OS (MADV_DONTNEED)"
    )
    return (
        f"After {_IDLE_MINUTES[-1]} idle minutes, the predicted RSS of etcd "
        f"{profile.name} is about "
        f"{rough_size(_idle_predictions(variant, profile)[-1])}, because its Go "
        f"runtime {reason}."
    )


def _measured(variant: Variant) -> Iterator[str]:
    """Compare a real etcd's own figures with the prediction."""
    for stage in variant.stages:
        capture, prediction = stage.capture, stage.prediction
        if capture.go is None or prediction is None:
            continue
        measured = capture.live_heap_bytes
        if measured is not None:
            predicted = prediction.live_heap.likely
            log = (capture.go.bytes_by_component or {}).get("raft")
            of_it = (
                f", {size(log)} of it in the raft log according to the heap profile"
                if log
                else ""
            )
            yield (
                f"At stage '{stage_label(stage.name)}', the measured live heap was "
                f"{size(measured)}{of_it}; the prediction was about "
                f"{rough_size(predicted)} ({percent(predicted / measured - 1)})."
            )
        elif capture.process is not None and stage.name in _TOLD:
            low, high = prediction.resident.low, prediction.resident.high
            yield (
                f"At stage '{stage_label(stage.name)}', the measured RSS was "
                f"{size(capture.process.resident_bytes)}; the prediction was "
                f"{rough_size(low)} to {rough_size(high)}."
            )
    yield from _given_back(variant)


def _given_back(variant: Variant) -> Iterator[str]:
    """Say how much RSS a real etcd gave back by itself, and what MADV_FREE keeps."""
    if not has_stage(variant, "left alone"):
        return
    before = stage_of(variant, "defragmented").capture
    after = stage_of(variant, "left alone").capture
    if after.go is None or before.process is None or after.process is None:
        return
    resident = after.process.resident_bytes
    gone = before.process.resident_bytes - resident
    lazy = after.process.lazy_free_bytes or 0
    if gone > NOTICED_SHARE * before.process.resident_bytes:
        time = duration(after.time_s - before.time_s)
        yield (
            f"Go returned {size(gone)} of garbage and freed heap to the OS in {time}, "
            "without truncation, compaction or a restart."
        )
    if lazy > NOTICED_SHARE * resident:
        yield (
            f"Of the {size(resident)} of RSS, {size(lazy)} is freed heap that Go has "
            "released with MADV_FREE. Those pages stay resident until the kernel runs "
            "short of memory."
        )


def _others(first: Variant, others: Sequence[Variant]) -> Iterator[str]:
    """Say how much each other variant freed, and what its catch-up entries hold."""
    whole = counts_of(first, "defragmented")
    for variant in others:
        capture = stage_of(variant, "defragmented").capture
        end, catchup = capture.counts, number(catchup_entries(capture))
        freed = whole.raft_payload_bytes - end.raft_payload_bytes
        if byte_limit(capture):
            yield (
                f"With {BYTE_LIMIT_FLAG}={byte_limit(capture)}, the raft log finally "
                f"holds {_log(end)}. etcd has no such flag: it limits only the number "
                "of entries."
            )
        # If all entries stay for catching up, a cut removes only the first.
        elif end.raft_first_index > 2 and freed > 0.01 * whole.raft_payload_bytes:
            yield (
                f"In variant '{variant.name}', the raft log finally holds "
                f"{_log(end)}, which is {size(freed)} less than in variant "
                f"'{first.name}'. Each snapshot truncates the log to {catchup} "
                f"entries.{_kept_by_allocator(capture, freed)}"
            )
        elif end.raft_snapshot_index:
            yield (
                f"In variant '{variant.name}', the snapshot at index "
                f"{number(end.raft_snapshot_index)} freed nothing: the raft log holds "
                f"{_log(end)}, and etcd always keeps the last {catchup} entries for "
                "slow followers."
            )
        else:
            yield (
                f"In variant '{variant.name}', no snapshot was due, so the raft log "
                f"still holds {_log(end)}."
            )


def _kept_by_allocator(capture: Capture, freed: int) -> str:
    """Say how much freed memory miniet's process still has, if it is much."""
    now, before = capture.process, capture.baseline
    if now is None or before is None:
        return ""
    if now.anonymous_bytes is None or before.anonymous_bytes is None:
        return ""
    grown = now.anonymous_bytes - before.anonymous_bytes
    kept = grown - capture.counts.raft_payload_bytes
    if kept < max(KEPT_SHARE * freed, KEPT_BYTES_MIN):
        return ""
    return (
        " Of the freed memory, miniet's process still has up to "
        f"{size(min(kept, freed))} resident: Python's allocator keeps freed memory "
        "for reuse, as Go's does for a few minutes."
    )


def _fixed(variants: Sequence[Variant]) -> Capture | None:
    """Return the final capture of the first variant whose etcd flags freed the log."""
    ends = (stage_of(each, "defragmented").capture for each in variants)
    first = next(ends)
    others = (end for end in ends if not byte_limit(end))
    limit = FREED_SHARE * first.counts.raft_payload_bytes
    return next((end for end in others if end.counts.raft_payload_bytes < limit), None)


def _remedy(variants: Sequence[Variant]) -> str:
    """Return the flags that freed the log, or else how large the log can stay."""
    if fixed := _fixed(variants):
        return (
            f"Fix: --snapshot-count={snapshot_count(fixed)} "
            f"{CATCH_UP_FLAG}={catchup_entries(fixed)}. A follower more than "
            f"{catchup_entries(fixed)} entries behind is then sent the whole "
            "backend. The second flag needs etcd 3.6 (--experimental- prefix in "
            "3.5.14); on older releases, write smaller values."
        )
    end = counts_of(variants[0], "defragmented")
    mean = end.raft_payload_bytes / max(end.raft_entry_count, 1)
    tried = "No tested setting freed the log. " if variants[1:] else ""
    return (
        f"{tried}With {number(CATCHUP_ENTRIES)} catch-up entries of this size, the "
        f"raft log can keep about {rough_size(mean * CATCHUP_ENTRIES)}. Write smaller "
        f"values, or lower --snapshot-count and {CATCH_UP_FLAG} (etcd 3.6; "
        "experimental from 3.5.14)."
    )


def _later(variant: Variant) -> Iterator[Table]:
    """Predict how much memory Go gives back by itself without load."""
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


def _ends(variants: Sequence[Variant]) -> Iterator[Table]:
    rows = []
    for variant in variants:
        stage = stage_of(variant, "defragmented")
        counts = stage.capture.counts
        predicted = stage.prediction.resident.likely if stage.prediction else None
        rows.append(
            (
                variant.name,
                counts.raft_entry_count,
                round(counts.raft_payload_bytes / MIB, 1),
                counts.raft_snapshot_index,
                round(counts.backend_size_bytes / MIB, 1),
                "-" if predicted is None else _rough_mib(predicted),
            )
        )
    yield Table(
        title="Results of each variant after defragmentation",
        columns=(
            "variant",
            "log entries",
            "log, MiB",
            "last snapshot",
            "backend, MiB",
            "predicted RSS, MiB",
        ),
        rows=tuple(rows),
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
