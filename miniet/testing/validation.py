"""Checks and normalizes a history before any of it is sent.

The model and protobuf would interpret an unusual value, such as None, differently, and
a correct server would fail the check. After `normalized`, each field has its exact
type.

The limits on a request's size and number of operations depend on a server's flags, so
only the server can check them.
"""

import operator
import sys
from collections.abc import Iterable, Mapping
from dataclasses import MISSING, Field, fields
from enum import IntEnum
from typing import Any, Never, get_args

from miniet.common.keys import key_text, to_bytes
from miniet.common.protowire import NESTED_TOO_DEEPLY, NESTING_MAX
from miniet.engine import request_codec, validation
from miniet.engine.errors import DuplicateKeyError
from miniet.testing import wire
from miniet.testing.api import (
    ENUM_OF_FIELD,
    Compact,
    Compare,
    CompareTarget,
    DeleteRange,
    Grant,
    History,
    OpenWatcher,
    Operation,
    Put,
    Range,
    Request,
    Txn,
    Watch,
)
from miniet.testing.properties import InvalidRequestError

WATCHERS_MAX = 100_000
"""The largest `count` of an `OpenWatcher`."""

_INT64 = range(-(1 << 63), 1 << 63)
_KINDS_IN_TXN = {
    "compare": (Compare,),
    "success": get_args(Operation),
    "failure": get_args(Operation),
}


def normalized(history: Iterable[Request]) -> History:
    """Return the requests in the form that both the model and protobuf expect.

    As in protobuf, None stands for a field's default; as the operand of a comparison of
    values, it is the empty value. Each error names the request's position and the
    field.

    Raises:
        TypeError: a request or a field has the wrong type.
        ValueError: a value is out of range, or the model cannot predict the response.
        InvalidRequestError: etcd rejects a request, regardless of its data.
    """
    if not _is_sequence(history):
        raise TypeError(f"a history is a list of requests, not {history!r:.80}")
    requests: History = []
    for position, given in enumerate(history):
        place = f"history[{position}]"
        if not isinstance(given, Request):
            hint = "; it is not inside a txn" if isinstance(given, Compare) else ""
            raise TypeError(
                f"{place}: {given!r:.80} is not a request of miniet.testing.api{hint}"
            )
        request = _request(given, get_args(Request), place, depth=0)
        if isinstance(request, Txn):
            _check_overlaps(request, place)
        requests.append(request)
    return requests


def _request(given: Any, kinds: tuple[type, ...], place: str, depth: int) -> Any:
    """Normalize a request of one of `kinds`, which is inside `depth` txns."""
    kind = next(each for each in kinds if isinstance(given, each))
    if kind is Txn and depth >= NESTING_MAX:
        top = place.partition(".")[0]
        raise ValueError(f"{top}: {NESTED_TOO_DEEPLY}")
    values: dict[str, Any] = {}
    for field in fields(kind):
        name, value = field.name, getattr(given, field.name)
        if value is None and field.default is not MISSING:
            is_text = name == "operand" and values.get("target") == CompareTarget.VALUE
            value = b"" if is_text else field.default
        label = f"{place}: {kind.__name__}.{name}"
        if name == "operand":
            values[name] = _operand(value, values.get("target", Compare.target), label)
        elif value is field.default:
            continue
        elif name == "watcher_id" and isinstance(value, str):
            # A watcher's ID is never sent to the server, so it may be a string.
            values[name] = value
        elif kind is Txn:
            inner = _KINDS_IN_TXN[name]
            values[name] = tuple(
                _request(each, inner, f"{place}.{name}[{index}]", depth + 1)
                for index, each in enumerate(_parts(value, inner, label))
            )
        else:
            values[name] = _value(value, field, label)
    if kind in (Watch, OpenWatcher):
        # etcd treats an empty watch key as a zero byte.
        values["key"] = values["key"] or b"\0"
    if kind is Compact and values["revision"] == 0:
        # If the server restarts during a compaction at revision 0, it does not resume
        # that compaction. Make the request physical, so that it finishes first.
        values["physical"] = True
    request = kind(**values)
    _check_predictable(request, f"{place}: {kind.__name__}")
    if problem := _problem_for_etcd(request):
        _reject(request, place, f"{kind.__name__}.{problem}")
    return request


# ---- the type of each field; `label` names the field in an error


def _value(value: Any, field: Field[Any], label: str) -> int | bytes:
    if field.name in ENUM_OF_FIELD:
        return _member(value, ENUM_OF_FIELD[field.name], label)
    if field.type is bool:
        if not hasattr(value, "__index__"):
            raise TypeError(f"{label} takes True or False, not {_shown(value)}")
        return bool(value)
    return _integer(value, label) if field.type is int else _text(value, label)


def _text(value: Any, label: str) -> bytes:
    try:
        return to_bytes(value)
    except TypeError:
        raise TypeError(f"{label} takes str or bytes, not {_shown(value)}") from None


def _is_integer(value: object) -> bool:
    return hasattr(type(value), "__index__") and not isinstance(value, bool)


def _integer(value: Any, label: str) -> int:
    if not _is_integer(value):
        raise TypeError(f"{label} takes an integer, not {_shown(value)}")
    if (number := int(operator.index(value))) not in _INT64:
        raise ValueError(f"{label} is out of range; it takes a signed 64-bit integer")
    return number


def _member(value: Any, enum: type[IntEnum], label: str) -> IntEnum:
    """Return `value` as a member of `enum`.

    A valid name was already converted when the request was built.
    """
    is_of_other_enum = type(value) in {*ENUM_OF_FIELD.values()} - {enum}
    if _is_integer(value) and value in [*enum] and not is_of_other_enum:
        return enum(value)
    names = ", ".join(repr(each.name) for each in enum)
    error = ValueError if _is_integer(value) or isinstance(value, str) else TypeError
    raise error(f"{label} takes one of {names}, not {_shown(value)}")


def _operand(value: Any, target: int, label: str) -> int | bytes:
    try:
        if target == CompareTarget.VALUE:
            return _text(value, label)
        return _integer(value, label)
    except TypeError as error:
        hint = "; to compare a value, pass target='VALUE'" * isinstance(value, bytes)
        name = CompareTarget(target).name
        raise TypeError(f"{error}, because its target is {name!r}{hint}") from None


def _parts(value: Any, kinds: tuple[type, ...], label: str) -> list[Any]:
    """Return the comparisons of a txn, or the operations of one of its branches."""
    takes = f"{label} takes a tuple of {' or '.join(each.__name__ for each in kinds)}"
    if not _is_sequence(value):
        hint = "; a tuple of one needs a comma" * isinstance(value, kinds)
        raise TypeError(f"{takes}, not {_shown(value)}{hint}")
    parts = [*value]
    for index, part in enumerate(parts):
        if not isinstance(part, kinds):
            hint = "; pass it in success=" * isinstance(part, Operation)
            raise TypeError(f"{takes}, but item {index} is {_shown(part)}{hint}")
    return parts


def _is_sequence(value: object) -> bool:
    is_other = isinstance(value, str | bytes | bytearray | Mapping)
    return isinstance(value, Iterable) and not is_other


def _shown(value: object) -> str:
    return f"{value!r:.80}"


# ---- the meaning of a request whose fields have the right types


def _check_predictable(request: Request | Compare, label: str) -> None:
    """Raise `ValueError` if the model cannot know the response to a request."""
    match request:
        case Grant(lease_id=0):
            raise ValueError(
                f"{label}.lease_id takes a nonzero ID; with 0, the server chooses one "
                "that the model cannot predict"
            )
        case Watch() | OpenWatcher() if request.start_revision < 0:
            raise ValueError(
                f"{label}.start_revision takes a revision, or 0 for the next one, not "
                f"{request.start_revision}"
            )
        case OpenWatcher() if not 0 <= request.count <= WATCHERS_MAX:
            raise ValueError(
                f"{label}.count takes 0 to {WATCHERS_MAX:,}, not {request.count}"
            )


def _problem_for_etcd(request: Request | Compare) -> str | None:
    """Return why etcd rejects a request, beginning with the name of the field."""
    match request:
        case Put() | Range() | DeleteRange() | Compare() if not request.key:
            return r"key is empty; the lowest key is b'\0'"
        case Put(ignore_value=True) if request.value:
            return "value must be empty with ignore_value"
        case Put(ignore_lease=True) if request.lease:
            return "lease must be 0 with ignore_lease"
        case Watch() | OpenWatcher() if request.range_end not in (b"", b"\0"):
            if request.range_end <= request.key:
                return "range_end must be above key"
    return None


def _check_overlaps(txn: Txn, place: str) -> None:
    """Reject a txn that writes a key twice, except in the cases that etcd accepts."""
    try:
        validation.check_txn(request_codec.txn_request(wire.message(txn)), sys.maxsize)
    except DuplicateKeyError as error:
        key = key_text(error.key, 80)
        _reject(txn, place, f"a branch of the Txn writes the key '{key}' twice")


def _reject(request: Request, place: str, problem: str) -> Never:
    text = f"the history is not valid: the server rejects {place}: {problem}"
    raise InvalidRequestError(request, text) from None
