"""Which member is said to have the wrong data, for each set of hashes."""

import json
from types import SimpleNamespace

import pytest

from miniet.engine.requests import AlarmType, RequestKind
from miniet.mvcc import KvHash
from miniet.pb import rpc_pb2
from miniet.server.member import data_checks
from miniet.server.member.data_checks import (
    WHOLE_CLUSTER,
    DataChecks,
    wrong_at_compaction,
    wrong_now,
)
from tests.unit.server.member.test_driver import run

OWN = 1


def told(hash: int, current: int = 9, compacted: int = -1) -> KvHash:
    return KvHash(hash, 9, compacted, current)


@pytest.mark.parametrize(
    ("others", "wrong"),
    [
        pytest.param([told(7), told(7)], [], id="all_equal"),
        pytest.param([told(7), told(8)], [3], id="another_hash"),
        pytest.param([told(8), None], [2], id="one_does_not_answer"),
        pytest.param([told(8, compacted=-2), told(7)], [], id="compacted_less"),
        pytest.param([told(8, compacted=5), told(7)], [2], id="compacted_ahead"),
        pytest.param([told(7, current=10), told(7)], [], id="leader_made_it_up"),
        pytest.param([told(7, current=11), told(7)], [2], id="ahead_of_the_leader"),
    ],
)
def test_leader_flags_members_with_a_different_hash_or_later_revision(
    others: list[KvHash | None], wrong: list[int]
) -> None:
    later = KvHash(12, 10, -1, 10)
    assert wrong_now(told(7), later, dict(enumerate(others, 2)), OWN) == wrong


def test_leader_flags_itself_when_its_own_hash_changes() -> None:
    assert wrong_now(told(7), told(8), {2: told(7)}, OWN) == [OWN]


@pytest.mark.parametrize(
    ("others", "wrong"),
    [
        pytest.param([told(7), told(7)], [], id="all_equal"),
        pytest.param([told(7), told(8)], [3], id="one_differs"),
        pytest.param([told(8), told(8)], [OWN], id="the_leader_differs"),
        pytest.param([told(8), told(9)], [WHOLE_CLUSTER], id="all_differ"),
        pytest.param([told(8), None], [WHOLE_CLUSTER], id="no_majority_answers"),
        pytest.param([told(7), told(8, compacted=5)], [], id="not_comparable"),
        pytest.param(
            [told(7), told(7), told(8), told(9)], [4, 5], id="two_of_five_differ"
        ),
    ],
)
def test_compaction_hash_check_flags_members_that_disagree_with_the_majority(
    others: list[KvHash | None], wrong: list[int]
) -> None:
    assert wrong_at_compaction(told(7), dict(enumerate(others, 2)), OWN) == wrong


@pytest.mark.parametrize(("compacting_count", "accused"), [(2, 2), (99, WHOLE_CLUSTER)])
def test_hash_check_waits_for_a_compacting_member_to_break_a_tie(
    monkeypatch, compacting_count, accused
):
    monkeypatch.setattr(data_checks, "_MAJORITY_PAUSES_S", (0, 0, 0))

    async def check(rig):
        driver = rig.driver
        revision = await rig.put()
        compaction = rpc_pb2.CompactionRequest(revision=revision, physical=True)
        await driver.propose(RequestKind.COMPACTION, compaction.SerializeToString())
        own = await driver.hash_kv(revision)
        compacting = iter([revision] * compacting_count)

        async def fetch(member_id, *request):
            is_corrupt = member_id == 2
            document = {
                "header": {"revision": revision},
                "hash": own.hash + is_corrupt,
                "compact_revision": -1 if is_corrupt else next(compacting, -1),
            }
            return 200, json.dumps(document).encode()

        network = SimpleNamespace(fetch=fetch)
        await DataChecks(driver, network, lambda: [2, 3]).of_compactions()

        alarms = driver.engine.alarms.matching(AlarmType.CORRUPT)
        assert [member_id for member_id, _ in alarms] == [accused]

    run(check)
