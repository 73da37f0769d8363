"""`DataChecks`: detects corruption by comparing the members' data hashes.

All members apply the same changes, so their hashes should be equal. If one differs, a
disk fault or a bug has changed that member's data. The leader then activates the
CORRUPT alarm, and no member accepts writes until an operator has replaced the member
and cleared the alarm.

Hashes are comparable only if both members have compacted up to the same revision.
Compaction takes time, so their compact revisions may differ briefly.

Source: etcd v3.6.14 server/etcdserver/corrupt.go.
"""

import asyncio
import json
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable, Mapping
from http import HTTPStatus

from miniet.common.terminal import get_logger
from miniet.engine.request_codec import encode_body
from miniet.engine.requests import AlarmAction, AlarmRequest, AlarmType
from miniet.errors import RequestError
from miniet.mvcc import KvHash
from miniet.server.errors import StartError
from miniet.server.member.driver import Driver
from miniet.server.member.ports import Network

logger = get_logger(__name__)

Hashes = Mapping[int, KvHash | None]
"""Each peer's hash, by member ID; None if the peer does not respond, or is behind."""

WHOLE_CLUSTER = 0
"""The member ID of an alarm when the corrupt member is unknown."""

_MAJORITY_PAUSES_S = (0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4)
"""Delays between retries, while waiting for members that could break a tie between
hashes."""


class DataChecks:
    """Compares the hash of this member's data with its peers' hashes.

    Args:
        others: returns the ids of the other members.
    """

    def __init__(
        self, driver: Driver, network: Network, others: Callable[[], Iterable[int]]
    ) -> None:
        self._driver = driver
        self._network = network
        self._others = others
        self._own_id = driver.engine.config.member.member_id
        # The last compact revision at which all members had the same hash.
        self._checked_revision = 0

    async def at_start(self) -> None:
        """Compare the hashes at startup, before this member serves requests.

        Raises:
            StartError: another member's data differs.
        """
        own = await self._driver.hash_kv(0)
        others = await self._ask(own.revision)
        if any(other.hash != own.hash for other in _comparable(own, others).values()):
            raise StartError(f"{self._own_id:x} found data inconsistency with peers")

    async def repeat(
        self, period_s: float, check: Callable[[], Awaitable[None]]
    ) -> None:
        """Run `check` every `period_s` seconds while this member is the leader."""
        while True:
            await sleep(period_s)
            if self._driver.engine.is_leader:
                try:
                    await check()
                except RequestError as error:
                    logger.warning("corruption check failed to run error=%s", error)

    async def of_now(self) -> None:
        """Compare the members' hashes at the current revision."""
        own = await self._driver.hash_kv(0)
        others = await self._ask(own.revision)
        # After this wait the leader has applied every committed change, so a member
        # that is still ahead of it is corrupt.
        await self._driver.read_point()
        later = await self._driver.hash_kv(0)
        # As in etcd, report only one member: if the leader itself is corrupt, all its
        # peers differ from it.
        await self._accuse(wrong_now(own, later, others, self._own_id)[:1])

    async def of_compactions(self) -> None:
        """Compare the hashes at the newest compaction that all members have hashed."""
        for revision in self._driver.engine.store.hashed_revisions:
            if revision <= self._checked_revision:
                return
            own = await self._driver.hash_kv(revision)
            others = await self._ask_for_majority(own)
            wrong = wrong_at_compaction(own, others, self._own_id)
            if wrong:
                await self._accuse(wrong)
                return
            if len(_comparable(own, others)) == len(others):
                self._checked_revision = revision
                return

    async def _ask_for_majority(self, own: KvHash) -> Hashes:
        """Fetch the peers' hashes at a compaction; retry if no hash has a majority yet.

        A member that is still compacting has no comparable hash, but may break the tie
        once it finishes. Without a majority, the alarm would name the whole cluster
        instead of the corrupt member.
        """
        others = await self._ask(own.revision)
        for pause_s in _MAJORITY_PAUSES_S:
            is_tie = wrong_at_compaction(own, others, self._own_id) == [WHOLE_CLUSTER]
            if not is_tie or len(_comparable(own, others)) == len(others):
                break
            await sleep(pause_s)
            again = await self._ask(own.revision)
            others = {**others, **_comparable(own, again)}
        return others

    async def _accuse(self, member_ids: Iterable[int]) -> None:
        for member_id in member_ids:
            logger.error("detected data corruption member=%x", member_id)
            if not self._driver.engine.config.release.names_corrupt_member:
                member_id = WHOLE_CLUSTER
            alarm = AlarmRequest(AlarmAction.ACTIVATE, member_id, AlarmType.CORRUPT)
            await self._driver.propose(*encode_body(alarm))

    async def _ask(self, revision: int) -> Hashes:
        others = list(self._others())
        answers = (self._ask_one(member_id, revision) for member_id in others)
        return dict(zip(others, await asyncio.gather(*answers), strict=True))

    async def _ask_one(self, member_id: int, revision: int) -> KvHash | None:
        body = json.dumps({"revision": revision}).encode()
        try:
            status, answer = await self._network.fetch(
                member_id, "GET", "/members/hashkv", body
            )
            if status != HTTPStatus.OK:
                return None
            found = json.loads(answer)
            return KvHash(
                found.get("hash", 0),
                revision,
                found["compact_revision"],
                found["header"]["revision"],
            )
        except OSError, ValueError, KeyError, TypeError, AttributeError:
            return None


def wrong_now(own: KvHash, later: KvHash, others: Hashes, own_id: int) -> list[int]:
    """Return the members whose current data is corrupt, as judged by the leader.

    Args:
        own: the leader's hash from before the peers were queried.
        later: the leader's hash after it applied everything that the peers had applied.
    """

    def differs(other: KvHash) -> bool:
        return other.compact_revision == own.compact_revision and other.hash != own.hash

    wrong = [
        member_id
        for member_id, other in others.items()
        if other is not None
        and (
            other.current_revision > later.current_revision
            or other.compact_revision > later.compact_revision
            or differs(other)
        )
    ]
    is_own_wrong = later.revision == own.revision and differs(later)
    return [own_id, *wrong] if is_own_wrong else wrong


def wrong_at_compaction(own: KvHash, others: Hashes, own_id: int) -> list[int]:
    """Return the members whose hash at a compaction differs from the majority's.

    Returns:
        `[WHOLE_CLUSTER]` if the hashes differ and none has a majority.
    """
    members_by_hash = {own.hash: [own_id]}
    for member_id, other in _comparable(own, others).items():
        members_by_hash.setdefault(other.hash, []).append(member_id)
    if len(members_by_hash) == 1:
        return []
    quorum = (len(others) + 1) // 2 + 1
    minorities = [ids for ids in members_by_hash.values() if len(ids) < quorum]
    if len(minorities) == len(members_by_hash):
        return [WHOLE_CLUSTER]
    return [member_id for ids in minorities for member_id in ids]


def _comparable(own: KvHash, others: Hashes) -> dict[int, KvHash]:
    """Return the peers' hashes that have the same compact revision as `own`."""
    return {
        member_id: other
        for member_id, other in others.items()
        if other is not None and other.compact_revision == own.compact_revision
    }
