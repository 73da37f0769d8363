"""Both streams: bytes recorded from etcds, however the network cuts them."""

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from miniet.peer import (
    AppendReader,
    AppendWriter,
    MessageReader,
    MessageWriter,
    SnapshotHead,
    encode_framed,
    encode_message,
)
from miniet.raft import Entry, Message, MessageType, Snapshot
from tests.unit.peer.test_messages import APP, DECODED, FROM, TO

LEASE_GRANT = bytes.fromhex("22060a0162120132a2060a0888f69499c9d0e89c47")
# etcd 3.5.33: entry 9 after entry 8, both of term 2, then only a new commit index.
PUT = "01 0000000000000001 000000000000001d 080010021809 2215" + LEASE_GRANT.hex()
COMMIT_8 = "0000000000000008"
COMMIT_9 = "01 0000000000000000 0000000000000009"


def full(encoded: str) -> bytes:
    data = bytes.fromhex(encoded)
    return b"\x02" + len(data).to_bytes(8, "big") + data


def app(index: int, *entries: Entry, term: int = 2, commit: int = 0) -> Message:
    return Message(
        MessageType.APP,
        to=TO,
        sender=FROM,
        term=term,
        log_term=term,
        index=index,
        entries=list(entries),
        commit=commit,
    )


def pieces(data: bytes, size: int) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data), size)]


@pytest.mark.parametrize("release", APP)
@pytest.mark.parametrize("size", [1, 7, 1000])
def test_a_recorded_append_stream_is_read(release: str, size: int) -> None:
    entries = [Entry(2, index) for index in range(4, 9)]
    following = AppendWriter()
    following.encode(DECODED)
    data = b"\0" + full(APP[release]) + following.encode(app(3, *entries, commit=3))
    data += bytes.fromhex(PUT + COMMIT_8 + COMMIT_9)
    reader = AppendReader(FROM, TO)
    received = [each for piece in pieces(data, size) for each in reader.receive(piece)]
    assert received == [
        DECODED,
        app(3, *entries, commit=3),
        app(8, Entry(2, 9, data=LEASE_GRANT), commit=8),
        app(9, commit=9),
    ]


def test_consecutive_append_uses_the_compact_encoding_of_etcd() -> None:
    writer = AppendWriter()
    assert writer.encode(DECODED) == full(encode_message(DECODED).hex())
    writer.encode(app(3, *(Entry(2, index) for index in range(4, 9))))
    put = app(8, Entry(2, 9, data=LEASE_GRANT), commit=8)
    assert writer.encode(put) == bytes.fromhex(PUT + COMMIT_8)
    assert writer.encode(app(9, commit=9)) == bytes.fromhex(COMMIT_9)


@pytest.mark.parametrize(
    "message",
    [app(3, Entry(2, 4)), app(5, Entry(3, 6), term=3), app(7)],
    ids=["again", "next term", "gap"],
)
def test_non_consecutive_append_is_encoded_in_full(message: Message) -> None:
    writer = AppendWriter()
    writer.encode(app(3, Entry(2, 4), Entry(2, 5)))
    assert writer.encode(message) == full(encode_message(message).hex())


@settings(max_examples=100, deadline=None)
@given(
    st.lists(
        st.tuples(st.integers(1, 3), st.integers(0, 4), st.lists(st.binary())),
        max_size=9,
    ),
    st.integers(1, 60),
)
def test_appends_round_trip_in_any_chunk_size(
    sent: list[tuple[int, int, list[bytes]]], size: int
) -> None:
    messages = [
        app(
            index,
            *(
                Entry(term, index + 1 + position, data=value)
                for position, value in enumerate(values)
            ),
            term=term,
        )
        for term, index, values in sent
    ]
    writer, reader = AppendWriter(), AppendReader(FROM, TO)
    data = b"".join(map(writer.encode, messages))
    received = [each for piece in pieces(data, size) for each in reader.receive(piece)]
    assert received == messages


LINK_HEARTBEATS = {
    "3.4, 3.5": "000000000000001e 0808 1000 1800 2000 2800 3000 4000"
    "4a0a12080a0228001000180050005800",
    "3.7": "0000000000000002 0808",
}


def test_a_message_stream_is_read_without_its_link_heartbeats() -> None:
    heartbeat = Message(MessageType.HEARTBEAT, TO, FROM, 2, commit=1, entries=[])
    writer, reader = MessageWriter(), MessageReader()
    data = b"".join(
        (
            bytes.fromhex(LINK_HEARTBEATS["3.4, 3.5"]),
            writer.encode(heartbeat),
            bytes.fromhex(LINK_HEARTBEATS["3.7"]),
            writer.link_heartbeat,
            writer.encode(heartbeat),
        )
    )
    received = [each for piece in pieces(data, 9) for each in reader.receive(piece)]
    assert received == [heartbeat, heartbeat]


def test_snapshot_stream_is_split_into_the_raft_message_and_the_database() -> None:
    message = Message(MessageType.SNAP, TO, FROM, 2, snapshot=Snapshot(135, 2))
    data = encode_framed(message) + b"database"
    head = SnapshotHead()
    for piece in pieces(data[:-9], 5):
        assert head.receive(piece) is None
    received = head.receive(data[-9:])
    assert received is not None
    assert received.snapshot == message.snapshot
    assert head.take_rest() == b"database"


HUGE = (1 << 62).to_bytes(8, "big")
NONSENSE: dict[str, tuple[Callable[[bytes], object], bytes, str]] = {
    "kind": (AppendReader(1, 2).receive, b"\x03", "message of unknown type"),
    "length": (AppendReader(1, 2).receive, b"\x02" + HUGE, "too large: at least"),
    "entry length": (
        AppendReader(1, 2).receive,
        b"\x01" + HUGE + HUGE,
        "too large: at least",
    ),
    "empty entries": (
        AppendReader(1, 2).receive,
        b"\x01" + HUGE + bytes(8),
        "out of sequence",
    ),
    "message length": (MessageReader().receive, HUGE, "message is too large"),
    "message": (MessageReader().receive, bytes(7) + b"\x01\xff", "ends inside"),
    "snapshot length": (SnapshotHead().receive, HUGE, "snapshot message is too large"),
}


@pytest.mark.parametrize(("receive", "data", "reason"), NONSENSE.values(), ids=NONSENSE)
def test_malformed_stream_data_is_rejected_immediately(
    receive: Callable[[bytes], object], data: bytes, reason: str
) -> None:
    with pytest.raises(ValueError, match=reason):
        receive(data)
