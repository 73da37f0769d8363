"""Read protobuf messages from JSON, by protobuf's own `json_format`.

Fields may have their names of the proto files, or these in lowerCamelCase. Bytes are
base64, and numbers may be strings.
"""

import json
import re
from binascii import a2b_base64
from collections.abc import Iterator
from functools import cache
from typing import Any, Final, cast

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.json_format import ParseDict, ParseError
from google.protobuf.message import Message

from miniet.pb._pool import is_repeated

_SPACES: Final = " \t\r\n"
_NO_SPACE: Final = re.compile(rf"[^{_SPACES}]")
_BASE64_DIGITS: Final = (
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/-_"
)


class MalformedJsonError(Exception):
    """The body is not JSON, or not the JSON of the message."""


def read_first(body: bytes, message_type: type[Message]) -> bytes:
    """Encode the message that a body begins with; an empty body is an empty message.

    As in etcd, what follows the first JSON value is ignored.

    Raises:
        MalformedJsonError: the body does not begin with such a message.
    """
    return next(read_all(body, message_type), b"")


def read_all(body: bytes, message_type: type[Message]) -> Iterator[bytes]:
    """Encode each message of a body with any number of them, one after another.

    Raises:
        MalformedJsonError: at the first that is malformed.
    """
    try:
        text = body.decode().rstrip(_SPACES)
        end = 0
        while end < len(text):
            # The decoder does not skip spaces itself.
            begin = _NO_SPACE.search(text, end).start()  # type: ignore[union-attr]
            document, end = _DECODER.raw_decode(text, begin)
            if not isinstance(document, dict):
                raise ParseError("the request body must be a JSON object")
            message = message_type(**_take_bytes(document, message_type.DESCRIPTOR))
            if document:
                _check_bytes(document, cast(Descriptor, message.DESCRIPTOR))
                ParseDict(document, message, ignore_unknown_fields=True)
            yield message.SerializeToString()
    except (ValueError, RecursionError, ParseError) as error:
        raise MalformedJsonError(str(error)) from error


def _take_bytes(document: dict[str, Any], descriptor: Any) -> dict[str, bytes]:
    """Remove the fields in standard base64 from `document`; return them decoded.

    Most requests have no other fields, and then need not wait for `json_format`.
    """
    taken = {}
    for name in _bytes_fields(descriptor):
        if name in document:
            try:
                taken[name] = a2b_base64(document[name], strict_mode=True)
            except (TypeError, ValueError):
                continue  # another form, or malformed: `json_format` decides
            del document[name]
    return taken


@cache
def _bytes_fields(descriptor: Any) -> list[str]:
    return [
        field.name
        for field in descriptor.fields
        if field.type == FieldDescriptor.TYPE_BYTES
        and not (is_repeated(field) or field.containing_oneof)
    ]


def _without_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    document = dict(pairs)
    if len(document) < len(pairs):
        raise ValueError("the JSON request has a duplicate field")
    return document


_DECODER: Final = json.JSONDecoder(object_pairs_hook=_without_duplicates)


def _check_bytes(document: object, descriptor: Descriptor) -> None:
    """Refuse malformed base64, in which `json_format` skips what it does not know.

    Raises:
        ParseError: the value of a `bytes` field is not base64.
    """
    if not isinstance(document, dict):
        return  # `json_format` will refuse it, unless it is null
    for name, value in document.items():
        field = descriptor.fields_by_name.get(name)
        if field is None:
            field = descriptor.fields_by_camelcase_name.get(name)
        if field is None:
            continue
        for each in value if isinstance(value, list) else (value,):
            if field.message_type is not None:
                _check_bytes(each, field.message_type)
            elif (
                field.type == FieldDescriptor.TYPE_BYTES
                and isinstance(each, str)
                and not _is_base64(each)
            ):
                raise ParseError(f"invalid value for bytes field {name}")


def _is_base64(text: str) -> bool:
    digits = text.rstrip("=").encode()
    return len(digits) % 4 != 1 and not digits.translate(None, _BASE64_DIGITS)
