"""Measure `miniet doctor --prometheus` on a long period, and the recorder's memory.

week       three simulated members, scraped every 30 s, in a real Prometheus
recorder   a real etcd, sampled without pauses into a file of the smallest size
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from benchmarks.incidents.servers import HTTP
from miniet.client import NO_CREDENTIALS
from miniet.common.units import MIB, size
from miniet.diagnosis.evidence.history.recorder import MemberProbe, Recorder
from miniet.diagnosis.evidence.history.recording import BYTES_MIN, RecordingFile
from miniet.diagnosis.evidence.series import METRICS
from miniet.probe.metrics import parse_series
from tests.support.member_series import DAY, START_S, Load, list_burst, simulate
from tests.support.prometheus import backfill, prometheus
from tests.support.real_etcd import RealEtcd

WEEK_S_MAX = 10
GROWTH_BYTES_MAX = 2 * MIB
_STEP_S = 30


def _padded(samples):
    """Add the metrics that the simulation omits, for responses of a realistic size."""
    first = next(samples)
    names = {name.partition("{")[0] for name in first.series}
    zeros = dict.fromkeys(set(METRICS) - names - {"kubernetes_build_info"}, 0)
    return (replace(sample, series=zeros | sample.series) for sample in samples)


def _cpu_s(url):
    with HTTP.open(f"{url}/metrics") as page:
        return parse_series(page.read().decode())["process_cpu_seconds_total"]


def week(folder: Path) -> bool:
    """Time the whole command, and check its findings."""
    loads = [
        lambda _: Load(),
        list_burst(3 * DAY + 600, _STEP_S),
        lambda now_s: Load(watchers=now_s),
    ]
    members = {
        f'job="etcd",instance="m{n}"': _padded(simulate(7 * DAY, _STEP_S, load, n))
        for n, load in enumerate(loads, 1)
    }
    print("Storing seven days in Prometheus", file=sys.stderr)
    backfill(folder, members)
    with prometheus(folder) as url:
        command = [sys.executable, "-m", "miniet", "doctor", "--json", "--since=7d"]
        command += [f"--prometheus={url}", f"--until={START_S + 7 * DAY}"]
        server_s, before = _cpu_s(url), os.times()
        output = subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout
        _, _, user_s, system_s, wall_s = (
            b - a for a, b in zip(before, os.times(), strict=True)
        )
        server_s = _cpu_s(url) - server_s
    found = [[f["kind"] for f in m["findings"]] for m in json.loads(output)["members"]]
    print(
        f"7 days, 3 members: {wall_s:.1f} s; CPU: miniet {user_s + system_s:.1f} s, "
        f"Prometheus {server_s:.1f} s; findings: {found}"
    )
    expected = [[], ["oom-kill", "large-ranges"], ["watchers"]]
    return wall_s < WEEK_S_MAX and found == expected


def recorder(folder: Path) -> bool:
    """Print RSS and file size after each batch of samples."""
    path, batch, resident = folder / "etcd.rec", 600, []
    with (
        RealEtcd(folder / "data") as etcd,
        closing(MemberProbe(etcd.client_url, NO_CREDENTIALS)) as probe,
        closing(RecordingFile(path, BYTES_MIN)) as file,
        closing(Recorder(probe, file, 5, print)) as running,
    ):
        probe.connect()
        for _ in range(5):
            began_s, largest = time.process_time(), 0
            for _ in range(batch):
                running.step()
                largest = max(largest, path.stat().st_size)
            pages = int(Path("/proc/self/statm").read_text().split()[1])
            resident.append(pages * os.sysconf("SC_PAGESIZE"))
            each_ms = 1000 * (time.process_time() - began_s) / batch
            print(
                f"{running.sample_count} samples: RSS {size(resident[-1])}, file <= "
                f"{size(largest)}, {each_ms:.1f} ms of CPU time each"
            )
    return max(resident) - resident[0] < GROWTH_BYTES_MAX and largest <= BYTES_MIN


if __name__ == "__main__":
    benchmarks = {"week": week, "recorder": recorder}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name", choices=benchmarks)
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(0 if benchmarks[parser.parse_args().name](Path(scratch)) else 1)
