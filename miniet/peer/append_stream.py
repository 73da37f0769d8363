"""The stream `msgapp`: APP messages, omitting the fields that both ends already know.

    0                                                link heartbeat
    1, entry count, (length, entry) ..., commit      goes on where the last one ended
    2, length, `raftpb.Message`                      a message in full

The first number is one byte, all others are 8 bytes, big-endian. Both ends remember the
term and index of the last entry, initially (0, 0). A message that follows that entry in
the same term is sent as kind 1; if it has no entries, it only carries a new commit
index.

    message                              sent as    remembered (term, index)
    term 2, after (1, 2): entry 3        2          (2, 3)
    term 2, after (2, 3): entries 4, 5   1          (2, 5)
    term 2, after (2, 5): none           1          (2, 5)
    term 2, after (2, 3): entry 4        2          (2, 4)      sent again
"""

from typing import Final

from miniet.peer.messages import MESSAGE_BYTES_MAX, decode_message, encode_message
from miniet.peer.parts import Parts
from miniet.raft.codec import decode_entry, encode_entry_head, entry_size
from miniet.raft.messages import Entry, Message, MessageType

_LINK_HEARTBEAT: Final = 0
_FOLLOWING: Final = 1
_FULL: Final = 2


class AppendWriter:
    """Encodes the APP messages of one connection."""

    link_heartbeat: Final = b"\x00"
    """The keepalive frame, which shows the peer that this end is alive."""

    def __init__(self) -> None:
        # Term and index of the last entry sent.
        self._term = 0
        self._index = 0

    def encode(self, message: Message) -> bytes:
        """Return the frame of an APP message."""
        entries = message.entries
        if not (
            message.index == self._index
            and message.log_term == self._term
            and message.term == self._term
        ):
            self._term = message.term
            self._index = entries[-1].index if entries else message.index
            encoded = encode_message(message)
            return b"\x02%b%b" % (len(encoded).to_bytes(8, "big"), encoded)
        self._index += len(entries)
        parts = [b"\x01", len(entries).to_bytes(8, "big")]
        for entry in entries:
            parts += (
                entry_size(entry).to_bytes(8, "big"),
                encode_entry_head(entry),
                entry.data,
            )
        parts.append(message.commit.to_bytes(8, "big"))
        return b"".join(parts)


# States of `AppendReader`: which field it expects next on the stream. They are plain
# ints for speed, because an enum member needs a lookup on each use.
_KIND: Final = 0
_ENTRY_COUNT: Final = 1
_ENTRY_LENGTH: Final = 2
_ENTRY: Final = 3
_COMMIT: Final = 4
_MESSAGE_LENGTH: Final = 5
_MESSAGE: Final = 6


class AppendReader:
    """Decodes the APP messages of one connection.

    Args:
        sender: the member at the other end.
        receiver: this member.

    ::

        KIND ─ 0 ─► KIND
         ├─ 1 ─► ENTRY_COUNT ─► (ENTRY_LENGTH ─► ENTRY) for each ─► COMMIT ─► KIND
         └─ 2 ─► MESSAGE_LENGTH ─► MESSAGE ─► KIND
    """

    def __init__(self, sender: int, receiver: int) -> None:
        self._sender = sender
        self._receiver = receiver
        # Term and index of the last entry received.
        self._term = 0
        self._index = 0
        self._parts = Parts()
        self._expected = _KIND
        self._size = 1  # size in bytes of the next expected part
        # State of the message being received, if it has the compact format (kind 1 in
        # the module docstring).
        self._entries: list[Entry] = []
        self._missing_count = 0
        self._entry_bytes = 0

    def receive(self, data: bytes) -> list[Message]:
        """Consume received bytes; return the messages that are now complete.

        Raises:
            ValueError: the bytes are not a valid `msgapp` stream; close the connection.
        """
        self._parts.add(data)
        messages: list[Message] = []
        while (part := self._parts.take(self._size)) is not None:
            message = self._take(part)
            if message is not None:
                messages.append(message)
        return messages

    def _take(self, part: memoryview) -> Message | None:
        """Consume the expected part; return a message if the part completes one."""
        expected = self._expected
        if expected == _ENTRY:
            self._add_entry(part)
            return None
        if expected == _KIND:
            self._begin(part[0])
            return None
        if expected == _MESSAGE:
            self._expect(_KIND, 1)
            return self._full_message(part)
        number = int.from_bytes(part, "big")
        if expected == _COMMIT:
            self._expect(_KIND, 1)
            return self._following_message(number)
        if expected == _ENTRY_COUNT:
            self._missing_count = number
            self._entry_bytes = 0
            self._expect_entry()
        else:
            self._entry_bytes += number
            if self._entry_bytes > MESSAGE_BYTES_MAX:
                raise ValueError(
                    "the peer's raft message is too large: at least "
                    f"{self._entry_bytes} bytes"
                )
            self._expect(_ENTRY if expected == _ENTRY_LENGTH else _MESSAGE, number)
        return None

    def _expect(self, expected: int, size: int) -> None:
        self._expected = expected
        self._size = size

    def _expect_entry(self) -> None:
        """Expect the next entry's length, or the commit index after the last entry."""
        has_more = self._missing_count > 0
        self._expect(_ENTRY_LENGTH if has_more else _COMMIT, 8)

    def _begin(self, kind: int) -> None:
        self._entry_bytes = 0
        if kind == _FOLLOWING:
            self._expect(_ENTRY_COUNT, 8)
        elif kind == _FULL:
            self._expect(_MESSAGE_LENGTH, 8)
        elif kind != _LINK_HEARTBEAT:
            raise ValueError(f"the peer sent a raft message of unknown type {kind}")

    def _add_entry(self, part: memoryview) -> None:
        entry = decode_entry(part)
        # Reject an out-of-sequence entry now, not at the end of the message. Otherwise
        # a peer could send many empty entries, which take far more memory than their
        # size on the wire.
        if entry.index != self._index + len(self._entries) + 1:
            raise ValueError(
                f"raft entry {entry.index} from the peer is out of sequence"
            )
        self._entries.append(entry)
        self._missing_count -= 1
        self._expect_entry()

    def _following_message(self, commit: int) -> Message:
        message = Message(
            MessageType.APP,
            to=self._receiver,
            sender=self._sender,
            term=self._term,
            log_term=self._term,
            index=self._index,
            entries=self._entries,
            commit=commit,
        )
        self._index += len(self._entries)
        self._entries = []
        return message

    def _full_message(self, part: memoryview) -> Message:
        message = decode_message(part)
        entries = message.entries
        self._term = message.term
        self._index = entries[-1].index if entries else message.index
        return message
