"""Measure what `miniet keys` costs a real etcd with Kubernetes-like keys.

python -m benchmarks.key_scan ETCD KEYS SEED [OTHER_CHECKOUT...]
"""

import re
import subprocess
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import urlopen

from miniet.client import EtcdClient
from miniet.diagnosis.evidence.endpoint.key_pages import KeyReader
from miniet.memory.prefixes import PrefixTally
from miniet.releases import release_of
from tests.support.key_shapes import generate_keys
from tests.support.putter import Putter
from tests.support.real_etcd import RealEtcd

VALUE_BYTES = 1500
WINDOW_S = 3.0


class _Windows:
    """Alternates scanning and pausing, so that the machine's load affects both."""

    def __init__(self) -> None:
        self.scanning: list[tuple[float, float]] = []
        self.paused: list[tuple[float, float]] = []
        self._begun = time.monotonic()

    def sleep(self, seconds: float) -> None:
        """Wait between two requests of the scan, and pause if its window is over."""
        time.sleep(seconds)
        if time.monotonic() - self._begun > WINDOW_S:
            self.pause()

    def pause(self) -> None:
        """End the current scanning window, and pause for the same length of time."""
        now = time.monotonic()
        self.scanning.append((self._begun, now))
        time.sleep(now - self._begun)
        self._begun = time.monotonic()
        self.paused.append((now, self._begun))


def _p99_ms(putter: Putter, windows: list[tuple[float, float]]) -> float:
    waits = sorted(
        took
        for due, took in putter.waits
        if any(begin <= due < end for begin, end in windows)
    )
    return 1000 * waits[len(waits) * 99 // 100]


def _print_put_latency(etcd: RealEtcd) -> None:
    with (
        EtcdClient(etcd.client_url, timeout_s=60) as client,
        Putter(etcd.client_url.removeprefix("http://")) as putter,
    ):
        windows = _Windows()
        KeyReader(
            client,
            PrefixTally(),
            release=release_of(client.status().version),
            compact_revision=0,
            sleep=windows.sleep,
        ).read()
        windows.pause()
    during, paused = _p99_ms(putter, windows.scanning), _p99_ms(putter, windows.paused)
    print(
        f"p99 of another client's puts: {during:.1f} ms during the scan, "
        f"{paused:.1f} ms in its pauses; ratio {during / paused:.2f}"
    )


def _counters(etcd: RealEtcd) -> dict[str, float]:
    with urlopen(f"{etcd.client_url}/metrics") as page:
        text = page.read().decode() + Path(f"/proc/{etcd.pid}/status").read_text()

    def total(name: str) -> float:
        return sum(map(float, re.findall(rf"(?m)^{name}\S*\s+(\S+)", text)))

    return {
        "requests": total("grpc_server_started_total"),
        "CPU s": total("process_cpu_seconds_total"),
        "allocated MiB": total("go_memstats_alloc_bytes_total") / 2**20,
        "peak RSS growth MiB": total("VmHWM") / 1024,
        "elapsed s": time.monotonic(),
    }


def main(binary: str, key_count: str, seed: str, *checkouts: str) -> None:
    """Fill an etcd. For each miniet checkout, restart that etcd and scan its keys."""
    keys = generate_keys("kubernetes", int(key_count), int(seed))
    with TemporaryDirectory() as folder:
        data = Path(folder, "data")
        with (
            RealEtcd(data, "--snapshot-count=10", binary=binary) as etcd,
            EtcdClient(etcd.client_url, timeout_s=60) as client,
        ):
            for at in range(0, len(keys), 100):
                client.put_together(
                    (k, bytes(VALUE_BYTES)) for k in keys[at : at + 100]
                )
        for checkout in (".", *checkouts):
            with RealEtcd(data, binary=binary) as etcd:
                Path(f"/proc/{etcd.pid}/clear_refs").write_text("5")  # resets VmHWM
                before = _counters(etcd)
                command = [sys.executable, "-m", "miniet", "keys", etcd.client_url]
                subprocess.run(command, cwd=checkout, capture_output=True, check=True)
                after = _counters(etcd)
            print(checkout, {n: round(after[n] - before[n], 2) for n in after})
        # A separate scan, because the puts would distort the counters above.
        with RealEtcd(data, "--unsafe-no-fsync", binary=binary) as etcd:
            _print_put_latency(etcd)


if __name__ == "__main__":
    main(*sys.argv[1:])
