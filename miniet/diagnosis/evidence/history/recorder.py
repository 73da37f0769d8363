"""`Recorder`: samples one member into a recording, through outages and restarts.

It requests only /metrics, /debug/vars, Status and the heap profile. It reads no keys
and forces no garbage collection. Status and the profile are fetched in the background:
they are slow exactly when the samples matter most.
"""

import json
import mmap
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from miniet.client import ClientError, Credentials, EtcdClient
from miniet.common.units import MIB, size
from miniet.diagnosis.evidence import series
from miniet.diagnosis.evidence.configuration import configuration_of
from miniet.diagnosis.evidence.errors import EvidenceError
from miniet.diagnosis.evidence.history.recording import RecordingFile
from miniet.diagnosis.evidence.model import Context, Detail, Gap, ProcessFacts
from miniet.diagnosis.evidence.node.host import read_cgroup, read_sockets
from miniet.diagnosis.evidence.series import RESIDENT, time_of
from miniet.memory.records import to_json
from miniet.probe.etcd_process import find_process
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.health import parse_alarms
from miniet.probe.heap_profile import HeapProfile, parse_text
from miniet.probe.metrics import (
    STARTED,
    MetricSample,
    parse_series,
    series_name,
    split_series,
)
from miniet.probe.pages import Pages

JUMP_RATIO, JUMP_BYTES = 1.25, 32 * MIB
"""A heap profile is taken when RSS jumps: it must be at least `JUMP_RATIO` times a
baseline, and at least `JUMP_BYTES` above that baseline. The baseline is set to the RSS
at the etcd process's first sample, and again at each profile. It also follows RSS down.
"""
_REARM_S = 600.0
"""Seconds after a heap profile during which the baseline for RSS jumps does not follow
RSS down. Otherwise, RSS that dips and returns to the same level would trigger another
profile."""
_POLL_S = 0.1
_TIMEOUT_S = 5.0
_PROFILE_BYTES_MAX = 128 << 10
_PREFIXES = tuple(series.KEPT)


class MemberProbe:
    """Reads a member at its client URL or metrics port."""

    def __init__(self, target: str, credentials: Credentials) -> None:
        self._target = target.rstrip("/").removesuffix("/metrics")
        self._credentials = credentials
        self.endpoint = credentials.endpoint(self._target)
        self._pages = Pages(self.endpoint, credentials)
        self._server: EtcdServer | None = None
        self._pid: int | None = None

    def connect(self) -> None:
        """Find the member's settings and process. Call again after it restarts.

        Raises:
            ClientError: the login fails, or neither the API nor /metrics responds.
        """
        self.close()
        client = EtcdClient(
            self._target, credentials=self._credentials, timeout_s=_TIMEOUT_S
        )
        try:
            self._server = EtcdServer.open(client, None)
            self._pages, process = self._server.pages, self._server.process
        except ClientError as error:
            client.close()
            is_bad_login = self._credentials.user and error.code == "INVALID_ARGUMENT"
            if is_bad_login or (sample := self.scrape()) is None:
                raise
            process = find_process(self.endpoint, sample.get(STARTED), None)
        self._pid = process.pid if process else None

    def close(self) -> None:
        if self._server:
            self._server.client.close()
        self._server = self._pid = None

    def scrape(self) -> MetricSample | None:
        """Return the metrics that the doctor reads; None if the member is down."""
        text, values = (
            self._pages.read("/metrics", _TIMEOUT_S) or "",
            dict[str, float](),
        )
        time_s = round(time.time(), 3)
        lines = (
            line
            for line in text.splitlines()
            if line.startswith(_PREFIXES)
            and not (line.startswith(series.HANDLED) and line.endswith(" 0"))
        )
        with suppress(ValueError):
            for key, value in parse_series("\n".join(lines)).items():
                if name := series.kept_name(*split_series(key)):
                    values[name] = values.get(name, 0.0) + value
        is_etcd = RESIDENT in values and series.DATABASE & values.keys()
        return MetricSample(series=values, time_s=time_s) if is_etcd else None

    def cgroup(self) -> dict[str, float]:
        """Return a local process's cgroup memory limit and OOM kill count as series."""
        values: dict[str, int | None] = {}
        if self._pid and (cgroup := read_cgroup(self._pid)):
            values[series.LIMIT] = cgroup.limit_bytes
            # Record OOM kills only if etcd is alone in its cgroup. Otherwise the killed
            # process may be another one.
            if cgroup.process_count == 1:
                values[series.OOM_KILLS] = cgroup.oom_kill_count
        return {name: value for name, value in values.items() if value is not None}

    def alarms(self) -> dict[str, float] | None:
        """Return the active alarms as series; None if they are unknown."""
        if server := self._server:
            with suppress(ClientError):
                status = server.client.status()
                found = parse_alarms(status.errors)
                texts = (f"memberID:{a.member_id} alarm:{a.kind}" for a in found)
                active = {series_name(series.ALARM, {"alarm": t}): 1.0 for t in texts}
                # etcd 3.3 reports no alarms in Status, so they stay unknown. Detect 3.3
                # by the applied index, which it also omits.
                if status.raftAppliedIndex:
                    return active or {series.ALARM: 0}
        return None

    def resident_bytes(self) -> int:
        """Return a local process's RSS in bytes from /proc; 0 if unavailable."""
        if self._pid:
            with suppress(OSError):
                pages = Path(f"/proc/{self._pid}/statm").read_text().split()[1]
                return int(pages) * mmap.PAGESIZE
        return 0

    def detail(self, time_s: float) -> Detail:
        """Return the settings and, for a local process, its client connections."""
        server, process = self._server, None
        if server is None:
            return Detail(time_s=time_s)
        if self._pid:
            sockets = read_sockets(self._pid, server.client_ports)
            process = ProcessFacts(pid=self._pid, sockets=sockets)
        settings = server.settings
        return Detail(
            time_s=time_s,
            configuration=configuration_of(
                settings, self.endpoint.url, server.variables
            ),
            context=Context(embedded_in=settings.embedded_in),
            process=process,
        )

    def profile(self, room: int) -> HeapProfile | None:
        """Fetch the heap profile; None without --enable-pprof.

        Only the largest stacks are kept, up to `room` bytes of JSON.
        """
        text = self._pages.read("/debug/pprof/heap?debug=1", _TIMEOUT_S)
        with suppress(ValueError):
            if profile := parse_text(text or "", "the recorded heap profile"):
                stacks = [
                    stack
                    for stack in sorted(profile.stacks, key=lambda s: -s.in_use_bytes)
                    if stack.in_use_bytes
                    and (room := room - len(json.dumps(to_json(stack)))) >= 0
                ]
                return replace(profile, stacks=tuple(stacks), memstats={})
        return None


class Recorder:
    """Writes a connected probe's samples to a file, and events to `report`."""

    def __init__(
        self,
        probe: MemberProbe,
        file: RecordingFile,
        interval_s: float,
        report: Callable[[str], None],
    ) -> None:
        self.sample_count = 0
        self._probe = probe
        self._file = file
        self._interval_s = interval_s
        self._report = report
        self._is_down = False
        self._level_bytes = self._profiled_s = 0.0
        self._pool = ThreadPoolExecutor(2)
        self._profile: Future[Detail] | None = None
        self._status: Future[dict[str, float] | None] | None = None
        self._alarms: dict[str, float] = {}

    def flush(self) -> None:
        """Wait for the background requests, and write any pending heap profile."""
        self._save_profile(None)
        self._update_alarms(None)

    def close(self) -> None:
        """Flush, and end the background threads."""
        with self._pool:
            self.flush()

    def run(self, duration_s: float) -> None:
        """Sample at the interval, and immediately when a local process's RSS jumps."""
        end_s = time.monotonic() + duration_s
        while True:
            self.step()
            if time.monotonic() >= end_s:
                return
            due_s = min(end_s, time.monotonic() + self._interval_s)
            while (left_s := due_s - time.monotonic()) > 0:
                time.sleep(min(left_s, _POLL_S))
                self._save_profile(0)
                if not self._is_down and self._is_jump(self._probe.resident_bytes()):
                    break

    def step(self) -> None:
        """Take one sample, or record that the member is down.

        Raises:
            EvidenceError: the file is the recording of another member.
        """
        sample, last = self._probe.scrape(), self._file.last
        if sample is None:
            if not self._is_down:
                self._file.append(time.time())
                self._report("The member does not respond; retrying.")
            self._is_down = True
            return
        is_new = self._follow(last, sample) if last else True
        now_s, resident = time_of(sample), sample.series[RESIDENT]
        self._status = self._status or self._pool.submit(self._probe.alarms)
        self._update_alarms(_TIMEOUT_S if is_new else _POLL_S)
        self._save_profile(0)
        values = {**sample.series, **self._probe.cgroup(), **self._alarms}
        self._file.append(replace(sample, series=values))
        self.sample_count += 1
        self._is_down = False
        if is_new:
            self._level_bytes = resident
            self._file.append(self._probe.detail(now_s))
        elif self._is_jump(resident):
            self._level_bytes, self._profiled_s = resident, now_s
            self._profile = self._profile or self._pool.submit(self._inspect, now_s)
            self._report(f"RSS rose to {size(resident)}.")
        elif now_s - self._profiled_s > _REARM_S:
            self._level_bytes = min(self._level_bytes, resident)

    def _inspect(self, time_s: float) -> Detail:
        room = min(_PROFILE_BYTES_MAX, self._file.detail_bytes_max // 2)
        return replace(self._probe.detail(time_s), heap=self._probe.profile(room))

    def _save_profile(self, wait_s: float | None) -> None:
        if self._profile and wait([self._profile], wait_s).done:
            detail, self._profile = self._profile.result(), None
            self._file.append(detail)
            if detail.heap:
                self._report("Saved a heap profile.")

    def _update_alarms(self, wait_s: float | None) -> None:
        if self._status and wait([self._status], wait_s).done:
            alarms, self._status = self._status.result(), None
            self._alarms = self._alarms if alarms is None else alarms

    def _follow(self, last: MetricSample, sample: MetricSample) -> bool:
        """Record a gap, and reconnect after a restart, between two samples.

        Returns:
            whether `sample` is the first that this recorder took of the current etcd
            process.
        """
        old, new = (series.identity_of(each).member_id for each in (last, sample))
        if old and new and old != new:
            # Another member now responds at this URL. Record the time at which the
            # original member was found to be down.
            if self.sample_count and not self._is_down:
                self._file.append(time.time())
            raise EvidenceError(
                f"{self._probe.endpoint.address} is member {new:x}, but the recording "
                f"is of {old:x}; record each member's own URL into its own file"
            )
        most_s = series.GAP_STEPS * self._interval_s + _TIMEOUT_S
        if self._is_down or time_of(sample) - time_of(last) > most_s:
            self._file.append(Gap(time_of(last), time_of(sample)))
        if series.has_restarted(last, sample):
            self._report("The member has restarted.")
            self.flush()
            with suppress(ClientError):
                self._probe.connect()
            return True
        if self._is_down:
            self._report("The member responds again.")
        return not self.sample_count

    def _is_jump(self, resident: float) -> bool:
        level = self._level_bytes
        return resident >= max(JUMP_RATIO * level, level + JUMP_BYTES)
