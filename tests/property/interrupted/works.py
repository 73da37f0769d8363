"""The kinds of work that read or change a member's files."""

import asyncio
import hashlib
from collections.abc import Callable
from dataclasses import dataclass, replace

from miniet.backend import BoltSnapshot
from miniet.backend.hash import hash_buckets_steps
from miniet.common.steps import finish
from miniet.pb import rpc_pb2
from miniet.releases import SNAPSHOT_HOLD_S
from miniet.testing import api
from tests.property.interrupted.member import SNAPSHOT_COUNT
from tests.property.interrupted.rig import Rig, Violation
from tests.support.crash_files import SECTOR_BYTES
from tests.support.kill_points import KillPoints
from tests.support.settling import rounds


async def _nothing(rig):
    pass


@dataclass(frozen=True)
class Work:
    """An operation to interrupt.

    `run` performs the operation. `prepare` sets up its input, on a running member.

    is_startup: `prepare` stops the member, and `run` starts it.
    is_first: the interrupted run begins with an empty directory.
    is_joining: before the interrupted run, the leader has sent the member nothing.
    """

    name: str
    run: Callable
    prepare: Callable = _nothing
    has_leader: bool = False
    is_startup: bool = False
    is_first: bool = False
    is_joining: bool = False


# ---- on a running member


async def _defragment(rig):
    rig.story.append("Defragment.")
    backend = rig.member.backend
    count, before = backend.defragment_count, backend.size_bytes
    await rig.member.call("Maintenance/Defragment", rpc_pb2.DefragmentRequest())
    if rig.has_compacted and backend.size_bytes >= before:
        raise Violation(
            "Defragment reported success, but did not release the compacted space: "
            f"the database had {before} bytes before, and has {backend.size_bytes} now."
        )
    if backend.defragment_count == count:
        raise Violation("Defragment reported success without rewriting the database.")


def _read_database(rig, read):
    rig.member.backend.commit()
    with rig.member.backend.read_tx() as read_tx:
        return read(read_tx)


def _as_bbolt(read_tx):
    return b"".join(BoltSnapshot(read_tx))


async def _back_up(rig):
    rig.story.append("Download a backup with Maintenance/Snapshot.")
    backup = await rig.member.download_backup()
    content = _read_database(rig, _as_bbolt)
    if backup != content + hashlib.sha256(content).digest():
        raise Violation("The backup is not the current database with its SHA-256.")


async def _hash(rig):
    expected = {
        "HashKV": rig.member.engine.store.hash_by_revision(0).hash,
        "Hash": _read_database(rig, lambda tx: finish(hash_buckets_steps(tx))),
    }
    for name, value in expected.items():
        rig.story.append(f"Call {name}.")
        request = getattr(rpc_pb2, f"{name}Request")()
        found = await rig.member.call(f"Maintenance/{name}", request)
        if found.hash != value:
            raise Violation(
                f"{name} returns {found.hash}, but the current data hashes to {value}."
            )


async def _rotate_log(rig):
    rig.story.append("Put until a WAL segment is cut and a raft snapshot is saved.")
    log, snapshots = rig.member.built.log, rig.member.engine.log_snapshots
    cut_count, index = log.statistics().cut_count, snapshots.disk_index

    def is_pending():
        return log.statistics().cut_count == cut_count or snapshots.disk_index == index

    for _ in rounds(is_pending, "the wait for a WAL segment and a raft snapshot"):
        await rig.send(api.Put(b"large", b"." * 1500))
    await rig.send(api.DeleteRange(b"large"))  # waits for the snapshot
    rig.story.append("Purge old WAL segments and raft snapshots.")
    log.purge()


async def _fall_behind(rig):
    rig.story.append("Put on the leader until it has truncated its raft log.")
    asyncio.get_running_loop().stall(SNAPSHOT_HOLD_S)
    for _ in range(SNAPSHOT_COUNT + 2):
        await rig.send(api.Put(b"missed"))
    needed = rig.member.engine.raft_storage.last_index() + 1
    if rig.leader.engine.raft_storage.first_index() <= needed:
        raise Violation("The leader no longer truncates its raft log.")


DEFRAGMENTATION = Work("a defragmentation", _defragment)
COMPACTION = Work("a compaction", Rig.compact, Rig.write)
BACKUP = Work("a backup", _back_up)
HASHING = Work("a hash request", _hash)
WRITES = Work("a series of writes", Rig.write)
LOG_ROTATION = Work("a WAL cut, raft snapshot and purge", _rotate_log)
SNAPSHOT_TRANSFER = Work(
    "a snapshot transfer", Rig.catch_up, _fall_behind, has_leader=True
)
FIRST_TRANSFER = replace(
    SNAPSHOT_TRANSFER, name="a new member's first snapshot transfer", is_joining=True
)


# ---- at startup


async def _lose_power(rig):
    await rig.write()
    rig.story.append("Lose power during a put, which tears its WAL record.")
    await rig.send(api.Put(b"acknowledged"))
    models = rig.models
    with KillPoints(rig.root).recording() as points:
        await rig.send(api.Put(b"torn", b"~" * 4 * SECTOR_BYTES))
    await rig.member.stop()
    for point in points:
        for name, new in point.files.contents.items():
            if new and (start := new.find(b"~" * SECTOR_BYTES)) >= 0:
                end = (start // SECTOR_BYTES + 1) * SECTOR_BYTES
                point.files.contents[name] = new[:end].ljust(len(new), b"\0")
                point.files.restore(rig.root)
                rig.models = models
                return
    raise Violation("An acknowledged put is in no file.")


async def _convert_to_bbolt(rig):
    rig.story.append("Stop the member, and convert its database to etcd's format.")
    content = _read_database(rig, _as_bbolt)
    await rig.member.stop()
    rig.member.backend.path.write_bytes(content)


async def _kill_before_install(rig):
    await _fall_behind(rig)
    name, models = str(rig.member.backend.path.relative_to(rig.root)), rig.models
    with KillPoints(rig.root).recording() as points:
        await rig.catch_up()
    rig.story.append("Kill both just before the snapshot replaces the database.")
    await rig.member.stop()
    await rig.leader.stop()
    inode = points[0].files.inodes[name]
    [p for p in points if p.files.inodes.get(name) == inode][-1].files.restore(rig.root)
    rig.models = models


async def _add_members(rig):
    rig.story.append("Add two learners.")
    for _ in range(2):
        await rig.add_learner()
    await rig.stop()


async def _force_new_cluster(rig):
    await rig.start(force_new_cluster=True)
    rig.story[-1] = "Start the member with --force-new-cluster."
    if (count := len(rig.member.engine.membership.members)) != 1:
        raise Violation(f"The new cluster has {count} members instead of 1.")


def _startup(name, prepare, run=Rig.start, **options):
    return Work(name, run, prepare, is_startup=True, **options)


STARTUPS = {
    "first": _startup("the first startup", Rig.stop, is_first=True),
    "repair": _startup("a WAL repair and replay", _lose_power),
    "takeover": _startup("a takeover of etcd's database", _convert_to_bbolt),
    "install": _startup(
        "a snapshot install at startup", _kill_before_install, has_leader=True
    ),
    "new_cluster": _startup("a forced new cluster", _add_members, _force_new_cluster),
}
