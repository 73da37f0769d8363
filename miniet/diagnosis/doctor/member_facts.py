"""`MemberFacts`: a member's release, settings, process and container."""

from dataclasses import replace
from functools import cached_property
from math import inf

from miniet.diagnosis.doctor.thresholds import (
    JUST_RESTARTED_S,
    LIMIT_SHARE,
    NOISE_BYTES,
    RECENT_S,
)
from miniet.diagnosis.evidence.model import Cgroup, Evidence, LogEvent
from miniet.memory.capture import Source
from miniet.memory.counts import Counts
from miniet.memory.go_numbers import go_integer
from miniet.memory.predict import profile_of
from miniet.memory.predict.calibration import HEAP_MIN_BYTES
from miniet.memory.predict.go_model import parse_go_limit, parse_gogc
from miniet.memory.predict.limit import CACHE_BYTES
from miniet.memory.predict.raft_log import CATCH_UP
from miniet.probe.counts import ASSUMED_KEY_BYTES
from miniet.probe.flags import locks_backend
from miniet.probe.metrics import COLLECTED, STARTED, MetricSample
from miniet.probe.traffic import Traffic
from miniet.releases import QUOTA_BYTES, WAL_SEGMENT_BYTES, release_of

DEFAULT_HEAP_FACTOR = 2.0
"""With the default GOGC, the heap grows to twice its live size."""
_ARENA_BYTES = 64 << 20
"""Old Go releases map heap in steps of this size, without touching it."""
_OFF = 1 << 60
"""With GOGC=off and no GOMEMLIMIT, Go's heap goal is at least this many bytes."""
_GOAL_RATIO_MAX = 2.5
"""A higher ratio of Go's heap goal to its heap implies a raised GOGC. With the default,
the ratio is at most 2."""
_EMPTY_GOAL_BYTES = 2 * HEAP_MIN_BYTES
"""Below this heap size, the goal follows Go's minimum heap and does not reveal GOGC."""
COLLECTIONS = "go_gc_duration_seconds_count"
_OWN_PROCESSES_MAX = 4
"""A cgroup with more processes counts as shared. Besides etcd, a container may have an
init process, a wrapper script and a probe."""
_STARTUP_S = 60
"""Maximum seconds from process start to etcd's startup log line, even if another
program embeds etcd."""


class MemberFacts(Traffic):
    """The facts that do not depend on what the member stores."""

    def __init__(self, evidence: Evidence) -> None:
        self.evidence = evidence
        self.capture = capture = evidence.capture
        go = capture.go.version if capture.go else ""
        self.profile = profile_of(capture.profile, go=go)
        self.peer_count = evidence.peer_count
        self.is_running = capture.source is Source.SERVER
        super().__init__(
            evidence.metrics[-1] if evidence.metrics else MetricSample(series={}),
            self._typical_counts(),
            self.profile.release,
            is_miniet=capture.product.startswith("miniet"),
        )

    @property
    def startup_index(self) -> int | None:
        """The commit index logged at startup; None if unknown or implausible."""
        return self._startup.value if self._startup else None

    @property
    def new_revision_count(self) -> int | None:
        """Number of revisions since startup; None if the initial one is unknown."""
        first = self._startup.revision if self._startup else None
        has_applied_all = self.applied_count == self.counts.raft_last_index
        if first is None and self.knows_applied_count and has_applied_all:
            first = 1  # the revision of an empty store
        last = self.counts.current_revision
        return last - first if first and first <= last else None

    @cached_property
    def _startup(self) -> LogEvent | None:
        started_s, last = self.sample.get(STARTED), self.counts.raft_last_index
        if started_s is None or not self.has_all_entries:
            return None
        running_s = self.sample.get(COLLECTED) or started_s
        for event in reversed(self.evidence.log.events if self.evidence.log else ()):
            if event.kind == "stop" and (event.time_s or inf) < running_s:
                # This stop ended the previous process, so no older log line can
                # describe the current process's startup.
                return None
            is_near = 0 <= (event.time_s or 0) - started_s < _STARTUP_S
            index = event.value if event.kind == "start" and is_near else None
            # Skip a startup whose commit index is not below the scraped one: that
            # startup happened after the scrape.
            if index is not None and index < last:
                return event if self._may_have_applied(last - index) else None
        return None

    def setting(self, name: str) -> str:
        """Return a flag or runtime variable; empty if it is unset or unknown."""
        written = self.evidence.configuration.settings.get(name)
        return self.capture.flags.get(name, written.value if written else "")

    def knows(self, *counts: str) -> bool:
        """Return whether these fields of `Counts` were read or estimated."""
        return all(name not in self.capture.unseen for name in counts)

    def is_exact(self, count: str) -> bool:
        """Return whether a field of `Counts` was read, not estimated."""
        return self.knows(count) and count not in self.capture.estimated

    @cached_property
    def version(self) -> str:
        """The version as a source states it, such as `3.5`; empty if it is assumed."""
        if self.is_miniet:
            return self.release.name
        stated = self.capture.product.removeprefix("etcd").strip()
        return self.evidence.identity.version or stated

    @property
    def knows_release(self) -> bool:
        """Whether the minor release is stated, and is one that miniet knows."""
        return bool(self.version) and release_of(self.capture.profile).is_known

    @cached_property
    def catch_up_flag(self) -> str:
        """The release's name for --snapshot-catchup-entries.

        It is empty unless the member is certain to accept that flag.
        """
        if self.is_miniet:
            return CATCH_UP
        if not self.knows_release:
            return ""
        has_patch = self.version.count(".") > 1
        oldest = self.release if has_patch else release_of(f"{self.release.line}.0")
        return oldest.catch_up_flag

    @cached_property
    def has_peers(self) -> bool:
        """Whether the member may have peers; False only if it is known to be alone.

        A complete scrape without peer metrics proves that the member is alone. A time
        series does not, because it may have dropped those metrics.
        """
        health, evidence = self.capture.health, self.evidence
        if self.peer_count or (health and health.members):
            return self.peer_count > 0
        if evidence.metrics:
            return not (evidence.history is None and self.version)
        received = self.counts.peer_received_bytes_total
        return received > 0 or not self.knows("peer_received_bytes_total")

    def _typical_counts(self) -> Counts:
        """Return the capture's counts, with typical values for the missing ones."""
        counts = self.capture.counts
        leased = min(counts.lease_count, counts.key_count)
        typical = {
            "index_key_bytes": ASSUMED_KEY_BYTES * counts.index_key_count,
            "keyed_lease_count": leased,
            "attached_key_count": leased,
            "attached_key_bytes": ASSUMED_KEY_BYTES * leased,
        }
        missing = {name: n for name, n in typical.items() if not self.knows(name)}
        return replace(counts, **missing)

    # The process

    @cached_property
    def gogc(self) -> int | None:
        """GOGC, or None if it is off.

        If no source states it, this is the lowest value that fits Go's memory
        statistics.
        """
        go, stated = self.capture.go, self.setting("GOGC")
        if stated or go is None:
            return parse_gogc(stated)
        collections = self.sample.get(COLLECTIONS)
        peak = go.heap_in_use_bytes + go.heap_idle_bytes
        if go.next_gc_bytes >= _OFF or (collections == 0 and peak > NOISE_BYTES):
            return None
        heap = max(go.heap_alloc_bytes + go.stack_in_use_bytes, _EMPTY_GOAL_BYTES)
        ratio = go.next_gc_bytes / heap
        if collections:
            # Find a second lower bound on the ratio of Go's heap goal to the live heap.
            # The live heap was at most the heap's peak minus what an average GC freed.
            freed = self.total("go_memstats_alloc_bytes_total") - go.heap_alloc_bytes
            live = max(peak - freed / collections, _EMPTY_GOAL_BYTES)
            ratio = max(ratio, peak / live)
        return 100 if ratio <= _GOAL_RATIO_MAX else int(100 * ratio) - 100

    @cached_property
    def go_limit_bytes(self) -> int | None:
        """GOMEMLIMIT, which may be 0; None if off, unknown, or ignored by this Go."""
        limit = parse_go_limit(self.setting("GOMEMLIMIT"))
        return limit if self.profile.go.has_memory_limit else None

    @property
    def heap_factor(self) -> float:
        """The multiple of its live size that the heap reaches between two GCs."""
        gogc = 100 if self.gogc is None else self.gogc
        return 1.0 if self.is_miniet else 1 + gogc / 100

    @property
    def cost_factor(self) -> float:
        """Bytes of RSS to attribute to each live byte, including its garbage.

        The extra garbage from a raised GOGC is not included.
        """
        return min(self.heap_factor, DEFAULT_HEAP_FACTOR)

    def with_garbage(self, live_bytes: float, heap_factor: float) -> float:
        """Return the size that a heap can reach under the present GOMEMLIMIT."""
        go_limit = inf if self.go_limit_bytes is None else self.go_limit_bytes
        return max(live_bytes, min(heap_factor * live_bytes, go_limit))

    @cached_property
    def live_heap_bytes(self) -> int:
        """The live heap at the last GC, inferred from Go's heap goal; 0 if unknown.

        Near GOMEMLIMIT, the goal depends on that limit and no longer shows the live
        heap. The result is then the whole allocated heap. With a high GOGC it is 0
        instead, because much of that heap may be garbage.
        """
        go, limit = self.capture.go, self.go_limit_bytes
        if go is None or self.gogc is None:
            return 0
        goal = go.next_gc_bytes + go.stack_in_use_bytes
        if limit is not None and LIMIT_SHARE * limit < goal:
            return go.heap_alloc_bytes if self.gogc <= 100 else 0
        return max(0, go.live_bytes(self.gogc))

    @property
    def heap_peak_bytes(self) -> int:
        """The largest size that Go's heap has had; 0 if unknown."""
        go, process = self.capture.go, self.capture.process
        if go is None:
            return 0
        peak = go.heap_in_use_bytes + go.heap_idle_bytes
        if not self.profile.go.has_memory_limit:
            peak -= min(_ARENA_BYTES, go.heap_idle_bytes)
        return min(peak, (process and process.peak_resident_bytes) or peak)

    @property
    def least_limit_bytes(self) -> int:
        """A lower bound on any memory limit that the doctor could advise.

        It serves as a threshold: an uncertainty of this many bytes could double the
        advised limit.
        """
        return self.live_heap_bytes + self.release.program_bytes + CACHE_BYTES

    def is_after_collection(self, time_s: float | None) -> bool:
        """Return whether `time_s` is at or after Go's last garbage collection."""
        collected_s = self.sample.get(COLLECTED)
        return bool(time_s and collected_s and time_s + 1 >= collected_s)

    def may_be_recent(self, count: int) -> bool:
        """Return whether one of `count` undated events may still affect the heap.

        This is assumed if the events occurred at least once per `RECENT_S` on average.
        """
        return 0 < self.uptime_s <= RECENT_S * count

    def logged_times(self, kind: str) -> list[float]:
        """Return when this process logged a kind of `LogEvent`, oldest first."""
        events = self.evidence.log.events if self.evidence.log else ()
        started_s = self.total(STARTED)
        times = (event.time_s for event in events if event.kind == kind)
        return [time_s for time_s in times if time_s and time_s >= started_s]

    @cached_property
    def keeps_released_heap(self) -> bool:
        """Whether heap that Go returned to the OS still counts as RSS (MADV_FREE)."""
        debug, process = self.setting("GODEBUG"), self.capture.process
        if process and process.lazy_free_bytes:
            return True
        by_default = self.profile.go.keeps_freed_pages and "madvdontneed=1" not in debug
        return by_default or "madvdontneed=0" in debug

    @cached_property
    def uptime_s(self) -> float:
        """Time since startup; 0 if unknown.

        The time of Go's last collection serves as the time of the scrape.
        """
        started = self.sample.get(STARTED)
        now_s = self.sample.get(COLLECTED) or self.sample.time_s
        return max(0.0, now_s - started) if started and now_s else 0.0

    @property
    def is_just_restarted(self) -> bool:
        """Whether the member has restarted on existing data a short time ago."""
        return self.is_restarted and 0 < self.uptime_s < JUST_RESTARTED_S

    @property
    def limit_bytes(self) -> int | None:
        """The memory limit of the cgroup, or else of the manifest."""
        process = self.evidence.process
        cgroup = process.cgroup.limit_bytes if process and process.cgroup else None
        return cgroup or self.evidence.configuration.memory_limit_bytes

    @cached_property
    def own_cgroup(self) -> Cgroup | None:
        """The member's cgroup; None if it is unknown or shared with other programs."""
        process, memory = self.evidence.process, self.capture.process
        cgroup = process.cgroup if process else None
        if cgroup is None or (cgroup.process_count or 1) > _OWN_PROCESSES_MAX:
            return None
        own = (memory.anonymous_bytes or memory.resident_bytes) if memory else 0
        others = (cgroup.anonymous_bytes or 0) - own
        is_alone = cgroup.process_count == 1 or others <= NOISE_BYTES
        return cgroup if is_alone else None

    @property
    def tmpfs_bytes(self) -> int:
        """Size of the member's files on an in-memory file system."""
        process = self.evidence.process
        return (process and process.tmpfs_bytes) or 0

    @property
    def has_unlimited_wal_on_tmpfs(self) -> bool:
        """Whether the WAL is on tmpfs, and etcd never deletes old WAL files."""
        has_wal = (
            self.tmpfs_bytes - self.counts.backend_size_bytes > WAL_SEGMENT_BYTES // 2
        )
        return has_wal and go_integer(self.setting("max-wals")) == 0

    @property
    def quota_bytes(self) -> int:
        """The backend's quota, or its default if unknown; negative if disabled."""
        return go_integer(self.setting("quota-backend-bytes")) or QUOTA_BYTES

    @property
    def has_no_space_alarm(self) -> bool:
        """Whether etcd reported a NOSPACE alarm; False if its alarms were not read."""
        alarms = self.capture.health.alarms if self.capture.health else ()
        return any(alarm.kind == "NOSPACE" for alarm in alarms)

    @property
    def lockable_bytes(self) -> int:
        """The bytes of the database that --memory-mlock locks at startup."""
        return locks_backend(self.setting) * self.counts.backend_size_bytes

    @property
    def locked_bytes(self) -> int:
        """The bytes of the database that are locked now, and so are part of RSS."""
        process, memory = self.evidence.process, self.capture.process
        if process and process.locked_bytes is not None:
            return process.locked_bytes
        if memory is None:
            return self.lockable_bytes
        heap = self.capture.go.heap_in_use_bytes if self.capture.go else 0
        return min(self.lockable_bytes, max(0, memory.resident_bytes - heap))

    @property
    def was_oom_killed(self) -> bool:
        """Whether the cgroup, the pod status or a log reports an OOM kill."""
        log = self.evidence.log
        if self.own_cgroup and self.own_cgroup.oom_kill_count:
            return True
        is_logged = log is not None and log.event_counts.get("oom", 0) > 0
        return is_logged or self.evidence.configuration.was_oom_killed
