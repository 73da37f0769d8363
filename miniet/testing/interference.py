"""Detects changes to a server that did not come from the history under test.

The model knows only the history. So a correct server's response differs from the
model's if a lease expires, if the test injects an error, or if the user's `after` or
another client changes the server. `Interference` raises `ValueError` for these causes.

A lease that the history does not depend on may be granted and revoked freely. A lease
that disappears without one of these causes is still the server's fault.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Never

from miniet.clock import monotonic
from miniet.testing import wire
from miniet.testing.api import (
    Compact,
    Grant,
    HashKV,
    History,
    MeasureSpace,
    Put,
    Range,
    RangeAnswer,
    Reason,
    Request,
    Restart,
    Revoke,
    Txn,
)
from miniet.testing.generator import operations_of
from miniet.testing.model import Model
from miniet.testing.properties import UndecidedError, Violation
from miniet.testing.responses import describe
from miniet.testing.subjects import Subject
from miniet.testing.targets import UNUSED_KEY

_TTL_S_MIN = 1
"""A server rounds a shorter lease TTL up to at least this many seconds."""
_OVERCOMPACTED = "has compacted more than the history"


class InjectedError(UndecidedError, ValueError):
    """An error that the test has injected hit one of the check's own requests."""


def leases_used_by(requests: Iterable[Request]) -> set[int]:
    """Return the lease IDs in the requests' grants, revocations and puts."""
    used = set()
    for operation in (each for request in requests for each in operations_of(request)):
        if isinstance(operation, Grant | Revoke):
            used.add(operation.lease_id)
        elif isinstance(operation, Put):
            used.add(operation.lease)
    return used - {0}


class Interference:
    """Tracks one history as it runs. Call `completed` after each of its requests.

    model: the model with all completed requests applied.
    """

    def __init__(self, history: History, subject: Subject) -> None:
        self.model = subject.model
        self._history, self._subject, self._target = history, subject, subject.target
        self._list_leases, self._now_s = subject.list_leases, subject.now_s
        self._used = leases_used_by(history)
        self._completed_count = 0
        self._mark_time()
        self._earliest_expiry_s: dict[int, float] = {}
        # Leases that user code granted or revoked.
        self._changed_by_user: set[int] = set()
        self._reset_totals = subject.reset_totals()

    def require_unused_leases(self) -> None:
        """Raise `ValueError` if the server already has one of the history's leases."""
        if leftover := self._present_leases():
            raise ValueError(
                f"check_history needs an empty server, but it has lease "
                f"{min(leftover)}, which the history uses; {self._subject.reset_advice}"
            )

    def completed(self) -> None:
        """Record that the history's next request received the correct response."""
        request = self._history[self._completed_count]
        model = self.model
        has_data = model.revision > 1 or model.leases or model.compactions
        if isinstance(request, Restart) or not has_data:
            # Ignore a reset that lost nothing, or that the server did as its restart.
            self._reset_totals = self._subject.reset_totals()
        if model.apply(request) is None and isinstance(request, Grant):
            ttl_s = max(request.ttl_s, _TTL_S_MIN)
            self._earliest_expiry_s[request.lease_id] = self._sent_s + ttl_s
        self._completed_count += 1
        self._mark_time()

    def _mark_time(self) -> None:
        """Record that the next request is sent no earlier than now, on both clocks."""
        self._sent_s, self._sent_monotonic_s = self._now_s(), monotonic()

    @contextmanager
    def user_code(self, *, is_read_only: bool = False) -> Iterator[None]:
        """Check that a test's callback does not disturb the history being played.

        Use this around the function that a test passes to `check_history` as `after`,
        and around entering and leaving the context manager that it passes as `outage`.
        Raise `ValueError` if the callback deletes the server's data, by resetting the
        server or by stopping a server that has no `data_dir`. Record which of the
        history's leases the callback grants or revokes; `check_leases` reports them.
        After the history's last request, nothing is checked.

        Args:
            is_read_only: raise if the code changes the server's revision in any way,
                or compacts.
        """
        if self._completed_count == len(self._history):
            yield
            return
        model, is_wiped = self.model, self._subject.is_wiped
        before = self._revision(model) if is_read_only else model.revision
        had_data = is_read_only or not is_wiped()
        leases = self._present_leases()
        yield
        self._changed_by_user ^= leases ^ self._present_leases()
        may_differ = is_read_only or (had_data and is_wiped())
        after = self._revision(model) if may_differ else before
        self._mark_time()
        if after != before and None not in (before, after):
            self._check_leases(used=set())
            self.check_writers(self.model)
            raise ValueError(
                "the server has been reset, or stopped without a data_dir; `after` and "
                "`outage` must keep its data, as restart() does"
            )

    # ---- causes of a wrong response to the next request

    def injection(self, request: Request) -> str:
        """Return a text if the test has injected an error into a request just sent."""
        failed = self._subject.failed_since(self._sent_monotonic_s) & _methods(request)
        return f"the test has injected an error into {min(failed)}" if failed else ""

    def check_injection(self, request: Request) -> None:
        """Raise `InjectedError` if an injected error hit a request just sent."""
        if injection := self.injection(request):
            advice = "faults must not hit the check's own requests"
            raise InjectedError(request, f"{injection}; {advice}")

    def check_leases(self) -> None:
        """Raise `ValueError` if a lease explains the unexpected response.

        That is the case if a lease that the request depends on has expired, or if user
        code has granted or revoked it, or reset the server.
        """
        self._check_leases(leases_used_by([self._history[self._completed_count]]))

    def check_first_compaction(self, found: Violation) -> None:
        """Raise `ValueError` if something else has compacted at revision 0 or 1.

        Such a compaction may come from an earlier history, or from the `after` callback
        of `check_history`. It needs its own check, because it makes no ordinary read
        fail.
        """
        request, compacted = found.history[-1], self.model.compact_revision
        is_rejected = found.actual == describe(Reason.COMPACTED)
        if compacted < 0 and (is_rejected or not isinstance(request, Compact)):
            # Detect any compaction by reading at revision -1. The read must be inside a
            # txn; outside one, a negative revision means the current revision.
            read = Range(UNUSED_KEY, revision=-1)
            if self._target.send(Txn(success=(read,))) is Reason.COMPACTED:
                _reject_writer(_OVERCOMPACTED)
        elif compacted == 0 and isinstance(request, Compact | HashKV):
            # The history has compacted at revision 0, and no read can show whether the
            # server has since compacted at 1. So look for signs of that in the wrong
            # response to the Compact or HashKV.
            is_in_hash = found.actual[0].endswith("compact revision 1")
            if is_in_hash or (is_rejected and request.revision == 1):
                _reject_writer(_OVERCOMPACTED)

    def check_writers(self, model: Model) -> None:
        """Raise `ValueError` if the server has writes or compactions beyond `model`."""
        revision = self._revision(model)
        if revision is Reason.COMPACTED:
            _reject_writer(_OVERCOMPACTED)
        if isinstance(revision, int) and revision > model.revision:
            _reject_writer(
                f"is at revision {revision}, but the history at {model.revision}"
            )

    def _check_leases(self, used: set[int]) -> None:
        if self._subject.reset_totals() != self._reset_totals:
            _reject_writer("has been reset")
        # When a lease ends, the server deletes its keys and increments the revision.
        # That changes the response even to a request that does not use the lease.
        with_keys = {pair.lease for pair in self.model.pairs(self.model.revision)}
        ended = (with_keys & self.model.leases.keys()) - self._present_leases()
        when = f"before history[{self._completed_count}]"
        for lease in sorted(used | ended):
            is_granted = lease in self.model.leases
            if is_granted and self._earliest_expiry_s[lease] <= self._now_s():
                raise ValueError(
                    f"lease {lease} has expired {when}, but the model has no clock; "
                    "give its Grant a larger ttl_s"
                )
            if lease in self._changed_by_user:
                raise ValueError(
                    f"lease {lease} was {'revoked' if is_granted else 'granted'} "
                    f"{when}; neither `after` nor `outage` may grant or revoke a lease "
                    "whose ID the history uses"
                )

    # ---- the server's state

    def _present_leases(self) -> set[int]:
        return self._used and self._used & self._list_leases()

    def _revision(self, model: Model) -> int | Reason | None:
        """Return the server's current revision, by reading at the compact revision.

        The compact revision is that of `model`. If the server rejects it as compacted
        or in the future, return that `Reason`. Return None for any other error.
        """
        oldest = max(model.compact_revision, 1)
        # The test's faults and recordings would apply to the read, so skip it if the
        # server reports that nothing has changed.
        if self._subject.is_at(model.revision, oldest):
            return model.revision
        read = Range(UNUSED_KEY, revision=oldest, count_only=True)
        found = self._target.send(read)
        if isinstance(found, Reason):
            self.check_injection(read)
            return found
        return found.revision if isinstance(found, RangeAnswer) else None


def _methods(request: Request) -> set[str]:
    """Return the names of the gRPC methods that a request may call."""
    if isinstance(request, MeasureSpace):
        return {"Authenticate", "Defragment", "Status"}
    path = wire.METHODS[type(request)][0] if type(request) in wire.METHODS else "/Watch"
    return {"Authenticate", path.partition("/")[2]}


def _reject_writer(problem: str) -> Never:
    raise ValueError(
        f"the server {problem}; during check_history, neither `after` nor another "
        "client may write or compact, and automatic compaction must not run"
    )
