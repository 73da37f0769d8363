"""`Selector`: chooses calls by their gRPC method and by the keys that they name."""

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any, NamedTuple, Self

from miniet.common.keys import prefix_range, to_bytes
from miniet.embedded.proxy.gate import is_proxied

if TYPE_CHECKING:
    from miniet.server.rpc.calls import MethodCalls

# Maps method names that client libraries use to the gRPC method names.
_GRPC_NAMES = {"Get": "Range", "Delete": "DeleteRange", "Transaction": "Txn"}
_KEYED = (
    *("Put", "Range", "RangeStream", "DeleteRange", "Txn", "Watch"),
    *("Lock", "Unlock", "Campaign", "Proclaim", "Leader", "Observe", "Resign"),
    *("RoleGrantPermission", "RoleRevokePermission"),
)
_CONTESTS = ("v3lockpb", "v3electionpb")
UNREAD_STREAM = "Snapshot"
"""The streaming method whose handler never reads the request, so its recorded calls
have none."""
LASTING_STREAMS = ("Watch", "LeaseKeepAlive")
"""Long-lived streams, which receive requests long after they were opened."""
LISTED_CALLS_MAX = 20
"""The most calls that an error lists."""

Interval = tuple[bytes, bytes]
"""A key and a range end, as in etcd's requests."""


def name_of(path: str) -> str:
    """Return the method name in a gRPC path, such as `Put`. Names are unique."""
    if path == "/grpc.health.v1.Health/Watch":
        return "Health/Watch"
    return path.rpartition("/")[2]


def is_call(method: str, request: Any) -> bool:
    """Return whether a request counts as a call, even if its stream is already open.

    All do, except for watch requests that cancel a watcher or ask for progress.
    """
    return method != "Watch" or bool(request.HasField("create_request"))


def calls_of(calls: Mapping[str, "MethodCalls"], method: str) -> "MethodCalls":
    """Look up a method by its name; raise `ValueError` with similar names."""
    methods = {name_of(path): each for path, each in calls.items()}
    if not isinstance(method, str) or method not in methods:
        name = str(method).title()
        similar = get_close_matches(_GRPC_NAMES.get(name, name), methods)
        names = ", ".join(similar or sorted(methods))
        raise ValueError(f"unknown method {method!r}; try {names}")
    return methods[method]


class Watching(NamedTuple):
    """A watcher that still gets events; `stream` identifies its watch stream."""

    interval: Interval
    stream: int
    is_synced: bool


@dataclass(frozen=True, slots=True)
class Scope:
    """The watchers and calls that an outage of `miniet.testing` is meant for.

    lookup_port: they come through the `ClientGate` that has this lookup port.
    keys: their range covers one of these sorted keys; if there are none, any counts.
    interval: they have exactly this range; if None, any counts.
    starts: their start revision is 0 or in this range; if None, any counts.
    is_proxied: if False, they reach the server in any way other than through that gate.
    """

    lookup_port: int
    keys: tuple[bytes, ...] = ()
    interval: Interval | None = None
    starts: range | None = None
    is_proxied: bool = True

    def covers(self, key: bytes, range_end: bytes, start: int = 0) -> bool:
        """Return whether a request's key range and start revision match the scope.

        `start` is a Watch's start revision, and 0 for any other request.
        """
        if start and self.starts is not None and start not in self.starts:
            return False
        if self.interval is not None:
            return self.interval == (key or b"\0", range_end)
        first = bisect_left(self.keys, key)
        nearest = self.keys[first : first + 1]
        return not self.keys or any(
            _overlap((each, b""), (key, range_end)) for each in nearest
        )

    def includes(self, call: Any, keys: Interval, start: int) -> bool:
        """Return whether a call that reads or watches a range is in the scope."""
        return (
            self.covers(*keys, start)
            and is_proxied(call.peer, self.lookup_port) == self.is_proxied
        )


@dataclass(frozen=True, slots=True)
class Selector:
    """Selects calls for a fault or a recording; a field that is None matches all."""

    method: str | None
    keys: Interval | Scope | None

    @classmethod
    def of(cls, method: str | None, key: Any, prefix: bool) -> Self:
        """Build a selector; reject a key for a method whose requests have none."""
        if key is None or isinstance(key, Scope):
            if prefix:
                raise TypeError("prefix=True needs a key")
            return cls(method, key)
        if method is not None and method not in _KEYED:
            raise ValueError(
                f"a {method} request has no key; key= works with {', '.join(_KEYED)}"
            )
        key = to_bytes(key)
        return cls(method, prefix_range(key) if prefix else (key, b""))

    def selects(self, method: str, request: Any, call: Any = None) -> bool:
        """Return whether a call with this request is selected."""
        return self.selects_call(method) or self.selects_request(method, request, call)

    def selects_call(self, method: str) -> bool:
        """Return whether a call is selected by its method alone, not by keys."""
        return self.keys is None and self.method in (None, method)

    def selects_request(self, method: str, request: Any, call: Any = None) -> bool:
        """Return whether a request is selected by a key that it reads or writes."""
        if self.keys is None or self.method not in (None, method):
            return False
        if isinstance(self.keys, Scope):
            start = request.create_request.start_revision if method == "Watch" else 0
            ranges = _intervals(request)
            return any(self.keys.includes(call, each, start) for each in ranges)
        return method in _KEYED and any(
            _overlap(self.keys, named) for named in _intervals(request)
        )


def describe(method: str, request: Any) -> str:
    """Return a call's method with the first key that its request names."""
    if request is not None and method in _KEYED:
        for key, _ in _intervals(request):
            return f"{method} {key.decode(errors='backslashreplace')!r:.80}"
    return method


def list_calls(latest: Sequence[str], count: int) -> str:
    """Format the received calls for an error message.

    `latest` describes the most recent calls, and `count` is the total number.
    """
    if not count:
        return "No call arrived."
    earlier = [f"({count - len(latest)} earlier calls)"] if count > len(latest) else []
    return "\n  ".join(["These calls arrived:", *earlier, *latest])


def _intervals(message: Any) -> Iterator[Interval]:
    """Yield a request's key ranges, including all compares and branches of a txn."""
    if message.DESCRIPTOR.file.package in _CONTESTS:
        yield from _contest_intervals(getattr(message, "leader", message))
        return
    if hasattr(message, "key"):
        yield message.key, getattr(message, "range_end", b"")
        return
    for field, value in message.ListFields():
        if field.message_type is not None:
            for part in [value] if hasattr(value, "ListFields") else value:
                yield from _intervals(part)


def _contest_intervals(message: Any) -> Iterator[Interval]:
    """Yield the name of a lock or election, and its contenders' keys, `NAME/LEASE`."""
    # This request names one contender's key instead of the lock or election.
    if hasattr(message, "key"):
        yield message.key, b""
        yield message.key.rpartition(b"/")[0], b""
    else:
        yield message.name, b""
        yield prefix_range(message.name + b"/")


def _overlap(one: Interval, other: Interval) -> bool:
    first = max(one[0], other[0])
    return all(
        end == b"\0" or first < (end or key + b"\0") for key, end in (one, other)
    )
