"""Alarms, leader and members, asked from outside."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from miniet.client import ClientError, EtcdClient
from miniet.memory.health import Health
from miniet.pb import rpc_pb2
from miniet.probe.capture import read_capture
from tests.conformance.api.conftest import REAL
from tests.conformance.api.targets import FAST_ELECTION, MINIET_ON_DISK, running

QUOTA_BYTES = 16 << 20


@pytest.fixture(params=[MINIET_ON_DISK, REAL])
def full(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[str]:
    """Address of a server that refuses writes, for want of space."""
    flags = (*FAST_ELECTION, f"--quota-backend-bytes={QUOTA_BYTES}")
    with running(request.param, tmp_path, *flags) as target:
        puts = ((b"%d" % number, bytes(1 << 20)) for number in range(40))
        with EtcdClient(target.endpoint) as client, pytest.raises(ClientError):
            client.put_all(puts, in_flight=1)
        yield target.endpoint


def health(endpoint: str) -> Health:
    found = read_capture(endpoint).health
    assert found is not None
    return found


def test_server_over_quota_reports_the_nospace_alarm(full: str) -> None:
    found = health(full)
    [alarm] = found.alarms
    assert (alarm.kind, alarm.member_id) == ("NOSPACE", found.member_id)
    assert found.has_leader


def test_queried_member_is_in_the_member_list(endpoint: str) -> None:
    found = health(endpoint)
    [member] = found.members
    assert member.member_id == found.member_id
    assert member.is_leader
    with EtcdClient(endpoint) as client:
        assert member.applied_index == client.status().raftAppliedIndex
    assert not found.alarms


@pytest.mark.parametrize("kind", [REAL])
def test_unreachable_member_is_listed_without_a_status(
    kind: str, tmp_path: Path
) -> None:
    request = rpc_pb2.MemberAddRequest(peerURLs=["http://127.0.0.1:1"], isLearner=True)
    with running(kind, tmp_path) as target:
        with EtcdClient(target.endpoint) as client:
            client.call("Cluster/MemberAdd", request, rpc_pb2.MemberAddResponse)
        [added] = (m for m in health(target.endpoint).members if not m.is_leader)
    assert (added.name, added.endpoint, added.applied_index) == ("", "", None)
    assert added.peer_urls == ("http://127.0.0.1:1",)
    assert added.is_learner
