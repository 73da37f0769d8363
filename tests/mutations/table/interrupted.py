"""Bugs that appear only if work is interrupted, in any package."""

from tests.mutations.mutation import Mutation

_TESTS = "tests/property/interrupted/test_interrupted.py::test_"
_TRANSFER = _TESTS + "interrupted_snapshot_transfer_can_be_repeated"
_STARTUP = _TESTS + "killed_startup_can_be_repeated"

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
)
