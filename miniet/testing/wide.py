"""Histories with more keys than a server compacts, reads or restores in one batch."""

from random import Random

from miniet.testing.api import (
    Compact,
    DeleteRange,
    HashKV,
    History,
    MeasureSpace,
    Put,
    Range,
    Restart,
    Txn,
    Watch,
)
from miniet.testing.generator import SPACE_BYTES, puts_of

_TXN_PUTS = 128
"""etcd's default `--max-txn-ops`."""
_TXNS = 20
"""Enough txns for 2,560 keys, which is more than one compaction batch.

etcd deletes 1,000 records per batch, and miniet compacts 2,048 index keys per step.
"""
_DELETED = 8
"""How many keys to delete.

A faulty server may lose the last record of a compaction batch, which shows only if that
record's key is live. Deleting few keys makes most batches end on a live key.
"""
_ALL = b"k", b"l"
_LARGE = Put(b"1", b"1".zfill(SPACE_BYTES))


def wide_history(random: Random) -> History:
    """Return a history of 2,560 keys with two compactions.

    After the first compaction, the history reads all keys before and after a restart.
    It then deletes the keys, compacts again, and checks the size of the defragmented
    database. Each write is one revision, and no txn writes a key twice.
    """
    keys = [b"k%04d" % number for number in range(_TXNS * _TXN_PUTS)]
    groups = [keys[first::_TXNS] for first in range(_TXNS)]
    history: History = []

    def write(group: list[bytes]) -> None:
        value = b"v%d" % len(history)
        history.append(Txn(success=tuple(Put(key, value) for key in group)))

    changed = random.sample(groups, 3)
    for group in (*groups, *changed):
        write(group)
    first = random.randrange(len(keys) - _DELETED)
    history.append(DeleteRange(keys[first], keys[first + _DELETED]))
    write(changed[0])
    revision = len(history) + 1
    write(changed[1])
    history += [Compact(revision, physical=True), Range(*_ALL, revision=revision)]
    history += [HashKV(), Restart(kill=random.choice([False, True]))]
    write(changed[2])
    history += [Range(*_ALL), HashKV(), Watch(*_ALL, revision, prev_kv=True)]
    # A compaction deletes the oldest records first. Overwrite a large value last, so
    # that the database stays too large if the server skips its final, partial batch.
    history += [DeleteRange(*_ALL), _LARGE, _LARGE, _LARGE]
    last = sum(isinstance(each, Txn | DeleteRange | Put) for each in history) + 1
    return [*history, Compact(last, physical=True), MeasureSpace()]


def is_wide(history: History) -> bool:
    """Return whether a history has too many keys for a tiny compaction batch limit.

    This is true of a `wide_history`, even one that has been partly shrunk.
    """
    return len({put.key for put in puts_of(history)}) >= _TXN_PUTS
