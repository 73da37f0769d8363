"""`raftpb.Message` as four releases write it, and as all of them read it."""

import pytest

from miniet.pb import raft_pb2
from miniet.peer import decode_message, encode_message
from miniet.raft import ConfState, Entry, EntryType, Message, MessageType, Snapshot

TO, FROM = 0x3E546CFADC356BF8, 0x6FE13ED764FAE1AF

# Entry 3, empty, of term 2, after index 2 of term 1; commit 2. From the wire.
_IDS = "0803 10f8d7d5e1ad9f9baa3e 18afc3eba7f6dacff06f 2002 2801 3002"
APP = {
    "3.5": f"{_IDS} 3a06 0800 1002 1803 4002 4a0a 1208 0a022800 1000 1800 5000 5800",
    "3.6": f"{_IDS} 3a06 0800 1002 1803 4002 5000 5800 6800",
    "3.7": f"{_IDS} 3a04 1002 1803 4002",
}
DECODED = Message(
    MessageType.APP,
    to=TO,
    sender=FROM,
    term=2,
    log_term=1,
    index=2,
    entries=[Entry(2, 3)],
    commit=2,
)


@pytest.mark.parametrize("encoded", APP.values(), ids=APP)
def test_message_encoding_of_each_etcd_release_is_decoded(encoded: str) -> None:
    assert decode_message(bytes.fromhex(encoded)) == DECODED


def test_message_is_encoded_in_the_format_all_releases_accept() -> None:
    expected = f"{_IDS} 3a06 0800 1002 1803 4002 5000 5800"
    assert encode_message(DECODED).hex() == bytes.fromhex(expected).hex()


MESSAGES = {
    "read request": Message(
        MessageType.READ_INDEX, 1, 2, entries=[Entry(data=b"\xa4\x39\x28\x95")]
    ),
    "rejection": Message(
        MessageType.APP_RESP, 1, 2, 3, index=9, log_term=2, reject=True, reject_hint=7
    ),
    "heartbeat": Message(MessageType.HEARTBEAT, 1, 2, 3, commit=8, context=b"read"),
    "conf change": Message(
        MessageType.APP,
        (1 << 64) - 3,
        (1 << 63) + 1,
        3,
        entries=[Entry(3, 1, EntryType.CONF_CHANGE, b"x" * 300), Entry(3, 2)],
    ),
    "snapshot": Message(
        MessageType.SNAP,
        1,
        2,
        3,
        snapshot=Snapshot(135, 2, ConfState((1, 2), (3,)), b"members"),
    ),
}


@pytest.mark.parametrize("message", MESSAGES.values(), ids=MESSAGES)
def test_message_round_trips_and_parses_with_protobuf(message: Message) -> None:
    encoded = encode_message(message)
    assert decode_message(encoded) == Message(
        message.type,
        message.to,
        message.sender,
        message.term,
        message.log_term,
        message.index,
        list(message.entries),
        message.commit,
        snapshot=message.snapshot,
        reject=message.reject,
        reject_hint=message.reject_hint,
        context=message.context,
    )
    parsed = raft_pb2.Message.FromString(encoded)
    assert (parsed.type, parsed.to, parsed.term) == (
        message.type,
        message.to,
        message.term,
    )
    assert [entry.Data for entry in parsed.entries] == [
        entry.data for entry in message.entries
    ]


@pytest.mark.parametrize(
    ("encoded", "reason"),
    [
        ("08", "ends inside"),
        ("0863", "message of unknown type 99"),
        ("0a00", "expected a number, got bytes"),
        ("3801", "expected bytes, got a number"),
        ("3a0108", "ends inside"),
        ("0004", "field number 0"),
    ],
)
def test_malformed_message_bytes_are_rejected(encoded: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        decode_message(bytes.fromhex(encoded))
