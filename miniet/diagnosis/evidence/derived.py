"""Derives a `Capture` from saved scrapes, profiles, status rows and settings.

It uses the same estimates as for a live server on another machine.
"""

import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import takewhile
from typing import Any

from miniet.diagnosis.evidence.configuration import settings_of
from miniet.diagnosis.evidence.errors import EvidenceError
from miniet.diagnosis.evidence.logfiles.events import ALARM_EVENTS
from miniet.diagnosis.evidence.model import Evidence, MemberStatus
from miniet.diagnosis.evidence.series import ALARM, ALARMS, member_id_of
from miniet.memory.capture import Capture, Source
from miniet.memory.health import Alarm, Health
from miniet.memory.process import ProcessMemory
from miniet.pb import rpc_pb2
from miniet.probe.counts import SeenCounts, count
from miniet.probe.etcd_server import EtcdView
from miniet.probe.flags import TUNING, Form
from miniet.probe.go_heap import go_memory
from miniet.probe.health import parse_alarms
from miniet.probe.metrics import COLLECTED, MetricSample, split_series
from miniet.releases import DEFAULT_RELEASE, Release, release_of

_MODULE_PATHS = {
    "go.etcd.io/etcd/etcdserver": "3.4",
    "github.com/coreos/etcd/": "3.3",
    "go.etcd.io/etcd/raft/v3": "3.5",
}
"""Go package paths that only one minor release has, so that a heap profile reveals the
release."""
_OF_STARTUP = ("raft_", "wal_", "put_", "peer_")
"""Name prefixes of the counts that are never taken from data files. The files show
their values after a restart, not those of the running process."""


def with_capture(evidence: Evidence, captures: Sequence[Capture]) -> Evidence:
    """Return `evidence` with one capture, built from `captures` and its sources.

    `captures` are ordered best first.

    Raises:
        EvidenceError: the evidence is from an unsupported etcd release.
    """
    live = next((each for each in captures if each.source is Source.SERVER), None)
    stored = next((each for each in captures if each.files), None)
    version = evidence.identity.version or next((each.profile for each in captures), "")
    try:
        release = release_of(version or _likely_release(evidence))
    except ValueError as error:
        raise EvidenceError(f"{evidence.origins[0].name}: {error}") from None
    if not version:
        evidence = evidence.with_notes(
            f"The etcd version is unknown; assuming {release.line}. Pass a full "
            "/metrics scrape, which includes the version."
        )
    elif release.is_known and evidence.metric("miniet_memory_items") is None:
        evidence = _without_unknown_flags(evidence, release)
    derived = _derive(evidence, release)
    if live is None and stored and not (derived.process or derived.go):
        capture = replace(stored, flags=derived.flags, profile=release.name)
        return replace(evidence, capture=capture)
    base = live or derived
    seen = _best_counts(live, derived, stored)
    capture = replace(
        base,
        flags={**derived.flags, **base.flags},
        counts=seen.counts,
        unseen=seen.unseen,
        estimated=seen.estimated,
        bounds=base.bounds or derived.bounds,
        process=base.process or derived.process,
        go=base.go if base.go and base.go.bytes_by_component else derived.go or base.go,
        health=base.health or derived.health,
        files=stored.files if stored else None,
    )
    if stored and stored.source is Source.SNAPSHOT:
        stored = None  # a backup's alarms may have been cleared since
    if stored and stored.health and not live and not evidence.status:
        has_leader = derived.health.has_leader if derived.health else None
        health = replace(stored.health, has_leader=has_leader, members=())
        capture = replace(capture, health=health)
    return replace(evidence, capture=capture)


def _without_unknown_flags(evidence: Evidence, release: Release) -> Evidence:
    """Drop the tuning flags that `release` lacks: etcd rejects or ignores them."""
    given = evidence.configuration
    notes = {
        name: f"{each.origin}: {name} was not read, because etcd {release.name} has no "
        "such flag."
        for name, each in given.settings.items()
        if name in TUNING
        and each.form is not Form.REPORTED
        and not release.has_flag(name)
    }
    settings = {
        name: each for name, each in given.settings.items() if name not in notes
    }
    evidence = replace(evidence, configuration=replace(given, settings=settings))
    return evidence.with_notes(*notes.values())


def _best_counts(
    live: Capture | None, derived: Capture, stored: Capture | None
) -> SeenCounts:
    """Take each count from the first capture that has it, preferring exact counts."""
    seen = SeenCounts()
    # For a server on another machine, prefer the raft log counts of `derived` to those
    # of `live`. Only `derived` can use saved settings or a saved heap profile.
    is_remote = live is not None and "raft_entry_count" in live.estimated
    is_remote &= not (live and live.process and live.process.anonymous_bytes)
    for name in derived.counts.to_json():
        order = (
            [derived, live]
            if is_remote and name.startswith("raft_")
            else [live, derived]
        )
        order += [] if name.startswith(_OF_STARTUP) else [stored]
        known = [each for each in order if each and name not in each.unseen]
        if known:
            best = next(
                (each for each in known if name not in each.estimated), known[0]
            )
            seen.add({name: getattr(best.counts, name)}, best.estimated.get(name, ""))
    return seen


def _likely_release(evidence: Evidence) -> str:
    for stack in evidence.heap.stacks if evidence.heap else ():
        for path, release in _MODULE_PATHS.items():
            if any(frame.startswith(path) for frame in stack.frames):
                return release
    return DEFAULT_RELEASE


def _derive(evidence: Evidence, release: Release) -> Capture:
    metrics = evidence.metrics[-1] if evidence.metrics else MetricSample(series={})
    view = EtcdView(
        status=_status(metrics, evidence.status or MemberStatus()),
        release=release,
        metrics=metrics,
        settings=settings_of(evidence.configuration),
    )
    go = go_memory(metrics, evidence.heap)
    if go and not go.version and evidence.log:
        go = replace(go, version=evidence.log.go_version)
    seen = count(view, go, peer_count=evidence.peer_count, samples=False)
    resident = metrics.integer("process_resident_memory_bytes")
    memory = ProcessMemory(resident_bytes=resident) if resident else None
    product = f"etcd {evidence.identity.version}".strip()
    if (own := _raft_log_of_miniet(metrics)) is not None:
        product = f"miniet as {product}"
        seen.add(own)
        seen.estimated = {n: why for n, why in seen.estimated.items() if n not in own}
        mapped = metrics.integer("miniet_memory_mapped_bytes")
        memory = memory and replace(memory, mapped_bytes=mapped)
    if not evidence.capture.product and evidence.capture.process:
        # Read from the host files that the collector script saved.
        memory = evidence.capture.process
    times = [origin.time_s for origin in evidence.origins]
    times.append(metrics.get(COLLECTED))
    return Capture(
        label="",
        time_s=max(filter(None, times), default=time.time()),
        product=product,
        profile=release.name,
        flags=view.flags,
        counts=seen.counts,
        unseen=seen.unseen,
        estimated=seen.estimated,
        bounds=seen.bounds,
        process=memory,
        go=go,
        health=_health(evidence),
    )


def _raft_log_of_miniet(metrics: MetricSample) -> dict[str, int] | None:
    """Return the exact raft log counts that miniet exports; None for a real etcd."""
    entries = metrics.get("miniet_memory_items", component="raft", kind="entries")
    payload = metrics.get("miniet_memory_payload_bytes", component="raft")
    if entries is None or payload is None:
        return None
    return {"raft_entry_count": int(entries), "raft_payload_bytes": int(payload)}


def _status(metrics: MetricSample, row: MemberStatus) -> Any:
    """Build the StatusResponse that the server would have sent; 0 means unknown."""

    def value(known: int | None, *names: str) -> int:
        number = metrics.integer(*names) or known or 0
        return number if 0 < number < 1 << 63 else 0

    applied = value(row.applied_index, "etcd_server_proposals_applied_total")
    status = rpc_pb2.StatusResponse(
        dbSize=value(
            row.db_size_bytes,
            "etcd_mvcc_db_total_size_in_bytes",
            "etcd_debugging_mvcc_db_total_size_in_bytes",
        ),
        dbSizeInUse=value(
            row.db_in_use_bytes, "etcd_mvcc_db_total_size_in_use_in_bytes"
        ),
        dbSizeQuota=-1 if (row.quota_bytes or 0) < 0 else value(row.quota_bytes),
        raftIndex=value(
            row.raft_index or applied, "etcd_server_proposals_committed_total"
        ),
        raftAppliedIndex=applied,
    )
    status.header.revision = value(row.revision, "etcd_debugging_mvcc_current_revision")
    return status


def _health(evidence: Evidence) -> Health | None:
    has_leader = evidence.metric("etcd_server_has_leader")
    errors = " ".join(evidence.status.errors) if evidence.status else ""
    for sample in evidence.metrics[-1:]:
        errors = " ".join([errors, *sample.by_label(ALARM, "alarm")])
    stated = (*parse_alarms([errors]), *evidence.alarms, *_exported_alarms(evidence))
    logged = () if evidence.status else tuple(_logged_alarms(evidence))
    alarms = tuple(dict.fromkeys(stated)) or logged
    if evidence.status is None and has_leader is None:
        member_id = evidence.identity.member_id
        health = Health(alarms=alarms, member_id=member_id, has_leader=None)
        return health if alarms else None
    return Health(
        alarms=alarms,
        member_id=evidence.identity.member_id,
        has_leader="no leader" not in errors
        if has_leader is None
        else bool(has_leader),
    )


def _exported_alarms(evidence: Evidence) -> Iterator[Alarm]:
    """Yield the alarms in the latest scrape.

    The metric can stay set after an alarm is disarmed, so it is ignored if `miniet
    record` also saved a Status response without alarms.
    """
    values = evidence.metrics[-1].series if evidence.metrics else {}
    for series, value in values.items():
        # Disarming an alarm that was raised before startup sets the metric to -1.
        if value > 0 and series.startswith(ALARMS) and ALARM not in values:
            labels = split_series(series)[1]
            member = labels.get("server_id", "")
            if labels.get("alarm_type") in ALARM_EVENTS:
                yield Alarm(
                    kind=labels["alarm_type"], member_id=member_id_of(member) or 0
                )


def _logged_alarms(evidence: Evidence) -> Iterator[Alarm]:
    """Yield the alarms that are still raised at the end of the log."""
    events = evidence.log.events if evidence.log else ()
    for alarm, kind in ALARM_EVENTS.items():
        changes = [each for each in events if each.kind in (kind, f"{kind}_cleared")]
        if raised := list(takewhile(lambda e: "cleared" not in e.kind, changes[::-1])):
            # A rejected request does not name the member that raised the alarm.
            member_id = next((each.value for each in raised if each.value), 0)
            yield Alarm(kind=alarm, member_id=member_id)
