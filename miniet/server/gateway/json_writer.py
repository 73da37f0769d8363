"""Write protobuf messages as JSON.

The output follows protobuf's `json_format`, with field names as in the proto files. For
a response with one key, `json_format` takes 30 us and this module 6 us. That saves a
fifth of the whole request, or 25 ms on a range of 1,000 keys.
"""

from binascii import b2a_base64
from collections.abc import Callable
from functools import cache
from io import BytesIO
from itertools import groupby
from json import JSONEncoder
from operator import itemgetter
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from miniet.common.protowire import fields as wire_fields
from miniet.common.protowire import varint
from miniet.common.steps import Steps, step_items
from miniet.pb._pool import class_of, is_repeated

_BYTES_PER_ITEM: Final = 32
"""Approximate encoded size of one key-value pair, assuming short keys. A message of up
to `step_items()` times this size is converted without interruption."""


def to_json(message: Message) -> str:
    """Return a message as compact JSON, omitting fields with zero values."""
    message_type: Any = type(message)  # mypy does not treat the type as hashable here
    fields = _fields(message_type)
    written = [fields[field.number](value) for field, value in message.ListFields()]
    return f"{{{','.join(written)}}}"


def json_steps(
    message_type: type[Message], encoded: bytes, before: bytes = b"", after: bytes = b""
) -> Steps[bytes]:
    """Convert an encoded message to JSON, in interruptible steps.

    The encoded fields must be in field number order.
    """
    out = BytesIO()
    out.write(before)
    yield from _write_steps(out, message_type, memoryview(encoded))
    out.write(after)
    return out.getvalue()


def _write_steps(out: BytesIO, message_type: Any, encoded: memoryview) -> Steps[None]:
    """Write a message as JSON.

    A large message is converted field by field, because even parsing it whole takes too
    long.
    """
    if len(encoded) <= step_items() * _BYTES_PER_ITEM:
        out.write(to_json(message_type.FromString(encoded)).encode())
        return
    separator = "{"
    for number, group in groupby(wire_fields(encoded), itemgetter(0)):
        field = message_type.DESCRIPTOR.fields_by_number[number]
        nested = field.message_type and class_of(field.message_type)
        out.write(f'{separator}"{field.name}":{"[" * is_repeated(field)}'.encode())
        separator = ","
        for position, (_, value) in enumerate(group):
            if position:
                out.write(b",")
            if nested and isinstance(value, memoryview):
                yield from _write_steps(out, nested, value)
            else:
                out.write(_scalar(message_type, field, value).encode())
            yield (
                1 if isinstance(value, int) else 1 + len(value) // (8 * _BYTES_PER_ITEM)
            )
        out.write(b"]" * is_repeated(field))
    out.write(b"}")


def _scalar(message_type: Any, field: Any, value: int | memoryview) -> str:
    """Return one wire value as JSON; protobuf interprets it for the field's type."""
    if isinstance(value, int):
        encoded = varint(field.number << 3) + varint(value)
    else:
        encoded = varint(field.number << 3 | 2) + varint(len(value)) + value
    parsed = getattr(message_type.FromString(encoded), field.name)
    return ",".join(map(_writer(field), parsed if is_repeated(field) else [parsed]))


to_string: Final = JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


def _of_bytes(value: bytes) -> str:
    return f'"{b2a_base64(value, newline=False).decode()}"'


_WRITERS: Final[dict[int, Callable[[Any], str]]] = {
    FieldDescriptor.CPPTYPE_INT32: str,
    FieldDescriptor.CPPTYPE_UINT32: str,
    FieldDescriptor.CPPTYPE_INT64: '"{}"'.format,
    FieldDescriptor.CPPTYPE_UINT64: '"{}"'.format,
    FieldDescriptor.CPPTYPE_BOOL: to_string,
    FieldDescriptor.CPPTYPE_STRING: to_string,
    FieldDescriptor.CPPTYPE_MESSAGE: to_json,
}
"""Writers by the type of a field; etcd's messages have no other types."""


@cache
def _fields(message_type: type[Message]) -> dict[int, Callable[[Any], str]]:
    """Map each field number of a type to a function that writes `"name":value`."""
    return {field.number: _field(field) for field in message_type.DESCRIPTOR.fields}


def _field(field: Any) -> Callable[[Any], str]:
    name = f'"{field.name}":'
    write = _writer(field)
    if is_repeated(field):
        return lambda values: f"{name}[{','.join(map(write, values))}]"
    return lambda value: name + write(value)


def _writer(field: Any) -> Callable[[Any], str]:
    if field.type == FieldDescriptor.TYPE_BYTES:
        return _of_bytes
    if field.enum_type is None:
        return _WRITERS[field.cpp_type]
    names = {each.number: f'"{each.name}"' for each in field.enum_type.values}
    return lambda number: names.get(number, str(number))
