"""Merges the partial evidence of one member into one `Evidence`."""

from collections.abc import Sequence
from dataclasses import fields, replace
from typing import Any

from miniet.common.commands import flag_variable
from miniet.common.units import MIB, size
from miniet.diagnosis.evidence.deployment import of_process
from miniet.diagnosis.evidence.derived import with_capture
from miniet.diagnosis.evidence.key_sizes import NOT_SCANNED, PARTLY_SCANNED
from miniet.diagnosis.evidence.logfiles.events import joined
from miniet.diagnosis.evidence.model import (
    Configuration,
    Context,
    Evidence,
    Gap,
    History,
    KeyFacts,
    Kind,
    LogDigest,
    Setting,
)
from miniet.diagnosis.evidence.profiles.programs import EMBEDDERS
from miniet.diagnosis.evidence.series import RESIDENT, gaps_between, join, time_of
from miniet.memory.prefix_table import KUBERNETES
from miniet.probe.flags import GO_VARIABLES, TUNING, Form, is_same_value
from miniet.probe.heap_profile import HeapProfile
from miniet.probe.metrics import COLLECTED, STARTED, MetricSample

_TRUST = (
    Kind.ENDPOINT, Kind.PROCESS, Kind.CAPTURE, Kind.METRICS, Kind.STATUS, Kind.HEAP,
    Kind.LOG, Kind.SETTINGS, Kind.DATA, Kind.NODE_LOG, Kind.ALARMS,
)  # fmt: skip
"""Kinds of sources, most trusted first. What a running server reports takes precedence
over what a file configures."""
_HEAP = ("go_memstats_heap_inuse_bytes", "go_memstats_heap_idle_bytes")
_PROFILE_FACTOR = 2
"""A heap profile is ignored if its in-use bytes exceed this multiple of the peak RSS or
heap size in the metrics. The margin allows for a profile that was taken a little after
the scrapes, while the heap grew."""
_UNSCANNED_BYTES_MAX = 8 * MIB
"""A key scan still counts as complete if the backend has grown by at most this many
bytes since the scan. The memory limit that the doctor recommends has enough headroom
for that much unscanned data."""
_REGISTRIES = tuple(prefix.decode() for prefix in KUBERNETES)


def merge(parts: Sequence[Evidence]) -> Evidence:
    """Merge one member's parts into one `Evidence`.

    On a conflict the more trusted kind of source wins, then the newer source, then the
    one that comes later in `parts`.
    """
    # Most trusted first. Of two parts with equal rank, the later one in `parts` wins.
    ranked = sorted(parts, key=_rank, reverse=True)[::-1]
    notes = [note for part in parts for note in part.notes]
    if path := _config_file_in_use(ranked):
        ranked = list(map(_without_flags, ranked))
        notes += _ignored_notes(path, ranked)
    keys = [_as_of_now(part.keys, part, ranked) for part in ranked if part.keys]
    if any(each.is_complete for each in keys):
        notes = [n for n in notes if not n.startswith((NOT_SCANNED, PARTLY_SCANNED))]
    evidence = replace(
        _overlay(ranked),
        origins=tuple(dict.fromkeys(each for part in ranked for each in part.origins)),
        identity=_overlay([part.identity for part in ranked]),
        metrics=_samples(parts),
        history=_history(parts),
        heap=_heap(ranked, notes),
        log=_log(parts, notes),
        alarms=tuple(dict.fromkeys(each for part in parts for each in part.alarms)),
        configuration=_configuration(ranked, notes),
        keys=max(keys, key=lambda k: (k.has_all_batches, k.is_exact), default=None),
        context=_overlay([part.context for part in ranked]),
    )
    version = evidence.identity.version
    notes += (
        f"{part.origins[0].name} is from etcd {part.identity.version}, not {version}."
        for part in ranked
        if part.origins
        and not f"{version}.".startswith(f"{part.identity.version or version}.")
    )
    evidence = replace(evidence, notes=(), context=_context(evidence)).with_notes(
        *notes
    )
    captures = [part.capture for part in ranked if part.capture.product]
    return (
        evidence
        if len(parts) == len(captures) == 1
        else with_capture(evidence, captures)
    )


def _rank(part: Evidence) -> tuple[int, float]:
    if not part.origins:
        return len(_TRUST), 0
    origin = part.origins[0]
    started_s = part.metric(STARTED) or 0
    return _TRUST.index(origin.kind), -(origin.time_s or started_s)


def _as_of_now(keys: KeyFacts, part: Evidence, parts: Sequence[Evidence]) -> KeyFacts:
    """Remove from an earlier key scan what later writes may have made wrong.

    The scan is incomplete if the backend has grown much since. Any write can have
    replaced small records with large ones, unless the scan read the member's own file.
    """
    then, files = part.capture.counts, part.capture.files
    newest = max(each.capture.counts.current_revision for each in parts)
    if files and not files.is_in_use and newest > then.current_revision:
        keys = replace(keys, live_records=None, old_records=None)
    is_outgrown = any(
        now.current_revision > then.current_revision > 0
        and now.backend_in_use_bytes > then.backend_in_use_bytes + _UNSCANNED_BYTES_MAX
        for now in (each.capture.counts for each in parts)
    )
    return replace(keys, is_complete=False) if is_outgrown else keys


def _overlay[Record](records: Sequence[Record]) -> Record:
    """Return the first record, with its empty fields filled from the others."""
    first: Any = records[0]
    values = {
        spec.name: value
        for record in reversed(records)
        for spec in fields(first)
        if (value := getattr(record, spec.name))
    }
    result: Record = replace(first, **values)
    return result


def _samples(parts: Sequence[Evidence]) -> tuple[MetricSample, ...]:
    timed = join([part.metrics for part in parts if part.history])
    by_content = {
        (each.time_s, frozenset(each.series.items())): each
        for part in parts
        if not part.history
        for each in part.metrics
    }
    single = list(by_content.values())
    if not timed:
        return _in_order(single)
    timed += (replace(s, time_s=s.time_s or s.get(COLLECTED)) for s in single)
    return tuple(sorted(timed, key=time_of))


def _history(parts: Sequence[Evidence]) -> History | None:
    found = [part.history for part in parts if part.history]
    if not found:
        return None
    listed = [gap for each in found for gap in each.gaps]
    listed += gaps_between([part.metrics for part in parts if part.metrics])
    gaps: list[Gap] = []
    for gap in sorted(listed, key=lambda g: g.start_s):
        if not gaps or gap.start_s >= gaps[-1].end_s:
            gaps.append(gap)
    details = sorted((d for h in found for d in h.details), key=lambda d: d.time_s)
    return History(
        gaps=tuple(gaps),
        details=tuple(details),
        down_s=max(filter(None, (each.down_s for each in found)), default=None),
    )


def _in_order(samples: list[MetricSample]) -> tuple[MetricSample, ...]:
    if all(sample.time_s for sample in samples):
        return tuple(sorted(samples, key=lambda sample: sample.time_s or 0))
    growing = (STARTED, "process_cpu_seconds_total", "go_memstats_alloc_bytes_total")
    return tuple(sorted(samples, key=lambda each: [each.get(n) or 0 for n in growing]))


def _heap(parts: Sequence[Evidence], notes: list[str]) -> HeapProfile | None:
    rss = [s.get(RESIDENT) or 0 for part in parts for s in part.metrics]
    # Find the peak heap size, to reject a profile that is too large for this process.
    # Go never unmaps its heap, so the peak is the in-use bytes plus the idle bytes.
    peaks = [sum(s.get(n) or 0 for n in _HEAP) for part in parts for s in part.metrics]
    most = _PROFILE_FACTOR * max(*rss, *peaks) if any(peaks) else float("inf")
    profiles = []
    for profile in filter(None, (part.heap for part in parts)):
        if sum(stack.in_use_bytes for stack in profile.stacks) <= most:
            profiles.append(profile)
        else:
            notes.append(
                f"Skipped {profile.origin}: this process has never had so much heap. "
                "If the profile is from before a restart, pass it without the metrics."
            )
    best = max(
        profiles, key=lambda each: (each.has_callers, each.has_in_use), default=None
    )
    if best and any(each.stacks != best.stacks for each in profiles):
        notes.append(f"Of {len(profiles)} heap profiles, only {best.origin} was used.")
    return best


def _log(parts: Sequence[Evidence], notes: list[str]) -> LogDigest | None:
    times = [origin.time_s for part in parts for origin in part.origins]
    times += [part.metric(COLLECTED) for part in parts]
    latest_s = max(filter(None, times), default=None)
    return joined([part.log for part in parts if part.log], latest_s, notes)


def _config_file_in_use(ranked: Sequence[Evidence]) -> str:
    """Return the path in etcd's --config-file; empty if no source shows that option.

    A config file that the user passed as a source does not prove that etcd reads it.
    """
    for part in ranked:
        path = part.configuration.config_file
        if path and path not in (origin.name for origin in part.origins):
            return path
        if (part.process or part.log) and part.configuration.is_complete:
            break
    return ""


def _without_flags(part: Evidence) -> Evidence:
    """Drop a part's flags and ETCD_* variables, because a config file is in use.

    etcd ignores them in that case, even if only another source shows the config file.
    """
    given = part.configuration
    ignored = {
        name: setting.form
        for name, setting in given.settings.items()
        if setting.form in (Form.FLAG, Form.VARIABLE) and name not in GO_VARIABLES
    }
    if not ignored:
        return part
    configuration = replace(
        given,
        settings={n: each for n, each in given.settings.items() if n not in ignored},
        ignored=ignored,
        is_complete=False,
    )
    # Remove the ignored flags from the capture too. Keep the backend quota, because the
    # server itself reports the quota in effect.
    wrong = {n.removeprefix("experimental-") for n in ignored} - {"quota-backend-bytes"}
    flags = {n: value for n, value in part.capture.flags.items() if n not in wrong}
    capture = replace(part.capture, flags=flags)
    return replace(part, configuration=configuration, capture=capture)


def _ignored_notes(path: str, parts: Sequence[Evidence]) -> list[str]:
    names = {
        f"--{name}" if form is Form.FLAG else flag_variable("ETCD", name)
        for part in parts
        for name, form in part.configuration.ignored.items()
    }
    note = (
        f"With the config file {path}, etcd ignores its other flags and ETCD_* "
        f"variables. These have no effect: {', '.join(sorted(names))}."
    )
    return [note] if names else []


def _configuration(ranked: Sequence[Evidence], notes: list[str]) -> Configuration:
    settings: dict[str, Setting] = {}
    is_settled = False
    for part in ranked:
        for name, new in part.configuration.settings.items():
            old = settings.get(name)
            if old is None and not (is_settled and name in TUNING):
                settings[name] = new
            elif old and is_same_value(name, old.value, new.value):
                settings[name] = new if old.form is Form.REPORTED else old
            elif name in TUNING and part.log is None:
                used = f"{old.value} from {old.origin}" if old else "the default"
                notes.append(
                    f"{new.origin} sets {name}={new.value}, but another source "
                    f"differs; this report uses {used}."
                )
        # If the running process or its log shows the complete set of flags, etcd uses
        # no others. From then on, ignore tuning flags that appear only in less trusted
        # files.
        is_running = bool(part.process or part.log)
        is_settled |= is_running and part.configuration.is_complete
    merged = _overlay([part.configuration for part in ranked])
    notes += (
        f"{each.manifest} sets another memory limit, {size(limit)}. Of two files, "
        "the one that is passed later wins."
        for each in (part.configuration for part in ranked)
        if (limit := each.memory_limit_bytes) and limit != merged.memory_limit_bytes
    )
    return replace(merged, settings=settings)


def _context(evidence: Evidence) -> Context:
    """Infer Kubernetes use and an embedding program from the merged evidence.

    The signs are key prefixes, logged requests, metrics, profile frames and paths.
    """
    sign = embedder = ""
    rows = evidence.keys.prefixes.rows if evidence.keys else ()
    groups = evidence.log.requests if evidence.log else ()
    if any(row.prefix.startswith(_REGISTRIES) for row in rows):
        sign = "keys have Kubernetes prefixes"
    elif any(
        group.prefix.startswith((*_REGISTRIES, "compact_rev_key")) for group in groups
    ):
        sign = "the log names Kubernetes keys"
    if evidence.metric("apiserver_request_total", "kubernetes_build_info") is not None:
        sign, embedder = (
            "the scrape has Kubernetes metrics",
            "a Kubernetes distribution",
        )
    stacks = evidence.heap.stacks if evidence.heap else ()
    frames = {frame for stack in stacks for frame in stack.frames}
    for module, program in EMBEDDERS.items():
        if any(frame.startswith(module) for frame in frames):
            embedder = program
    context = _overlay(
        [evidence.context, Context(kubernetes=sign, embedded_in=embedder)]
    )
    return _overlay([context, of_process(_paths(evidence), context.embedded_in)])


def _paths(evidence: Evidence) -> list[str]:
    configuration, process = evidence.configuration, evidence.process
    paths = [configuration.config_file]
    if data_dir := configuration.settings.get("data-dir"):
        paths.append(data_dir.value)
    if process:
        paths += [process.data_dir, process.cgroup.path if process.cgroup else ""]
    return paths
