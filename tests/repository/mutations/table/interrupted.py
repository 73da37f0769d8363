"""Bugs that appear only if work is interrupted, in any package."""

from tests.repository.mutations.mutation import Mutation

_TESTS = "tests/property/interrupted/test_interrupted.py::test_"
_TRANSFER = _TESTS + "interrupted_snapshot_transfer_can_be_repeated"
_STARTUP = _TESTS + "killed_startup_can_be_repeated"
_CANCELED = _TESTS + "canceled_call_can_be_repeated_later"
_LEADER = "tests/property/interrupted/test_leader.py"

MUTATIONS = (
    Mutation(
        name="wal/unfinished-snapshot-stays",
        breaks="the file of a raft snapshot that a kill interrupted is never removed",
        file="miniet/wal/snap.py",
        old='self._directory.glob("*.snap.tmp")',
        new="()",
        tests=(f"{_TRANSFER}[kills]",),
    ),
    Mutation(
        name="server/install-not-resumed",
        breaks="a restart discards the database of a snapshot that the WAL records",
        file="miniet/server/member/received.py",
        old="if received.exists():",
        new="if False:",
        tests=(f"{_TRANSFER}[kills]",),
    ),
    Mutation(
        name="backend/failed-install-keeps-the-lock",
        breaks="after a failed install, the same process cannot open the database",
        file="miniet/backend/backend.py",
        old="close_locked(fd)  #",
        new="pass  #",
        tests=(f"{_TRANSFER}[disk_errors]",),
    ),
    Mutation(
        name="backend/takeover-keeps-the-original-twice",
        breaks="each killed takeover leaves another name for etcd's database",
        file="miniet/backend/bolt_import.py",
        old="if not kept.samefile(path):",
        new="if True:",
        tests=(f"{_STARTUP}[takeover]",),
    ),
    Mutation(
        name="server/first-received-database-stays",
        breaks="a member that is killed during its first transfer keeps the file",
        file="miniet/server/member/bootstrap.py",
        old="finish_install(root /",
        new="if storage.snapshot().index: finish_install(root /",
        tests=(_TESTS + "killed_first_snapshot_transfer_can_be_repeated",),
    ),
    Mutation(
        name="server/silent-receiver-not-reported",
        breaks="raft waits forever for a snapshot transfer that was abandoned",
        file="miniet/server/peers/snapshots.py",
        old='raise TimeoutError("the member has stopped")',
        new="task.cancel()",
        tests=("tests/property/interrupted/test_sender.py",),
    ),
    Mutation(
        name="engine/failed-revoke-stays-in-flight",
        breaks="after 16 failed revokes, no lease expires",
        file="miniet/engine/lease_expiry.py",
        old="self._in_flight -= 1",
        new="self._in_flight -= not isinstance(outcome, RequestError)",
        tests=(_LEADER,),
    ),
    Mutation(
        name="engine/failed-auto-compaction-not-retried",
        breaks="an automatic compaction whose proposal failed counts as done",
        file="miniet/engine/compactions.py",
        old="CompactionResult | CompactedError",
        new="CompactionResult | RequestError",
        tests=(_LEADER,),
    ),
    Mutation(
        name="server/canceled-defragmentation-is-reused",
        breaks="the Defragment call after a canceled one does nothing",
        file="miniet/server/services/maintenance.py",
        old="await _detached(self._defragment_when_free())",
        new='if not vars(self).pop("begun", False):\n'
        "            self.begun = True\n"
        "            await _detached(self._defragment_when_free())\n"
        "            self.begun = False",
        tests=(f"{_CANCELED}[DEFRAGMENTATION]",),
    ),
)
