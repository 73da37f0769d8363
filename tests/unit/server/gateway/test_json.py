"""JSON of all of etcd's messages, held against protobuf's own `json_format`."""

import json
from typing import Any
from unittest.mock import patch

import pytest
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message
from hypothesis import given
from hypothesis import strategies as st

from miniet.common.steps import finish
from miniet.pb import rpc_pb2, v3election_pb2, v3lock_pb2
from miniet.server.gateway import json_writer
from miniet.server.gateway.json_reader import read_first
from miniet.server.gateway.json_writer import json_steps, to_json
from tests.support.small_steps import small_steps

MODULES: tuple[Any, ...] = (rpc_pb2, v3lock_pb2, v3election_pb2)
TYPES = [
    getattr(module, name)
    for module in MODULES
    for name in module.DESCRIPTOR.message_types_by_name
]

NUMBERS = {
    FieldDescriptor.CPPTYPE_INT32: st.integers(-(2**31), 2**31 - 1),
    FieldDescriptor.CPPTYPE_UINT32: st.integers(0, 2**32 - 1),
    FieldDescriptor.CPPTYPE_INT64: st.integers(-(2**63), 2**63 - 1),
    FieldDescriptor.CPPTYPE_UINT64: st.integers(0, 2**64 - 1),
    FieldDescriptor.CPPTYPE_BOOL: st.booleans(),
}


def value_of(field: Any, draw: st.DrawFn, depth: int) -> Any:
    if field.message_type is not None:
        return filled(field.message_type._concrete_class, draw, depth + 1)
    if field.enum_type is not None:
        return draw(st.sampled_from([each.number for each in field.enum_type.values]))
    if field.type == FieldDescriptor.TYPE_BYTES:
        return draw(st.binary(max_size=5))
    if field.type == FieldDescriptor.TYPE_STRING:
        return draw(st.text(max_size=5))
    return draw(NUMBERS[field.cpp_type])


def filled(message_type: type[Message], draw: st.DrawFn, depth: int = 0) -> Message:
    """Make a message with some of its fields."""
    fields = list(message_type.DESCRIPTOR.fields)
    chosen: list[Any] = []
    if fields and depth < 4:
        chosen = draw(st.lists(st.sampled_from(fields), max_size=4))
    values: dict[str, Any] = {}
    for field in chosen:
        value = value_of(field, draw, depth)
        values[field.name] = [value, value] if field.is_repeated else value
    return message_type(**values)


@st.composite
def messages(draw: st.DrawFn) -> Message:
    return filled(draw(st.sampled_from(TYPES)), draw)


@pytest.mark.extended
@given(messages())
def test_json_matches_protobuf_json_format_and_round_trips(message: Message) -> None:
    text = to_json(message)
    expected = MessageToDict(message, preserving_proto_field_name=True)
    assert json.loads(text) == expected
    assert read_first(text.encode(), type(message)) == message.SerializeToString()


@pytest.mark.parametrize("message_type", TYPES)
def test_empty_message_of_every_type_encodes_as_an_empty_object(
    message_type: type[Message],
) -> None:
    assert to_json(message_type()) == "{}"


@st.composite
def responses(draw):
    types = [each for each in TYPES if each.__name__.endswith("Response")]
    return filled(draw(st.sampled_from(types)), draw)


@given(responses())
def test_conversion_in_steps_gives_the_same_json(message):
    with small_steps(1), patch.object(json_writer, "_BYTES_PER_ITEM", 1):
        text = finish(json_steps(type(message), message.SerializeToString()))
    assert text.decode() == to_json(message)


@pytest.mark.parametrize("key", ["+/+/", "-_-_"])
def test_nested_bytes_may_use_either_base64_alphabet(key):
    body = json.dumps({"success": [{"request_put": {"key": key}}]}).encode()
    txn = rpc_pb2.TxnRequest.FromString(read_first(body, rpc_pb2.TxnRequest))
    assert txn.success[0].request_put.key == b"\xfb\xff\xbf"
