"""Moves a server's clock, and runs the periodic work that becomes due."""

from asyncio.tasks import sleep
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from miniet.clock import MovableClock, monotonic
from miniet.engine.requests import RequestKind
from miniet.errors import RequestError
from miniet.server.errors import ConfigError
from miniet.server.member.driver import Driver

_POLL_S = 0.001
_NO_QUORUM = "advance() timed out: no quorum commits the revocations of the leases"


async def advance(
    driver: Driver, clock: MovableClock, seconds: float, *, is_held: bool = False
) -> None:
    """Move the clock, and return when all effects are visible to clients.

    Args:
        is_held: whether `Server.hold` is blocking writes. If so, lease revocations and
            auto-compaction are proposed, but not awaited.
    Raises:
        RequestError: the writes are not committed, for lack of a quorum.
    """
    engine = driver.engine
    if not engine.is_leader:
        raise ConfigError(
            "only the leader expires leases; call advance() on the leader"
        )
    if engine.compactor is not None:
        engine.compactor.record(engine.store.current_revision)
    clock.advance(seconds)
    engine.auth.tokens.expire()
    engine.step_leases()
    if not is_held:
        await _wait_revocations(driver)
    if engine.compactor is not None:
        engine.step_auto_compaction()
        if not is_held:
            await settle(driver)
    engine.watch.step_progress()
    driver.kick_watchers()
    driver.wake()


@asynccontextmanager
async def deferring_expiry(driver: Driver, leases: set[int]) -> AsyncIterator[None]:
    """Keep the given leases from expiring until the `with` block ends.

    `leases` may include IDs that are granted only inside the block.
    """
    expiry = driver.engine._lease_expiry
    expiry.deferred |= leases
    try:
        # First finish revoking the leases that have already expired.
        await _wait_revocations(driver)
        yield
    finally:
        expiry.end_deferral()
        driver.wake()
    await _wait_revocations(driver)


async def _wait_revocations(driver: Driver) -> None:
    engine = driver.engine
    applied_index, progress_s = engine.applied_index, monotonic()
    while engine.is_expiring_leases:
        try:
            await driver.read_point()
        except RequestError as error:
            driver.check_running()
            raise RequestError(_NO_QUORUM) from error
        engine.step_leases()
        if engine.applied_index != applied_index:
            applied_index, progress_s = engine.applied_index, monotonic()
        elif monotonic() > progress_s + engine.config.request_timeout_s:
            raise RequestError(_NO_QUORUM)


def advance_follower(driver: Driver, clock: MovableClock, seconds: float) -> None:
    """Move a follower's clock, without expiring leases or compacting.

    Only the leader does those two things.
    """
    clock.advance(seconds)
    driver.engine.auth.tokens.expire()
    driver.engine.watch.step_progress()
    driver.kick_watchers()


async def settle(driver: Driver) -> None:
    """Wait until all proposals so far are applied and no compaction is running."""
    engine = driver.engine
    if engine.statistics().proposals_pending:
        # An alarm listing changes nothing, and is applied after all earlier proposals.
        await driver.propose(RequestKind.ALARM, b"")
    while engine.store.compaction_pending:
        # This read only serves to raise an error if the server stops.
        await driver.read_point()
        await sleep(_POLL_S)
    await driver.wait_idle()
