"""Compaction on several members, some of which fall behind."""

import asyncio
import json
from functools import partial
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from miniet.pb import rpc_pb2
from miniet.server.member import data_checks
from miniet.server.member.data_checks import DataChecks
from miniet.server.member.peer_answers import PeerAnswers
from miniet.testing.api import (
    Compact,
    Defragment,
    OpenWatcher,
    Put,
    ReadEvents,
)
from miniet.testing.generator import read_back
from miniet.testing.model import Model
from tests.property import server_views as views
from tests.property.cluster_target import ClusterTarget
from tests.property.compaction.rigs import any_histories, has_compacted
from tests.property.engine_target import ALL, SETUPS, Setup
from tests.property.machines import effort
from tests.property.reports import TRACE, require
from tests.support.engine_cluster import member
from tests.support.engine_rig import EngineRig
from tests.support.served import eventually
from tests.support.server_cluster import ServerCluster
from tests.support.stores import (
    ETCD_3_6,
)


@pytest.mark.extended
@effort(30, shrink=False)
@given(
    any_histories(min_steps=12, watchers=True, all_fields=True),
    SETUPS,
    st.sampled_from(["follower", "follower", "learner"]),
    st.lists(st.sampled_from([12, 5, 2, 30]), min_size=2, max_size=4),
    st.sampled_from([1, 1, ALL]),
)
def test_lagging_member_satisfies_all_compaction_properties(
    history, setup, role, spans, log_entries
):
    """The member's watchers stay open, even if it catches up from a snapshot."""
    # Open two watchers first, one of them at a future revision. The generated history
    # may open its own watchers too late.
    first = [OpenWatcher(-1, b"a", b"\0"), OpenWatcher(-2, b"b", b"\0", 9, True)]
    target = partial(ClusterTarget, setup, role, spans, log_entries)
    history = [*first, *history, Defragment(), *read_back(history), Defragment()]
    require(
        history,
        lambda history: target().violations(history),
        f"{setup}, {role=}, {spans=}, {log_entries=}",
        lambda history: target().describe_outages(history),
    )


def test_failure_lists_the_requests_of_each_outage():
    history = [Put(key) for key in "abcde"]
    lines = ClusterTarget(Setup(), "learner", [1, 2], ALL).describe_outages(history)
    assert lines[1:] == [
        "The learner was cut off during:",
        '    test_etcdctl put b ""  # from revision 2',
        '    test_etcdctl put c ""  # from revision 3',
        "The learner was cut off during:",
        '    test_etcdctl put e ""  # from revision 5',
    ]


def test_idle_watcher_can_be_canceled_as_compacted_if_its_member_gets_a_snapshot():
    """As in etcd, the member cannot know whether the watcher has missed an event."""
    history = [
        OpenWatcher(0, b"b", start_revision=4),
        *[Put(b"a")] * 9,
        Compact(10, physical=True),
        Put(b"b"),
        ReadEvents(),
    ]
    target = partial(ClusterTarget, Setup(), "follower", [2, 30], 1)
    assert [*target().violations(history)] == []
    strict = target()
    strict.may_get_snapshots = False
    [violation] = strict.violations(history)
    assert violation.actual == ["canceled, compact revision 10"]


@pytest.mark.extended
def test_members_agree_after_one_receives_a_snapshot_taken_during_a_compaction(
    tmp_path,
):
    TRACE.begin("two peers, one of which misses a compaction and is sent the database")
    settings = {
        "election_timeout_ms": 1000,
        "snapshot_count": 5,
        "snapshot_catchup_entries": 2,
        "compaction_batch_limit": 1,
        "compact_hash_check_enabled": True,
        "compact_hash_check_time_s": 0.05,
    }
    with ServerCluster(tmp_path, **settings) as cluster:
        absent, follower = cluster.followers()
        client, model = cluster.clients[follower], Model()

        def write_and_compact(count, *, physical):
            for number in range(count):
                model.put(put := Put(b"a%d" % (number % 3)))
                client.put(put.key)
            model.compact(model.revision - 1)
            client.compact(model.compact_revision, physical=physical)

        write_and_compact(4, physical=True)
        assert has_compacted(cluster.servers[follower])
        cluster.stop(absent)
        write_and_compact(60, physical=False)
        cluster.start([absent])
        for name, server in cluster.servers.items():
            views.check_reads(server, model)
            assert eventually(partial(has_compacted, server))
            assert not cluster.clients[name].call("Alarm").alarms


@pytest.mark.extended
@effort(25)
@given(
    st.lists(
        st.tuples(st.integers(0, 2), st.sampled_from([ALL, 0, 1])),
        min_size=3,
        max_size=3,
    ),
    st.booleans(),
)
@example([(2, ALL)] * 3, True)
@example([(1, ALL), (2, ALL), (2, ALL)], False)
def test_corruption_checks_report_only_a_corrupt_member(progress, is_corrupt):
    """Run the checks while the members are at different stages of two compactions.

    `progress` has one (compactions applied, compaction steps run) tuple per member.
    """
    TRACE.begin(f"two peers; compactions and steps: {progress}; corrupt: {is_corrupt}")
    drivers, accused = {}, []
    for number, (count, steps) in enumerate(sorted(progress, reverse=True), 1):
        rig = EngineRig(release=ETCD_3_6, member=member(number)).started()
        for key in b"abab":
            rig.put(bytes([key]), b"wrong" if is_corrupt and number == 3 else b"right")
        for revision in (3, 5)[:count]:
            rig.compact(revision)
        for _ in range(steps):
            rig.engine.step_compaction()
        rig.put(b"c")
        drivers[number] = SimpleNamespace(
            engine=rig.engine,
            hash_kv=AsyncMock(side_effect=rig.engine.store.hash_by_revision),
            read_point=AsyncMock(),
            propose=AsyncMock(side_effect=lambda kind, body: accused.append(body)),
        )

    async def fetch(member_id, method, path, body):
        peer = SimpleNamespace(
            _driver=drivers[member_id], _engine=drivers[member_id].engine
        )
        return await PeerAnswers.hash_kv(peer, json.loads(body)["revision"])

    checks = DataChecks(drivers[1], SimpleNamespace(fetch=fetch), lambda: [2, 3])
    is_comparable = set(progress) in ({(1, ALL)}, {(2, ALL)})
    with patch.object(data_checks, "sleep", AsyncMock()):
        for check in (checks.of_now, checks.of_compactions):
            accused.clear()
            asyncio.run(check())
            ids = {rpc_pb2.AlarmRequest.FromString(each).memberID for each in accused}
            assert ids <= ({3, data_checks.WHOLE_CLUSTER} if is_corrupt else set())
            assert ids == {3} or not (is_corrupt and is_comparable)
