"""Incidents that unfold while a real Prometheus and `miniet record` watch a real etcd.

Each load except the healthy `_sawtooth` grows until etcd is OOM-killed in its cgroup.
etcd is then restarted. Metrics are sampled every second, so one minute here corresponds
to 15 minutes in production. The doctor must find the time and the cause of the kill
from each source alone. Needs root.
"""

import argparse
import json
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path

import miniet
from miniet.diagnosis.doctor.timeline import EventKind
from miniet.diagnosis.evidence import Prometheus, collect
from tests.support.prometheus import prometheus

from .background import Background, value_size
from .cgroup import memory_limit
from .client import Client, get, watch
from .plan import MIB, OLD_RELEASES, RELEASES, Plan, plan_incident
from .score import table
from .servers import HTTP, Member, ServerError, configure_members, wait_for

VIEWS = {
    "Prometheus": ["prometheus.json"],
    "recording": ["etcd.rec"],
    "Prometheus and log": ["prometheus.json", "etcd.log"],
}
_STEPS_MAX = 200
_QUIET_STEPS = 8
_TIME_ERROR_S = 3
"""The tolerance for the reported time of the OOM kill.

The client notices the kill one step late, and etcd's start time is rounded.
"""
Load = Callable[[Plan, Client, Background], Iterator[None]]
"""A generator function that runs a load step by step.

The first `next()` prepares the data. Each later call does one second's work.
"""


def _list_burst(plan: Plan, client: Client, usual: Background) -> Iterator[None]:
    rng, prefix = plan.random("lists"), usual.spare_prefixes[0]
    client.send(
        usual.put(usual.key_in(prefix), value_size(rng, 4000)) for _ in range(1500)
    )
    yield
    for step in range(8):
        connection = client.connect("lists")
        connection.pipeline([get(prefix)] * 2 ** (step + 1))
        yield


def _watch_leak(plan: Plan, client: Client, usual: Background) -> Iterator[None]:
    rng = plan.random("watches")
    for _ in range(_STEPS_MAX):
        yield
        connection = client.connect("watches")
        keys = [
            usual.key_in(usual.spare_prefixes[0]) for _ in range(rng.randint(150, 300))
        ]
        for stream in [connection.open(*watch(key)) for key in keys]:
            connection.wait(stream)


def _write_loop(plan: Plan, client: Client, usual: Background) -> Iterator[None]:
    size = plan.random("writes").randint(150_000, 600_000)
    call = usual.put(usual.key_in(usual.spare_prefixes[0]), size)
    for _ in range(_STEPS_MAX):
        yield
        client.send([call] * (5 * MIB // size))
        usual.compact()


def _sawtooth(plan: Plan, client: Client, usual: Background) -> Iterator[None]:
    rng = plan.random("writes")
    keys = [usual.key_in(usual.spare_prefixes[0]) for _ in range(200)]
    for _ in range(rng.randint(40, 50)):
        yield
        client.send(usual.put(key, value_size(rng, 2000)) for key in keys * 5)
        usual.compact()


LOADS: list[tuple[str, Load]] = [
    ("large-ranges", _list_burst),
    ("watchers", _watch_leak),
    ("raft-log", _write_loop),
    ("healthy", _sawtooth),
]


def _plan(seed: int, *, is_healthy: bool) -> Plan:
    plan = plan_incident(seed)
    return replace(
        plan,
        release=plan.random("release").choice(OLD_RELEASES if is_healthy else RELEASES),
        members=1,
        keys=min(plan.keys, 1000),
        planted=(),
        is_large=False,
        is_huge=False,
        environment={},
        flags=("--logger=zap", *["--snapshot-count=15000"] * is_healthy),
    )


def _monitor(stack: ExitStack, member: Member, scratch: Path, file: Path) -> str:
    """Start both monitors and wait for their first samples; return Prometheus' URL."""
    command = ["miniet", "record", member.url, "--interval=1", f"--output={file}"]
    recorder = stack.enter_context(subprocess.Popen([sys.executable, "-m", *command]))
    stack.callback(recorder.kill)
    url = stack.enter_context(prometheus(scratch, targets=[f"127.0.0.1:{member.port}"]))

    def is_scraped() -> bool:
        with HTTP.open(f"{url}/api/v1/query?query=etcd_server_id") as response:
            return bool(json.load(response)["data"]["result"])

    wait_for(lambda: file.stat().st_size and is_scraped(), "the first samples")
    return url


def generate(seed: int, folder: Path) -> None:
    """Run one incident, and save its evidence and its ground truth."""
    cause, load = LOADS[seed % len(LOADS)]
    is_healthy, killed_s = cause == "healthy", None
    plan = _plan(seed, is_healthy=is_healthy)
    limit = 1024 if is_healthy else plan.random("limit").randint(300, 450)
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        [member] = configure_members(plan, scratch)
        was_killed = stack.enter_context(memory_limit(member, limit * MIB))
        member.start()
        wait_for(member.is_healthy, "etcd")
        client = Client(member, plan)
        stack.callback(client.disconnect)
        usual = Background(plan, client)
        usual.populate()
        usual.connect()
        steps = load(plan, client, usual)
        next(steps)
        url = _monitor(stack, member, scratch, folder / "etcd.rec")
        with suppress(ConnectionError):
            for phase in (range(_QUIET_STEPS), steps):
                for _ in phase:
                    usual.run(20)
                    time.sleep(1)
        if was_killed() == is_healthy:
            raise ServerError(f"seed {seed}: OOM-killed is {was_killed()}")
        log = member.log.read_bytes()
        if not is_healthy:
            killed_s = time.time()
            member.kill()
            member.start()
            with suppress(ServerError):  # replaying the WAL may exceed the limit, too
                wait_for(member.is_healthy, "the restart")
            time.sleep(_QUIET_STEPS)
            log += member.log.read_bytes()
        (folder / "etcd.log").write_bytes(log)
        collect(Prometheus(url)).save(folder / "prometheus.json")
    prefix = usual.spare_prefixes[0].decode()
    truth = {"cause": cause, "killed_s": killed_s, "prefix": prefix}
    (folder / "truth.json").write_text(json.dumps(truth | {"release": plan.release}))


def judge(sources: list[Path], truth: dict) -> str:
    """Diagnose `sources`, and return `ok` or `MISS` with details.

    If the kill and its cause were found, the details are the confidence and the error
    of the kill's reported time. Otherwise, they describe the mismatch.
    """
    diagnosis = miniet.diagnose(*sources)
    kinds = [finding.kind for finding in diagnosis.findings]
    if truth["cause"] == "healthy":
        return f"MISS: {kinds}" if kinds else "ok"
    if kinds[:2] != ["oom-kill", truth["cause"]]:
        return f"MISS: {kinds}"
    kill, cause = diagnosis.findings[:2]
    event = next(e for e in diagnosis.timeline.events if e.kind is EventKind.OOM_KILL)
    error_s = abs(event.time_s - truth["killed_s"])
    # etcd logs only slow unary requests, so among these loads the log can identify only
    # the client that sends large ranges.
    if truth["cause"] == "large-ranges" and len(sources) > 1:
        text = " ".join(cause.evidence)
        # etcd 3.5 and later log the client's address if a request takes over 300 ms.
        is_logged = any(b'"request stats"' in each.read_bytes() for each in sources)
        if truth["prefix"] not in text or (is_logged and "127.0.0.1" not in text):
            return "MISS: no client and prefix"
    # A member at its limit may stop responding before the kill, so the time is a range.
    outside_s = max(event.time_s - truth["killed_s"], truth["killed_s"] - event.end_s)
    result = "ok" if outside_s <= _TIME_ERROR_S else "MISS"
    return f"{result}: {kill.confidence}, {error_s:.1f} s off"


def main() -> bool:
    """Run the uncached seeds, score every seed, and return True if none is a miss."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seeds", type=int, nargs="*", default=range(100, 108))
    parser.add_argument("--cache", type=Path, default=Path("build/incidents-over-time"))
    options, rows = parser.parse_args(), []
    for seed in options.seeds:
        folder = options.cache / str(seed)
        if not (folder / "truth.json").exists():
            print(f"Running seed {seed}", file=sys.stderr)
            generate(seed, folder)
        truth = json.loads((folder / "truth.json").read_text())
        results = [
            judge([folder / n for n in names], truth) for names in VIEWS.values()
        ]
        rows.append((str(seed), truth["cause"], truth["release"], *results))
    print(*table(("Seed", "Truth", "etcd", *VIEWS), rows), sep="\n")
    return not any(cell.startswith("MISS") for row in rows for cell in row)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
