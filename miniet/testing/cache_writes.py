"""`Writes`: sends a history's writes for `check_cache`, and supplies those it lacks."""

from collections import Counter, deque
from collections.abc import Collection
from typing import TYPE_CHECKING, cast

from miniet.embedded.faults.methods import Interval
from miniet.testing.api import (
    CompareTarget,
    DeleteRange,
    Grant,
    History,
    Put,
    Range,
    RangeAnswer,
    Reason,
    Request,
    Revoke,
    Txn,
    TxnAnswer,
)
from miniet.testing.embedded_host import EmbeddedHost
from miniet.testing.generator import puts_of
from miniet.testing.model import in_range
from miniet.testing.remote import Remote
from miniet.testing.responses import describe
from miniet.testing.targets import UNUSED_KEY

if TYPE_CHECKING:
    from miniet.embedded.server import Server

_WRITES = Put, DeleteRange, Txn, Grant, Revoke


class Writes:
    """The writes of one `check_cache`.

    unsent: the history's remaining writes.
    known: the key-value pairs that the cache must accept, in order. They were stored at
        the start, the history has put them, or the cache has already followed them.
    has_deleted: whether the history has deleted a key.
    scratch: keys that only the check has put, and that the cache need not contain.
    watched: the ranges that clients have watched through the second endpoint.
    """

    def __init__(self, history: History, server: "Server", steps: list[str]) -> None:
        self._server, self._steps = server, steps
        self._remote = Remote(EmbeddedHost(server))
        self.unsent = deque(each for each in history if isinstance(each, _WRITES))
        self.known = dict.fromkeys(Put(*pair) for pair in self.data().items())
        self._values = [put.value for put in puts_of(history) if not put.ignore_value]
        self.has_deleted = False
        self.scratch: set[bytes] = set()
        self.watched: list[Interval] = []

    def data(self) -> dict[bytes, bytes]:
        """Return the server's keys and values."""
        return self._server.dump(b"")

    def revision(self) -> int:
        """Return the server's revision."""
        return self._server.statistics().store.current_revision

    def stored_in(self, interval: Interval) -> list[Put]:
        """Return the puts that give a range's keys their current values and leases."""
        # Send the Range inside a txn, so that it does not count as a Range call. The
        # user's test may be counting the Range calls of its cache.
        txn = cast(TxnAnswer, self._remote.send(Txn((), (Range(*interval),))))
        pairs = cast(RangeAnswer, txn.answers[0]).pairs
        return [Put(kv.key, kv.value or b"", kv.lease) for kv in pairs]

    def samples(self, interval: Interval) -> list[Put]:
        """Return two puts of one key in a range, then a put of another key if one fits.

        The first two have different values. Keys and values come from `known` or the
        history if possible; otherwise, they end in `1` or `2`.
        """
        inside = Counter(p.key for p in self.known if in_range(p.key, *interval))
        keys = [key for key, _ in inside.most_common(2)]
        stem = keys[0] if keys else interval[0].lstrip(b"\0")
        keys = [*dict.fromkeys([*keys, stem + b"1", stem + b"2", interval[0]])]
        keys = [key for key in keys if in_range(key, *interval)]
        puts: list[Put] = []
        for key, count in zip(keys, (2, 1), strict=False):
            nearest = sorted(
                self.known, key=lambda p: (p.key != key, p.key not in inside)
            )
            values = dict.fromkeys(
                [*(p.value for p in nearest), *self._values, b"1", b"2"]
            )
            puts += [Put(key, value) for value in [*values][:count]]
        return puts

    def send(self, count: int) -> None:
        """Send up to `count` of the history's writes, and record their changes."""
        for _ in range(min(count, len(self.unsent))):
            write, before = self.unsent.popleft(), self.data()
            self._remote.send(write)  # a history may have writes that fail
            self._note(write)
            after = self.data()
            self.has_deleted |= bool(before.keys() - after.keys())
            changed = sorted(after.items() - before.items())
            self.known |= dict.fromkeys(Put(*pair) for pair in changed)

    def add(self, *writes: Put | DeleteRange) -> None:
        """Send writes that are not in the history; raise `ValueError` if one fails."""
        for write in writes:
            outcome = self._remote.send(write)
            if isinstance(outcome, Reason | str):
                raise ValueError(
                    f"{write!r:.200}, which the check added, failed "
                    f"({describe(outcome)[0]}); during check_cache, nothing else may "
                    "revoke the history's leases, delete its keys or make writes fail"
                )
            self._note(write, "; added to the history")

    def restore(self, puts: Collection[Put]) -> None:
        """Put back what `stored_in` has returned."""
        for lease in dict.fromkeys(put.lease for put in puts):
            pairs = {put.key: put.value for put in puts if put.lease == lease}
            self._server.load(pairs, lease=lease)
        self._steps.append(
            f"the range's keys are restored  # revision {self.revision()}"
        )

    @property
    def has_pending_comparison(self) -> bool:
        """Whether an added write could change the outcome of an unsent txn."""
        return any(map(_compares_revisions, self.unsent))

    def advance_to(self, revision: int, avoided: Collection[bytes] = ()) -> int:
        """Write until the server has reached `revision`; return its revision then.

        Usually this puts `UNUSED_KEY`, as another application would. If a client
        watches that key, `rewrite` a `known` key instead. Keys in `avoided` are the
        last choice.
        """
        is_watched = any(in_range(UNUSED_KEY, *each) for each in self.watched)
        while (newest := self.revision()) < revision:
            if self.has_pending_comparison or (
                is_watched and not self.known and self.unsent
            ):
                self.send(1)
            elif not (is_watched and self.known):
                self.scratch.add(UNUSED_KEY)
                self.add(Put(UNUSED_KEY))
            else:
                stored = self.data()
                put = min(
                    self.known, key=lambda p: (p.key in avoided, p.key not in stored)
                )
                self.rewrite(put)
        return newest

    def rewrite(self, put: Put) -> None:
        """Write `put.key` so that its watchers get an event, but no data changes.

        Put the key's current value again; if it is not stored, put and delete it.
        """
        if (value := self.data().get(put.key)) is not None:
            self.add(Put(put.key, value, ignore_lease=True))
        else:
            self.add(put, DeleteRange(put.key))

    def _note(self, write: Request, note: str = "") -> None:
        self._steps.append(f"{write!r:.200}  # revision {self.revision()}{note}")


def _compares_revisions(request: Request) -> bool:
    """Return whether a txn compares a version or a revision, other than with 0."""
    if not isinstance(request, Txn):
        return False
    targets = CompareTarget.VERSION, CompareTarget.CREATE, CompareTarget.MOD
    if any(each.target in targets and each.operand for each in request.compare):
        return True
    return any(map(_compares_revisions, (*request.success, *request.failure)))
