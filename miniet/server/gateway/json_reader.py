"""Read protobuf messages from JSON, using protobuf's `json_format`.

Field names may be spelled as in the proto files or in lowerCamelCase. Bytes are base64,
and numbers may be strings.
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

from miniet.common.protowire import NESTED_TOO_DEEPLY, NESTING_MAX
from miniet.pb._pool import is_repeated

_SPACES: Final = " \t\r\n"
_NO_SPACE: Final = re.compile(rf"[^{_SPACES}]")
_STANDARD_DIGITS: Final = re.compile(r"[A-Za-z0-9+/]*")
_URL_SAFE_DIGITS: Final = re.compile(r"[A-Za-z0-9_-]*")


class MalformedJsonError(Exception):
    """The body is not valid JSON, or does not match the message type."""


def read_first(
    body: bytes,
    message_type: type[Message],
    is_protojson: bool = True,
    txn_ops_max: int | None = None,
) -> bytes:
    """Return the first message of a JSON body in protobuf encoding.

    An empty body is an empty message. As in etcd, anything after the first JSON value
    is ignored.

    Raises:
        MalformedJsonError: the body does not begin with a valid `message_type`.
    """
    return next(read_all(body, message_type, is_protojson, txn_ops_max), b"")


def read_all(
    body: bytes,
    message_type: type[Message],
    is_protojson: bool = True,
    txn_ops_max: int | None = None,
) -> Iterator[bytes]:
    """Yield each message of a JSON body in protobuf encoding.

    Args:
        is_protojson: see `Release.reads_protojson`. If False, standard base64 with any
            line breaks is accepted in addition to what `protojson` accepts.
        txn_ops_max: a txn's lists are truncated to one more item than this limit, which
            is enough for the txn to be rejected.

    Raises:
        MalformedJsonError: on reaching a malformed message.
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
                descriptor = cast(Descriptor, message.DESCRIPTOR)
                _prepare(document, descriptor, is_protojson, txn_ops_max)
                ParseDict(document, message, ignore_unknown_fields=True)
            yield message.SerializeToString()
    except (ValueError, RecursionError, ParseError) as error:
        raise MalformedJsonError(str(error)) from error


def _take_bytes(document: dict[str, Any], descriptor: Any) -> dict[str, bytes]:
    """Remove the standard base64 fields from `document` and return them decoded.

    Most requests have no other fields, so they skip the slow `json_format`.
    """
    taken = {}
    for name in _bytes_fields(descriptor):
        text = document.get(name)
        # Check the padding here, because in some Python versions `a2b_base64` accepts
        # invalid padding even with `strict_mode`.
        if isinstance(text, str) and not len(text) % 4 and not text.endswith("==="):
            try:
                taken[name] = a2b_base64(text, strict_mode=True)
            except ValueError:
                continue  # another base64 variant, or malformed: left to `json_format`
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


def _prepare(
    document: object,
    descriptor: Descriptor,
    is_protojson: bool,
    txn_ops_max: int | None,
    txn_depth: int = 0,
) -> None:
    """Prepare a parsed JSON document for `json_format`, in place.

    A txn's lists are truncated to `txn_ops_max` + 1 items, because `json_format` is
    slow and the txn will be rejected anyway. Base64 is validated and its line breaks
    are removed, because `json_format` would accept any text as base64. It is then made
    URL-safe, because `json_format` decodes the standard alphabet only with a warning.

    Raises:
        ParseError: a `bytes` field is not base64, or txns are nested too deeply.
    """
    if not isinstance(document, dict):
        return  # `json_format` will reject it, unless it is null
    txn_depth += descriptor.name == "TxnRequest"
    if txn_depth > NESTING_MAX:
        raise ParseError(NESTED_TOO_DEEPLY)
    for name, value in document.items():
        field = descriptor.fields_by_name.get(name)
        if field is None:
            field = descriptor.fields_by_camelcase_name.get(name)
        if field is None:
            continue
        if field.message_type is not None:
            parts = value if isinstance(value, list) else [value]
            if txn_ops_max is not None and descriptor.name == "TxnRequest":
                del parts[txn_ops_max + 1 :]
            for each in parts:
                _prepare(each, field.message_type, is_protojson, txn_ops_max, txn_depth)
        elif field.type == FieldDescriptor.TYPE_BYTES and isinstance(value, str):
            digits = _base64_digits(value, is_protojson)
            if digits is None:
                raise ParseError(f"invalid value for bytes field {name}")
            document[name] = digits.replace("+", "-").replace("/", "_")


def _base64_digits(text: str, is_protojson: bool) -> str | None:
    """Return base64 text without line breaks and padding, or None if malformed."""
    joined = text.replace("\r", "").replace("\n", "")
    digits = joined.rstrip("=")
    padding, full_padding = len(joined) - len(digits), -len(digits) % 4
    is_standard = _STANDARD_DIGITS.fullmatch(digits)
    if len(digits) % 4 == 1 or not (is_standard or _URL_SAFE_DIGITS.fullmatch(digits)):
        return None
    if not is_protojson and is_standard and padding == full_padding:
        return digits
    # Go's `protojson` expects padding only if the length, including line breaks, is a
    # multiple of 4.
    return digits if padding == (0 if len(text) % 4 else full_padding) else None
