"""The scan through the API stays within its byte budget."""

from types import SimpleNamespace

import pytest

from miniet.common.units import MIB
from miniet.diagnosis.evidence.endpoint.small_scan import scan_keys
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.node import host
from miniet.pb import rpc_pb2
from miniet.probe.flags import Settings
from miniet.probe.metrics import MetricSample
from tests.unit.diagnosis.doctor.members import scraped


@pytest.mark.parametrize("small_count", [0, 3, 60])
def test_scan_reads_at_most_8_mib_of_adjacent_large_values(small_count):
    sizes = [10] * small_count + [1_500_000] * 40
    store = [(b"/%03d" % n, size) for n, size in enumerate(sizes)]
    sent = []

    def read(start, _end, *, limit, serializable):
        rest = [(key, size) for key, size in store if key >= start]
        page = rpc_pb2.RangeResponse(more=0 < limit < len(rest))
        for key, size in rest[: limit or None]:
            page.kvs.add(key=key, value=bytes(size), version=1)
        sent.append(page.ByteSize())
        return page

    server = SimpleNamespace(
        client=SimpleNamespace(range=read),
        process=None,
        settings=Settings({}, False),
        metrics=MetricSample.parse(""),
    )
    keys = scan_keys(server, scraped(keys=len(store), db=60).capture, KeyTally())
    assert MIB < sum(sent) <= 8 * MIB
    assert not keys.is_complete


def test_scan_sends_nothing_to_a_member_near_its_memory_limit(monkeypatch):
    cgroup = SimpleNamespace(limit_bytes=100 * MIB, anonymous_bytes=70 * MIB)
    monkeypatch.setattr(host, "read_cgroup", lambda pid: cgroup)
    server = SimpleNamespace(client=None, process=SimpleNamespace(pid=1))
    assert scan_keys(server, scraped(keys=10, db=1).capture, KeyTally()) is None
