"""Inspects this member on the event loop, while it keeps serving."""

from asyncio.tasks import sleep
from dataclasses import replace
from functools import partial
from pathlib import Path

from miniet.clock import time
from miniet.common.version import MINIET_VERSION
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.memory.inspection.disk import list_disk
from miniet.memory.inspection.live import LiveScan
from miniet.memory.inspection.model import Inspection
from miniet.memory.inspection.selection import Selection
from miniet.memory.process import read_mapped_bytes
from miniet.server.member.bootstrap import BuiltMember, wal_directory_of
from miniet.server.member.driver import Driver
from miniet.server.member.memory import MemoryReader, flags_in_force
from miniet.server.rpc.workers import in_thread
from miniet.server.settings.config import Config

_POLL_S = 0.001


async def inspect_member(
    config: Config,
    member: BuiltMember,
    driver: Driver,
    memory: MemoryReader,
    selection: Selection,
) -> Inspection:
    """Return the contents of the member's structures.

    Raises:
        StoppedError: the member stopped meanwhile.
    """
    mapped_bytes = await in_thread(partial(read_mapped_bytes, member.backend.path))
    scan = LiveScan(member.engine, member.backend, selection)
    await _wait_quiet(member, driver)
    await driver.run(scan.steps())
    past = await memory.past()
    await _wait_quiet(member, driver)
    capture = Capture(
        label="",
        time_s=time(),
        product=f"miniet {MINIET_VERSION}",
        profile=config.emulate,
        flags=flags_in_force(config, is_durable=member.temporary_directory is None),
        counts=Counts.of(member.statistics()),
        past=past,
    )
    found = scan.result(capture, mapped_bytes)
    if member.temporary_directory is not None:
        return found
    backend = Path(member.backend.path)
    wal = wal_directory_of(config, backend.parents[2])
    disk = await in_thread(partial(list_disk, backend, wal, selection.limit))
    return replace(found, disk=disk)


async def _wait_quiet(member: BuiltMember, driver: Driver) -> None:
    """Wait until no entry is half applied, and reading the backend would not block."""
    await driver.wait_idle()
    commit_count = member.backend.statistics().commit_count
    # Under load, commits run back to back, so wait only for the current one.
    while (
        member.backend.is_committing
        and member.backend.statistics().commit_count == commit_count
    ):
        await sleep(_POLL_S)
    await driver.wait_idle()
    driver.check_running()
