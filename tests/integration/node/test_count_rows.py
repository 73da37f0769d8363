"""The counts and the alarm in the table of `compare_memory` are etcd's own."""

import random
import re

import pytest

import miniet
from miniet.client import ClientError
from miniet.common.units import MIB
from miniet.pb import rpc_pb2 as pb
from tests.integration.node.test_compare_memory import binary_of
from tests.integration.node.test_two_etcds import on_etcd, second_of, summary

pytestmark = pytest.mark.etcd
each_release = pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])


@pytest.mark.traced
@each_release
def test_node_and_etcd_count_the_same_revisions(release):
    def experiment(etcd):
        draw = random.Random(release)

        def write():
            for _ in range(40):
                keys = (f"/{draw.randrange(9)}/{draw.randrange(9)}" for _ in range(7))
                etcd.txn(success=dict.fromkeys(keys, "value"))
                if draw.random() < 0.2:
                    etcd.delete(f"/{draw.randrange(9)}/", prefix=True)

        yield "empty"
        write()
        yield "written"
        etcd.compact(etcd.revision() - 20)
        etcd.restart()
        write()
        yield "restarted"
        etcd.delete("/", prefix=True)
        etcd.compact(etcd.revision())
        yield "compacted at a delete"

    result = miniet.compare_memory(experiment, binary_of(release))
    counts = [stage.etcd.revision_count for stage in result.stages]
    assert counts == [stage.node.revision_count for stage in result.stages]
    assert counts[0] == 0 < 280 < counts[1] < counts[2]
    assert "(toy node)" not in str(result)


def test_keys_and_revisions_are_those_of_the_experiments_own_etcd():
    def experiment(etcd):
        etcd.put_all([(b"key", b"")] * 9)
        # The second etcd can compact sooner, and lack a put that exceeded the quota.
        second = second_of(etcd)
        second.delete("key")
        second.compact(second.revision())

    [stage] = on_etcd(experiment).stages
    assert (stage.etcd.key_count, stage.etcd.revision_count) == (1, 9)


def test_revisions_are_unknown_while_the_file_lacks_a_write():
    def experiment(etcd):
        etcd.put("key")
        yield "buffered"
        etcd.restart()
        yield "committed"

    result = on_etcd(experiment, backend_batch_interval="1h")
    assert re.search(r"\n  revisions +\? +1\n", str(result))
    assert "The revisions with ? are unknown" in summary(result)


def test_revisions_are_unknown_during_a_compaction():
    def experiment(etcd):
        etcd.put_all([(b"key", b"")] * 50)
        request = pb.CompactionRequest(revision=etcd.revision())
        etcd.call("KV/Compact", request, pb.CompactionResponse)

    flags = {"compaction_batch_limit": 10, "compaction_sleep_interval": "1h"}
    [stage] = on_etcd(experiment, **flags).stages
    assert (stage.etcd.key_count, stage.etcd.revision_count) == (1, None)


@each_release
def test_alarm_is_shown_until_it_is_disarmed(release):
    def experiment(etcd):
        yield "empty"
        with pytest.raises(ClientError, match="space exceeded"):
            etcd.put("key", bytes(MIB))
        etcd.compact(etcd.revision())
        etcd.defragment()
        etcd.restart()
        for write in (lambda: etcd.put("key"), lambda: etcd.lease(60)):
            with pytest.raises(ClientError, match="space exceeded"):
                write()
        yield "full"
        member_id = etcd.status().header.member_id
        disarm = pb.AlarmRequest(
            action="DEACTIVATE", alarm="NOSPACE", memberID=member_id
        )
        etcd.call("Maintenance/Alarm", disarm, pb.AlarmResponse)
        etcd.put("key")
        yield "disarmed"

    result = on_etcd(experiment, release, quota_backend_bytes=MIB)
    assert re.search(r"\nAlarm +none +NOSPACE +none\n", str(result))


@pytest.mark.traced
def test_lease_that_expired_only_on_etcd_shows_both_counts():
    def experiment(etcd):
        etcd.put("key", lease=etcd.lease(2))
        if not isinstance(etcd, miniet.ToyNode):
            etcd.advance(2)  # stands for slow calls, which the node's clock ignores

    text = str(miniet.compare_memory(experiment, binary_of("3.6")))
    assert re.search(r"leases \(etcd\) +0\n  leases \(toy node\) +1\n", text)
    assert re.search(r"keys \(etcd\) +0\n  live keys \(toy node\) +1\n", text)
