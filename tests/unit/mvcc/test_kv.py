from dataclasses import asdict

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from miniet.mvcc import Event, EventType, KeyValue
from miniet.mvcc.bulk import BarePairs
from miniet.mvcc.kv import encode_deleted, encode_tombstone
from miniet.pb import kv_pb2

POSITIVE = st.integers(1, 2**63 - 1)
PAIRS = st.builds(
    KeyValue,
    key=st.binary(min_size=1, max_size=200),
    create_revision=POSITIVE,
    mod_revision=POSITIVE,
    version=POSITIVE,
    value=st.binary(max_size=300),
    lease=st.integers(-(2**63), 2**63 - 1),
)


@pytest.mark.parametrize(
    ("name", "pair", "encoded"),
    [
        (
            "first write of revision 3",
            KeyValue(b"b", 3, 3, 1, b"2"),
            "0a 01 62 10 03 18 03 20 01 2a 01 32",
        ),
        (
            "empty value is absent",
            KeyValue(b"b", 3, 4, 2),
            "0a 01 62 10 03 18 04 20 02",
        ),
        (
            "lease, two-byte numbers",
            KeyValue(b"b", 128, 300, 129, b"", 5),
            "0a 01 62 10 80 01 18 ac 02 20 81 01 30 05",
        ),
        (
            "negative lease takes ten bytes",
            KeyValue(b"b", 2, 2, 1, b"", -1),
            "0a 01 62 10 02 18 02 20 01 30 ff ff ff ff ff ff ff ff ff 01",
        ),
    ],
)
def test_key_value_encoding_matches_etcd(
    name: str, pair: KeyValue, encoded: str
) -> None:
    assert pair.encode().hex(" ") == encoded


def test_tombstone_encodes_only_the_key() -> None:
    assert encode_tombstone(b"b") == b"\x0a\x01b"
    assert KeyValue.decode(encode_tombstone(b"b")) == KeyValue(b"b")


def test_deleted_key_value_encodes_only_key_and_mod_revision() -> None:
    assert KeyValue.decode(encode_deleted(b"b", 300)) == KeyValue(
        b"b", mod_revision=300
    )


@given(PAIRS)
@example(KeyValue(bytes(127), 127, 128, 129, bytes(128), -(2**63)))
@example(KeyValue(bytes(2**14), 2**14 - 1, 2**14, 2**21, bytes(2**14 - 1), 2**63 - 1))
def test_key_value_round_trips_and_matches_protobuf(pair: KeyValue) -> None:
    """Shortcuts:

    mvcc/kv (128): varints of several bytes.
    """
    assert pair.encode() == kv_pb2.KeyValue(**asdict(pair)).SerializeToString()
    assert KeyValue.decode(memoryview(pair.encode())) == pair


@given(PAIRS)
def test_stripping_the_value_keeps_every_other_field(pair: KeyValue) -> None:
    bare = BarePairs()
    bare.add([memoryview(pair.encode())])
    pair.value = b""
    assert KeyValue.decode(bare[0]) == pair


@given(PAIRS, st.data())
def test_truncated_key_value_is_rejected_or_loses_whole_fields(
    pair: KeyValue, data: st.DataObject
) -> None:
    encoded = pair.encode()
    cut = data.draw(st.integers(0, len(encoded) - 1))
    try:
        whole = KeyValue.decode(encoded[:cut])
    except ValueError:
        return
    assert encoded[:cut] == b"" or encoded.startswith(encode_tombstone(whole.key))


@pytest.mark.parametrize(
    ("name", "encoded"),
    [
        ("tag alone", b"\x0a\x01b\x10"),
        ("key is cut", b"\x0a\x05b"),
        ("value is cut", b"\x0a\x01b\x2a\x05x"),
        ("varint is cut", b"\x0a\x01b\x10\x80"),
        ("varint without end", b"\x10" + b"\x80" * 12),
        ("field that no etcd writes", b"\x0a\x01b\x38\x01"),
        ("key of another type", b"\x08\x01"),
        ("text", b"hello"),
    ],
)
def test_corrupt_key_value_is_rejected(name: str, encoded: bytes) -> None:
    with pytest.raises(ValueError, match=r"field|varint|truncated"):
        KeyValue.decode(encoded)


def test_decoded_key_value_does_not_alias_the_buffer() -> None:
    buffer = bytearray(KeyValue(b"b", 3, 3, 1, b"2").encode())
    pair = KeyValue.decode(memoryview(buffer))
    buffer[:] = b"\x00" * len(buffer)
    assert pair == KeyValue(b"b", 3, 3, 1, b"2")


def test_event_repr_shows_the_key_but_no_value() -> None:
    event = Event(EventType.PUT, b"key", 5, 3, b"secret secret")
    assert repr(event) == "<Event PUT key mod_revision=5 kv_bytes=13>"
