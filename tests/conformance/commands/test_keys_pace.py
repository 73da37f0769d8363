"""`miniet keys` leaves the other clients of a real etcd alone."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from miniet.client import EtcdClient
from miniet.evidence.endpoint.key_pages import KeyReader
from miniet.memory.prefixes import PrefixTally
from miniet.releases import release_of
from tests.conformance.api.conftest import NEEDS_ETCD
from tests.conformance.api.targets import etcd_binary
from tests.support.putter import Putter
from tests.support.real_etcd import RealEtcd

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), *NEEDS_ETCD]

_KEYS = 100_000
_WINDOW_S = 3.0


class Windows:
    """Lets the reader read and wait in turns, so that other load meets both alike."""

    def __init__(self) -> None:
        self.reading: list[tuple[float, float]] = []
        self.waiting: list[tuple[float, float]] = []
        self._begun = time.monotonic()

    def rest(self, seconds: float) -> None:
        """Stand in for the reader's `sleep`."""
        time.sleep(seconds)
        if time.monotonic() - self._begun > _WINDOW_S:
            self.end()

    def end(self) -> None:
        """End a window of reading, and wait for as long."""
        now = time.monotonic()
        self.reading.append((self._begun, now))
        time.sleep(now - self._begun)
        self._begun = time.monotonic()
        self.waiting.append((now, self._begun))


def _pairs() -> Iterator[tuple[int, list[tuple[bytes, bytes]]]]:
    """Yield the keys of a Kubernetes, a hundred for each txn."""
    for start in range(0, _KEYS, 100):
        names = range(start, start + 100)
        yield (
            0,
            [
                (b"/registry/r%02d/ns%02d/name-%06d" % (n % 40, n % 97, n), bytes(300))
                for n in names
            ],
        )


def _p99_ms(putter: Putter, windows: list[tuple[float, float]]) -> float:
    waits = sorted(
        took
        for due, took in putter.waits
        if any(begin <= due < end for begin, end in windows)
    )
    return 1000 * waits[len(waits) * 99 // 100]


def test_p99_of_other_clients_stays(tmp_path: Path) -> None:
    with (
        RealEtcd(tmp_path / "data", "--unsafe-no-fsync", binary=etcd_binary()) as etcd,
        EtcdClient(etcd.client_url) as client,
    ):
        client.attach_all(_pairs())
        release = release_of(client.status().version)
        with Putter(etcd.client_url.removeprefix("http://")) as putter:
            windows = Windows()
            reading = KeyReader(
                client,
                PrefixTally(),
                release=release,
                compact_revision=0,
                sleep=windows.rest,
            ).read()
            windows.end()
    assert reading.key_count == _KEYS + 1
    while_reading = _p99_ms(putter, windows.reading)
    otherwise = _p99_ms(putter, windows.waiting)
    assert while_reading < 1.5 * otherwise
