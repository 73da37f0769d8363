"""`KeyIndex`: the history of one key, as generations with their revisions.

Example: put at 3.0, put 5.0, deleted 8.0, put 10.0, put 12.1, deleted 15.0:

    generation 0   3.0   5.0   8.0t     created 3
    generation 1   10.0  12.1  15.0t    created 10
    generation 2   (none yet)

    get(at)   2: none   3, 4: 3.0   5..7: 5.0   8, 9: none   10, 11: 10.0   15: none

    compact(5)    5.0 8.0t | 10.0 12.1 15.0t |      keeps 5.0
    compact(8)    10.0 12.1 15.0t |                 keeps nothing
    compact(12)   12.1 15.0t |                      keeps 12.1
    compact(15)   empty: the key is removed from the tree

In releases with the rule `keeps_deletes_at_compaction`, a deletion at the compaction
revision itself stays until the next compaction, for watchers that start there:

    compact(8)    8.0t | 10.0 12.1 15.0t |          keeps 8.0t
    compact(15)   15.0t |                           keeps 15.0t

The `KeyIndex` itself holds the newest generation. The revisions of a generation are one
byte string, and so is a single closed generation. The garbage collector therefore
visits one object per key, unless the key was deleted repeatedly. Each revision is
stored as its 17-byte backend key, so that a range can slice the key out.

Source: etcd v3.4.9 mvcc/key_index.go. Left out: `since`, which the server never calls.
"""

import struct
from bisect import bisect_left
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeAlias

from miniet.errors import InvariantError
from miniet.keys import key_text
from miniet.mvcc.revision import TOMBSTONE_MARK, revision_key

_FORMAT: Final = struct.Struct(">QxQ")  # of `revision_key`
REVISION_BYTES: Final = _FORMAT.size
NEWEST: Final = -REVISION_BYTES
"""Position of the newest revision in `Revisions`, counted from the end."""

_unpack_from = _FORMAT.unpack_from

_CLOSED: Final = struct.Struct(">QQ")
"""Creation revision and version; in a packed generation, its revisions follow."""

COPIED_BYTES_MAX: Final = 512
"""Up to this size (30 revisions), revisions are `bytes`, which each put copies: they
take 24 bytes less than a `bytearray` and reserve no space. Longer histories are a
`bytearray`, which grows in place and reserves an eighth, so that puts stay fast."""

Revisions: TypeAlias = bytes | bytearray
"""Revisions encoded by `revision_key`, ascending; they compare as their bytes do."""

Found: TypeAlias = tuple[int, int, int, int]
"""A key at some revision: main and sub of its last put, main of creation, version."""

Match: TypeAlias = tuple[Found, bytes]
"""The same with the key itself."""


def _not_above(revisions: Revisions, main: int, sub: int) -> InvariantError:
    newest_main, newest_sub = _unpack_from(revisions, NEWEST)
    return InvariantError(
        f"revision {main}.{sub} is not newer than the key's latest revision, "
        f"{newest_main}.{newest_sub}"
    )


def _count_up_to(revisions: Revisions, at: int) -> int:
    """Return how many revisions have main <= at; `revisions` must not be empty."""
    offsets = range(0, len(revisions), REVISION_BYTES)
    if _unpack_from(revisions, NEWEST)[0] <= at:
        return len(offsets)
    # (at + 1,) sorts after all revisions with main `at` and before those above it.
    return bisect_left(offsets, (at + 1,), key=partial(_unpack_from, revisions))


def _brief(revisions: Revisions, mark: str = "") -> str:
    """Return the newest revisions as `[+97 older 99 100 100.1]`, for a repr."""
    newest = _FORMAT.iter_unpack(revisions[4 * NEWEST :])
    shown = [f"{main}.{sub}" if sub else str(main) for main, sub in newest]
    older = len(revisions) // REVISION_BYTES - len(shown)
    if older:
        shown.insert(0, f"+{older:,} older")
    return f"[{' '.join(shown)}{mark}]"


@dataclass(slots=True)
class Generation:
    """One life of a key, from its first put to its deletion, if it is deleted.

    created_main: main revision of the first put.
    version: number of changes, with the first put and the deletion.
    revisions: revisions of the changes that are not compacted.
    """

    created_main: int
    version: int
    revisions: Revisions

    # Written out because mypyc does not compile a generated `__init__`.
    def __init__(self, created_main: int, version: int, revisions: Revisions) -> None:
        self.created_main = created_main
        self.version = version
        self.revisions = revisions

    def __repr__(self) -> str:
        return (
            f"<Generation {_brief(self.revisions)}"
            f" created={self.created_main} version={self.version}>"
        )

    @property
    def dropped_count(self) -> int:
        """Number of changes that compaction has dropped."""
        return self.version - len(self.revisions) // REVISION_BYTES

    def pairs(self) -> list[tuple[int, int]]:
        """Return the revisions as (main, sub), ascending."""
        return list(_FORMAT.iter_unpack(self.revisions))


class KeyIndex:
    """All revisions of one key that are not compacted.

    key: the index's own copy of the key; events share it.
    created_main, version, revisions: the newest generation, see `Generation`; 0, 0 and
        empty if the key is deleted.

    Invariant: revisions ascend within and across generations.
    """

    __slots__ = ("_closed", "created_main", "key", "revisions", "version")

    def __init__(
        self, key: bytes, main: int, sub: int, created_main: int, version: int
    ) -> None:
        """Create the history with its first put, or at start-up the oldest stored."""
        self.key = key
        self.created_main = created_main
        self.version = version
        self.revisions: Revisions = revision_key(main, sub)
        self._closed: list[Generation] | bytes | None = None

    def __repr__(self) -> str:
        *closed, newest = self.generations()
        shown = [_brief(each.revisions, "(tombstone)") for each in closed[-2:]]
        if len(closed) > 2:
            shown.insert(0, f"+{len(closed) - 2:,} older")
        shown.append(_brief(newest.revisions))
        return f"<KeyIndex {key_text(self.key, 48)} {' '.join(shown)}>"

    @property
    def closed(self) -> list[Generation] | None:
        """Generations that end in a deletion, oldest first; None if there are none."""
        closed = self._closed
        if not isinstance(closed, bytes):
            return closed
        created_main, version = _CLOSED.unpack_from(closed)
        return [Generation(created_main, version, closed[_CLOSED.size :])]

    @closed.setter
    def closed(self, generations: list[Generation] | None) -> None:
        if generations and len(generations) == 1:
            only = generations[0]
            self._closed = (
                _CLOSED.pack(only.created_main, only.version) + only.revisions
            )
        else:
            self._closed = generations or None

    def _last_deletion(self) -> Revisions:
        """Return the revision of the newest deletion; empty if there is none."""
        closed = self._closed or b""
        return (closed if isinstance(closed, bytes) else closed[-1].revisions)[NEWEST:]

    @property
    def is_empty(self) -> bool:
        """Whether no revision is left; the tree must then remove this entry."""
        return not self.revisions and not self._closed

    @property
    def generation_count(self) -> int:
        """Number of generations; the empty one after a deletion counts."""
        return 1 + len(self.closed or ())

    @property
    def revision_count(self) -> int:
        """Number of revisions in all generations, with deletions."""
        size = sum(len(each.revisions) for each in self.generations())
        return size // REVISION_BYTES

    def generations(self) -> list[Generation]:
        """Return all generations, oldest first; their revisions are not copied."""
        return [*(self.closed or ()), self._newest()]

    def _newest(self) -> Generation:
        return Generation(self.created_main, self.version, self.revisions)

    def put(self, main: int, sub: int) -> None:
        """Append a put.

        Raises:
            InvariantError: the revision is not above the newest one.
        Memory: 17 bytes. Cost: O(1), with a copy of up to `COPIED_BYTES_MAX` bytes.
        """
        packed = revision_key(main, sub)
        revisions = self.revisions
        if revisions[NEWEST:] >= packed:
            raise _not_above(revisions, main, sub)
        if 0 < len(revisions) < COPIED_BYTES_MAX:
            self.revisions = revisions + packed
        elif revisions:
            if isinstance(revisions, bytes):
                revisions = bytearray(revisions)
            revisions += packed
            self.revisions = revisions
        else:
            if self._last_deletion() >= packed:
                raise _not_above(self._last_deletion(), main, sub)
            self.created_main = main
            self.revisions = packed
        self.version += 1

    def tombstone(self, main: int, sub: int) -> bytes:
        """Append a deletion and close the generation; return its `revision_key`.

        Raises:
            InvariantError: the key is deleted already, or the revision is not above the
                newest one.
        """
        if not self.revisions:
            raise InvariantError(
                f"cannot delete a deleted key at revision {main}.{sub}"
            )
        packed = revision_key(main, sub)
        if self.revisions[NEWEST:] >= packed:
            raise _not_above(self.revisions, main, sub)
        self.revisions += packed
        self.version += 1
        self.close()
        return packed

    def close(self) -> None:
        """End the newest generation; its last revision is a deletion."""
        if self._closed is None:
            self._closed = (
                _CLOSED.pack(self.created_main, self.version) + self.revisions
            )
        else:
            closed = self._closed = self.closed or []
            closed.append(
                Generation(self.created_main, self.version, bytes(self.revisions))
            )
        self.created_main = self.version = 0
        self.revisions = b""

    def get(self, at: int) -> Found | None:
        """Find the newest put at or before main revision `at`.

        Returns:
            None if the key did not exist at `at`.
        Cost: O(1) for the newest put, else O(generations + log revisions).
        """
        if self.revisions:
            main, sub = _unpack_from(self.revisions, NEWEST)
            if main <= at:
                return main, sub, self.created_main, self.version
        elif self._closed and _unpack_from(self._last_deletion())[0] <= at:
            return None
        return self._get_older(at)

    def _get_older(self, at: int) -> Found | None:
        for generation in reversed(self.generations()):
            revisions = generation.revisions
            if not revisions or _unpack_from(revisions)[0] > at:
                continue
            is_closed = revisions is not self.revisions
            if is_closed and _unpack_from(revisions, NEWEST)[0] <= at:
                return None
            count = _count_up_to(revisions, at)
            main, sub = _unpack_from(revisions, (count - 1) * REVISION_BYTES)
            version = generation.dropped_count + count
            return main, sub, generation.created_main, version
        return None

    def keep(self, at: int, keep: set[bytes]) -> None:
        """Add the revision that a compaction at `at` would keep, if any, to `keep`."""
        found = self.get(at)
        if found is not None:
            keep.add(revision_key(found[0], found[1]))

    def compact(
        self, at: int, keep: set[bytes], keeps_deletes: bool = False
    ) -> tuple[int, int]:
        """Drop the revisions that reads at `at` or later cannot see.

        Creation revisions and versions do not change. The caller must remove the entry
        if it `is_empty` afterwards.

        Args:
            keep: gets the revision that must stay in the backend, if there is one.
            keeps_deletes: do not drop a deletion at `at` itself.
        Returns:
            (number of generations, number of revisions) dropped.
        Memory: freed immediately; in Go, the array keeps its size.
        """
        dropped_revisions = dropped_generations = 0
        closed = self.closed if self._closed else None
        if closed:
            while (
                closed and (ended := _unpack_from(closed[0].revisions, NEWEST)[0]) <= at
            ):
                if keeps_deletes and ended == at and not self._is_put_again(closed, at):
                    break
                dropped_revisions += len(closed.pop(0).revisions) // REVISION_BYTES
                dropped_generations += 1
        target: Generation | KeyIndex = closed[0] if closed else self
        revisions = target.revisions
        if revisions and _unpack_from(revisions)[0] <= at:
            count = _count_up_to(revisions, at) - 1
            if count:
                # Make new `bytes`: a shortened `bytearray` would keep its memory.
                revisions = bytes(revisions[count * REVISION_BYTES :])
                target.revisions = revisions
                dropped_revisions += count
            oldest = revisions[:REVISION_BYTES]
            if target is not self and len(revisions) == REVISION_BYTES:
                # Only the deletion is left; a restart finds no more than that either.
                target.created_main, target.version = _unpack_from(revisions)[0], 1
                keep.add(bytes(oldest) + TOMBSTONE_MARK)
            else:
                keep.add(bytes(oldest))
        if closed is not None:
            self.closed = closed
        return dropped_generations, dropped_revisions

    def _is_put_again(self, closed: list[Generation], at: int) -> bool:
        """Return whether the second oldest generation exists at main revision `at`.

        It does if a txn deletes the key and puts it again. (etcd 3.6 then loses the
        put when it compacts at this revision.)
        """
        following = closed[1] if len(closed) > 1 else self
        return bool(following.revisions) and _unpack_from(following.revisions)[0] <= at
