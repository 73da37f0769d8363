"""The request and response types that `Model` and histories use.

They mirror etcd's API, but depend on neither protobuf nor miniet's internal types.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, fields
from enum import Enum, IntEnum
from typing import TYPE_CHECKING, Any, dataclass_transform

from miniet.common.keys import to_bytes

if TYPE_CHECKING:

    class _AcceptsText[Stored]:
        """Tells type checkers that a request's field also accepts a `str`.

        The request converts the text, so reading the field gives the type `Stored`.
        """

        def __get__(self, request: object, kind: object) -> Stored: ...
        def __set__(self, request: object, value: Stored | str) -> None: ...

    type _Text = _AcceptsText[bytes]
    type _Operand = _AcceptsText[int | bytes]
    type _Choice = _AcceptsText[int]
else:
    _Text = bytes | str
    _Operand = int | bytes | str
    _Choice = int | str

# Defaults for the fields of type `_Text` and `_Operand`.
_EMPTY: Any = b""
_ZERO: Any = 0


def _default(member: IntEnum) -> Any:
    """Return `member` as `Any`, so that mypy accepts it as an enum field's default."""
    return member


class Reason(Enum):
    """The reason why a request was rejected without changing anything."""

    COMPACTED = "the revision is compacted"
    FUTURE_REVISION = "the revision is in the future"
    KEY_NOT_FOUND = "there is no value or lease to be kept"
    LEASE_NOT_FOUND = "there is no such lease"
    LEASE_EXISTS = "the lease id is in use"
    LEASE_TTL_TOO_LARGE = "the TTL is too large"
    LEASE_EXPIRED = "the lease waits for its revocation"
    NOT_PRIMARY = "no time runs here"


class Refused(Exception):
    """Raised when the model rejects a request; `reason` gives the cause."""

    def __init__(self, reason: Reason) -> None:
        super().__init__(reason.value)
        self.reason = reason


@dataclass(frozen=True)
class Change:
    """One put or deletion of one key.

    The `Change` of a put also serves as the key-value pair that reads return.

    sub: the position of the change in its transaction, starting at 0.
    value: None for a deletion, whose `create_revision`, `version` and `lease` are 0.
    version: the number of puts since the key was created, starting at 1.
    """

    revision: int
    sub: int
    key: bytes
    value: bytes | None
    create_revision: int = 0
    version: int = 0
    lease: int = 0

    @property
    def is_deletion(self) -> bool:
        return self.value is None


class SortOrder(IntEnum):
    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(IntEnum):
    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class CompareResult(IntEnum):
    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class CompareTarget(IntEnum):
    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


ENUM_OF_FIELD: dict[str, type[IntEnum]] = {
    "sort_order": SortOrder,
    "sort_target": SortTarget,
    "result": CompareResult,
    "target": CompareTarget,
}
"""The fields that take a member of an enum, its number or its name."""


def padded_number(value: bytes) -> int | None:
    """Parse a large test value: a positive number with at least 64 leading zeros.

    Return the number, or None if `value` does not have that form.
    """
    found = re.fullmatch(rb"0{64,}+([1-9]\d{0,8})", value)
    return int(found[1]) if found else None


def _source(name: str, value: object) -> str:
    """Return Python source for a field, abbreviating repetitions as in `b'x' * 100`."""
    for member in ENUM_OF_FIELD.get(name, ()):
        if member == value:
            return repr(member.name)
    if not isinstance(value, bytes):
        return repr(value)
    if number := padded_number(value):
        return f"b'{number}'.zfill({len(value)})"
    # Find up to 8 bytes that occur 64 or more times in a row. The pattern spells out
    # the first repeat, because that searches random bytes faster than `\1{63,}`.
    if run := re.search(rb"(?s)(.{1,8}?)\1\1{62,}+", value):
        product = f"{run[1]!r} * {len(run[0]) // len(run[1])}"
        terms = repr(value[: run.start()]), product, repr(value[run.end() :])
        return " + ".join(term for term in terms if term != "b''")
    return repr(value)


@dataclass_transform()
def _request[Class](kind: type[Class]) -> type[Class]:
    """Turn a request class into a frozen dataclass.

    This replaces a plain `@dataclass`, with which mypy would ignore `_AcceptsText`.
    """
    return dataclass(frozen=True, repr=False)(kind)


@_request
class _Request:
    """Base class of requests. Its repr omits default values to keep histories short.

    Building a request converts text to bytes, and an enum's name to its member. It
    checks nothing: `check_history` does, and can then name the request's position.
    """

    def __post_init__(self) -> None:
        for name in ("key", "range_end", "value", "operand"):
            if isinstance(text := getattr(self, name, None), str):
                object.__setattr__(self, name, to_bytes(text))
        for name, enum in ENUM_OF_FIELD.items():
            text = getattr(self, name, None)
            if isinstance(text, str) and text in enum.__members__:
                object.__setattr__(self, name, enum[text])

    def given(self) -> dict[str, Any]:
        """Return the fields that differ from their defaults."""
        return {
            each.name: getattr(self, each.name)
            for each in fields(self)
            if getattr(self, each.name) != each.default
        }

    def __repr__(self) -> str:
        given = ", ".join(f"{n}={_source(n, v)}" for n, v in self.given().items())
        return f"{type(self).__name__}({given})"

    def _repr_pretty_(self, printer: Any, cycle: bool) -> None:
        printer.text(repr(self))  # Hypothesis ignores a dataclass's __repr__


@_request
class Range(_Request):
    """Read a key or a range of keys.

    As in etcd, the defaults read one key at the current revision, with no limit and no
    filters. `sort_order` and `sort_target` also take names, such as `"DESCEND"`.
    """

    key: _Text
    range_end: _Text = _EMPTY
    limit: int = 0
    revision: int = 0
    sort_order: _Choice = _default(SortOrder.NONE)
    sort_target: _Choice = _default(SortTarget.KEY)
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0
    serializable: bool = False


@_request
class Put(_Request):
    key: _Text
    value: _Text = _EMPTY
    lease: int = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False


@_request
class DeleteRange(_Request):
    key: _Text
    range_end: _Text = _EMPTY
    prev_kv: bool = False


@_request
class Compare(_Request):
    """A txn condition that must hold for every key in a range.

    `result` and `target` also take names, such as `"GREATER"` and `"MOD"`. `operand` is
    text or bytes if `target` is VALUE, and an integer otherwise. In a history, None
    stands for the empty value or 0.
    """

    key: _Text
    range_end: _Text = _EMPTY
    result: _Choice = _default(CompareResult.EQUAL)
    target: _Choice = _default(CompareTarget.VERSION)
    operand: _Operand = _ZERO


@_request
class Txn(_Request):
    compare: tuple[Compare, ...] = ()
    success: "tuple[Operation, ...]" = ()
    failure: "tuple[Operation, ...]" = ()


Operation = Put | DeleteRange | Range | Txn


@dataclass(frozen=True)
class RangeAnswer:
    """The response to a range.

    ties: set by the model if some key-value pairs are equal in the sort target, so that
        a server may return them in any order. It holds the sorted results before the
        limit applies, grouped into one list for each value of the sort target.
    """

    revision: int
    pairs: list[Change]
    count: int
    more: bool
    ties: Sequence[list[Change]] = field(default=(), compare=False, repr=False)


@dataclass(frozen=True)
class PutAnswer:
    revision: int
    previous: Change | None


@dataclass(frozen=True)
class DeleteAnswer:
    revision: int
    deleted: int
    previous: list[Change]


@dataclass(frozen=True)
class TxnAnswer:
    """The response to a txn. As in etcd, `revision` is 0 for a nested txn."""

    revision: int
    succeeded: bool
    answers: "list[Answer]"


Answer = RangeAnswer | PutAnswer | DeleteAnswer | TxnAnswer


@_request
class Watch(_Request):
    """Watch a key or a range of keys, beginning at `start_revision`.

    The watch ends at the current revision. A `start_revision` of 0 means the next
    revision, so such a watch gets no events.
    """

    key: _Text
    range_end: _Text = _EMPTY
    start_revision: int = 1
    no_put: bool = False
    no_delete: bool = False
    prev_kv: bool = False


@_request
class Grant(_Request):
    lease_id: int
    ttl_s: int = 3600


@_request
class Revoke(_Request):
    lease_id: int


@_request
class Compact(_Request):
    """Discard the history before `revision`.

    With `physical`, the server responds only after it has deleted the old revisions.
    """

    revision: int
    physical: bool = False


@_request
class HashKV(_Request):
    revision: int = 0


@_request
class Defragment(_Request):
    pass


@_request
class MeasureSpace(_Request):
    """Defragment, and get the size of the database from Status."""


@_request
class Restart(_Request):
    """Stop the server with SIGTERM or SIGKILL, and start it on the same data."""

    kill: bool = False


@_request
class OpenWatcher(_Request):
    """Open `count` identical watchers that stay open during the following requests.

    All such watchers share one watch stream. A `start_revision` of 0 means the next
    revision. After a restart, the client reopens each watcher at the revision that
    follows the last event it received.
    """

    watcher_id: int
    key: _Text
    range_end: _Text = _EMPTY
    start_revision: int = 0
    prev_kv: bool = False
    count: int = 1


@_request
class CancelWatcher(_Request):
    watcher_id: int


@_request
class RequestProgress(_Request):
    pass


@_request
class StopReading(_Request):
    """Stop reading events until the next `ReadEvents`, `OpenWatcher` or restart."""


@_request
class ReadEvents(_Request):
    """Read the watch stream until every watcher is up to date, and check the events."""


StreamRequest = OpenWatcher | CancelWatcher | RequestProgress | StopReading | ReadEvents
Request = (
    Operation | Watch | Grant | Revoke | Compact | HashKV | Defragment | Restart
) | (MeasureSpace | StreamRequest)
History = list[Request]


@dataclass(frozen=True)
class Done:
    """The response to `Compact` or `Revoke`, with the current revision."""

    revision: int


@dataclass(frozen=True)
class HashAnswer:
    hash: int
    compact_revision: int


@dataclass(frozen=True)
class SizeAnswer:
    """The size of a defragmented database.

    If `is_limit` is set, `size_bytes` is the largest allowed size, not a measurement.
    """

    size_bytes: int
    is_limit: bool = False


WatchEvent = tuple[Change, Change | None]
"""A change, and the key-value pair before it."""


@dataclass(frozen=True)
class WatchAnswer:
    """The events that a watcher received, each with the previous key-value pair.

    `compact_revision` is nonzero if the watcher was canceled because of a compaction.
    """

    events: list[WatchEvent]
    compact_revision: int = 0


@dataclass(frozen=True)
class ProgressAnswer:
    """A watch progress response, with an event that must arrive before it.

    revision: the revision of the progress response.
    event: an event at or below that revision.
    is_early: whether the progress response wrongly arrived before the event.
    """

    revision: int
    event: WatchEvent
    is_early: bool = False


Outcome = (Answer | Done | HashAnswer | SizeAnswer | WatchAnswer | ProgressAnswer) | (
    Reason | str | None
)
"""The result of a request. A `str` is an unexpected error; None is a plain success."""
