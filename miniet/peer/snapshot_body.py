"""The body of `POST /raft/snapshot`: a SNAP message, then the bytes of a bbolt file.

length, 8 bytes, big-endian    `raftpb.Message`    database, to the end of the body
"""

from typing import Final

from miniet.peer.messages import decode_message, encode_message
from miniet.peer.parts import Parts
from miniet.raft.messages import Message

SNAPSHOT_MESSAGE_BYTES_MAX: Final = 64 * 1024 * 1024
"""Longest SNAP message, which has the member list; as in etcd from 3.6.14 on."""


def encode_snapshot_head(message: Message) -> bytes:
    """Return all of the body that comes before the database."""
    encoded = encode_message(message)
    return len(encoded).to_bytes(8, "big") + encoded


class SnapshotHead:
    """Reads the message at the beginning of such a body."""

    def __init__(self) -> None:
        self._parts = Parts()
        self._length = -1

    def receive(self, data: bytes) -> Message | None:
        """Take the next bytes; return the message once it is complete.

        Raises:
            ValueError: the bytes are not the beginning of a snapshot.
        """
        self._parts.add(data)
        if self._length < 0:
            self._length = self._parts.take_number()
            if self._length > SNAPSHOT_MESSAGE_BYTES_MAX:
                raise ValueError(
                    f"the peer's snapshot message is too large: {self._length} bytes"
                )
        encoded = None if self._length < 0 else self._parts.take(self._length)
        return None if encoded is None else decode_message(encoded)

    def take_rest(self) -> bytes:
        """Return the bytes of the database that came with the message."""
        return self._parts.take_rest()
