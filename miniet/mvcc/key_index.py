"""`KeyIndex`: the history of one key, as generations of revisions. It holds no values.

A *revision* is (main, sub): the number of a write transaction, and of a change within
it. A *generation* is one life of the key. A deletion adds a last revision to it, the
*tombstone* (t), which *closes* the generation and starts an empty one.

After a put at 3, a put at 5, a deletion at 8, and puts at 10 and 12:

    generations   [3 5 8t] [10 12]

    get(4)        finds 3       a read sees the last put at or before its revision
    get(8)        finds none    the key is deleted from 8 until 10

Compaction drops what no read at its revision or later can see:

    compact(5)    [5 8t] [10 12]    a read at 5 needs the put at 5, but not that at 3
    compact(8)    [10 12]           no read at 8 or later sees the first generation
    compact(12)   [12]

There is one exception since etcd 3.4.34 and 3.5.16 (`keeps_deletes`). A tombstone at
exactly the compaction revision stays, so that a watch from there sees the deletion:

    compact(8)    [8t] [10 12]      the next compaction drops the tombstone

Source: etcd v3.4.9 mvcc/key_index.go. Left out: `since`, which the server never calls.
"""

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from miniet.common.keys import key_text
from miniet.errors import InvariantError
from miniet.mvcc import packed
from miniet.mvcc.packed import Revisions
from miniet.mvcc.revision import revision_key, tombstone_key

type Found = tuple[int, int, int, int]
"""What a read finds: (main revision, sub revision, create revision, version)."""

# Positions of the fields in a `Found` tuple. `Found` is not a named tuple, because that
# would hide its allocation from tracemalloc's traces.
MOD_REVISION: Final = 0
CREATE_REVISION: Final = 2
VERSION: Final = 3


class KeyIndex:
    """All revisions of one key that are not compacted.

    It reads like a list of (main, sub), oldest first; `in` also takes a main revision.

    key: the index's own copy of the key; events share it.
    closed: the generations that end in a tombstone, oldest first; None if there is
        none.
    created_main, version, revisions: the fields of the newest `Generation`, stored
        inline to save 56 bytes per key. It is empty while the key is deleted.

    Invariant: revisions ascend within and across generations.
    """

    __slots__ = ("closed", "created_main", "key", "revisions", "version")

    def __init__(
        self, key: bytes, main: int, sub: int, created_main: int, version: int
    ) -> None:
        """Create the history of a key from one put.

        The put either creates the key, or is the oldest put that startup finds in the
        backend.
        """
        self.key = key
        self.closed: list[Generation] | None = None
        self.created_main = created_main
        self.version = version
        self.revisions: Revisions = revision_key(main, sub)

    def put(self, main: int, sub: int) -> None:
        """Append a revision to the newest generation. Memory: 17 bytes.

        Raises:
            InvariantError: the revision is not above the key's latest one.
        """
        if not self.revisions:  # the key was deleted, and is created again
            if self.closed:
                packed.require_newer(self.closed[-1].revisions, main, sub)
            self.created_main = main
        self.revisions = packed.append(self.revisions, main, sub)
        self.version += 1

    def tombstone(self, main: int, sub: int) -> bytes:
        """Append a deletion and close the generation; return its `revision_key`.

        Raises:
            InvariantError: as for `put`, or the key is deleted already.
        """
        if not self.revisions:
            raise InvariantError(
                f"cannot delete a deleted key at revision {main}.{sub}"
            )
        self.put(main, sub)
        self.close()
        return revision_key(main, sub)

    def close(self) -> None:
        """Move the newest generation, which ends in a tombstone, to `closed`.

        Reads at older revisions still need it; etcd keeps it in `keyIndex.generations`.
        """
        if self.closed:
            self.closed.append(self._newest())
        else:
            self.closed = [self._newest()]  # history, until compacted past its delete
        self.created_main, self.version, self.revisions = 0, 0, packed.EMPTY

    def get(self, at: int) -> Found | None:
        """Find the put that a read at main revision `at` sees; None if there is none.

        Cost: O(1) for the current value, else O(log generations + log revisions).
        """
        if self.revisions:
            main, sub = packed.read(self.revisions, packed.LAST)
            if main <= at:  # the current value
                return main, sub, self.created_main, self.version
            if self.created_main <= at:
                return self._newest().get(at)
        if not self.closed:
            return None
        # Only the last generation that was created at or before `at` can be live at
        # `at`.
        count = bisect_right(self.closed, at, key=lambda each: each.created_main)
        if not count:
            return None
        generation = self.closed[count - 1]
        return generation.get(at) if at < generation.deleted_main else None

    def compact(
        self, at: int, keep: set[bytes], keeps_deletes: bool = False
    ) -> tuple[int, int]:
        """Drop the revisions that no read at main revision `at` or later can see.

        Args:
            keep: the set of backend keys that the compaction must not delete. This call
                adds at most one, for a revision at or before `at`.
            keeps_deletes: a tombstone at exactly `at` stays.
        Returns:
            How many generations and how many revisions were dropped.
        Memory: freed immediately; etcd's slice of revisions keeps its capacity.
        """
        generations, revisions = self.generation_count, self.revision_count
        tombstone = self._tombstone_at(at) if keeps_deletes else None

        # 1. Drop the generations that were deleted at or before `at`.
        closed = [each for each in self.closed or () if each.deleted_main > at]

        # 2. In the oldest generation left, drop the puts overwritten at or before `at`.
        if closed:
            closed[0].revisions = _without_overwritten(closed[0].revisions, at)
        else:
            self.revisions = _without_overwritten(self.revisions, at)

        # 3. With `keeps_deletes`, put the tombstone back, as a generation of its own.
        if tombstone:
            kept = Generation(at, 1, revision_key(*tombstone))  # until next compaction
            closed.insert(0, kept)
            keep.add(tombstone_key(*tombstone))

        self.closed = closed or None
        self.keep(at, keep)
        return generations - self.generation_count, revisions - self.revision_count

    def keep(self, at: int, keep: set[bytes]) -> None:
        """Add to `keep` the backend key of the put visible at revision `at`."""
        if found := self.get(at):
            main, sub, _, _ = found
            keep.add(revision_key(main, sub))

    def _tombstone_at(self, at: int) -> tuple[int, int] | None:
        """Return the tombstone if main revision `at` deleted the key, else None.

        Also return None if the same transaction put the key again. (etcd 3.6 loses such
        a put when it compacts at that revision.)
        """
        for generation in reversed(self.closed or ()):
            if generation.deleted_main == at and not self.get(at):
                return packed.read(generation.revisions, packed.LAST)
        return None

    def generations(self) -> list[Generation]:
        """Return copies of all generations, oldest first."""
        return [
            Generation(each.created_main, each.version, bytes(each.revisions))
            for each in (*(self.closed or ()), self._newest())
        ]

    def _newest(self) -> Generation:
        return Generation(self.created_main, self.version, self.revisions)

    @property
    def modified(self) -> tuple[int, int] | None:
        """The last revision as (main, sub), which may be a tombstone; None if empty.

        etcd stores this field for each key. Here it is computed, and takes no memory.
        """
        if self.revisions:
            return packed.read(self.revisions, packed.LAST)
        if self.closed:
            return packed.read(self.closed[-1].revisions, packed.LAST)
        return None

    @property
    def is_empty(self) -> bool:
        """Whether compaction has left no revision; the index then removes the key."""
        return not self.revisions and not self.closed

    @property
    def has_history(self) -> bool:
        """Whether there is a tombstone or an overwritten put."""
        return bool(self.closed) or packed.count(self.revisions) > 1

    @property
    def generation_count(self) -> int:
        """Number of generations; the empty one after a deletion counts."""
        return 1 + len(self.closed or ())

    @property
    def revision_count(self) -> int:
        """Number of revisions in all generations, with tombstones."""
        count = packed.count(self.revisions)
        for generation in self.closed or ():
            count += packed.count(generation.revisions)
        return count

    def __len__(self) -> int:
        return self.revision_count

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return iter([pair for each in self.generations() for pair in each])

    def __reversed__(self) -> Iterator[tuple[int, int]]:
        return reversed(list(self))

    def __contains__(self, revision: int | tuple[int, int]) -> bool:
        return any(revision in each for each in self.generations())

    def __getitem__(self, position: int | slice) -> Any:
        """Cost: O(generations), however many revisions they have."""
        generations = *(self.closed or ()), self._newest()
        return packed.select([each.revisions for each in generations], position)

    def __repr__(self) -> str:
        closed = self.closed or []
        shown = [_brief(each.revisions, "(tombstone)") for each in closed[-2:]]
        if len(closed) > 2:
            shown.insert(0, f"+{len(closed) - 2:,} older")
        shown.append(_brief(self.revisions))
        return f"<KeyIndex {key_text(self.key, 48)} {' '.join(shown)}>"


@dataclass(slots=True)
class Generation:
    """One life of a key, from its first put to its tombstone, if it has one.

    It reads like a list of revisions, as a `KeyIndex` does.

    created_main: main revision of the first put, even if compaction has dropped it.
    version: number of changes, including the tombstone and those dropped.
    revisions: the changes that are not compacted; a list, packed into bytes.
    """

    created_main: int
    version: int
    revisions: Revisions

    # Written out because mypyc does not compile a generated `__init__`.
    def __init__(self, created_main: int, version: int, revisions: Revisions) -> None:
        self.created_main = created_main
        self.version = version
        self.revisions = revisions

    def get(self, at: int) -> Found | None:
        """Find the last revision at or before main revision `at`."""
        count = packed.count_up_to(self.revisions, at)
        if not count:
            return None
        main, sub = packed.item(self.revisions, count - 1)
        return main, sub, self.created_main, self.dropped_count + count

    @property
    def deleted_main(self) -> int:
        """Main revision of the tombstone; only for a closed generation."""
        main: int
        main, _ = packed.read(self.revisions, packed.LAST)
        return main

    @property
    def dropped_count(self) -> int:
        """Number of changes that compaction has dropped."""
        return self.version - packed.count(self.revisions)

    def pairs(self) -> list[tuple[int, int]]:
        """Return the revisions as (main, sub), ascending."""
        return packed.unpack(self.revisions)

    def __len__(self) -> int:
        return packed.count(self.revisions)

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return iter(self.pairs())

    def __contains__(self, revision: int | tuple[int, int]) -> bool:
        return any(revision in (pair, pair[0]) for pair in self.pairs())

    def __getitem__(self, position: int | slice) -> Any:
        return packed.select([self.revisions], position)

    def __repr__(self) -> str:
        return (
            f"<Generation {_brief(self.revisions)}"
            f" created={self.created_main} version={self.version}>"
        )


def _without_overwritten(revisions: Revisions, at: int) -> Revisions:
    """Drop the revisions up to `at`, except the last, which a read at `at` needs."""
    count = packed.count_up_to(revisions, at)
    return packed.drop_first(revisions, count - 1) if count else revisions


def _brief(revisions: Revisions, mark: str = "") -> str:
    """Return the newest revisions as `[+97 older 99 100 100.1]`, for a repr."""
    older = max(packed.count(revisions) - 4, 0)
    newest = packed.unpack(packed.drop_first(revisions, older))
    shown = [f"{main}.{sub}" if sub else str(main) for main, sub in newest]
    if older:
        shown.insert(0, f"+{older:,} older")
    return f"[{' '.join(shown)}{mark}]"
