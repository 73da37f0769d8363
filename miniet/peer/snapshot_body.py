"""The body of `POST /raft/snapshot`: a SNAP message, then the bytes of a bbolt file.

length, 8 bytes, big-endian    `raftpb.Message`    database, to the end of the body
"""

from typing import Final

from miniet.peer.messages import decode_message
from miniet.peer.parts import Parts
from miniet.raft.messages import Message

SNAPSHOT_MESSAGE_BYTES_MAX: Final = 64 * 1024 * 1024
"""Maximum size of a SNAP message, which contains the member list. etcd has the same
limit from 3.6.14 on."""


class SnapshotHead:
    """Reads the SNAP message at the start of a `POST /raft/snapshot` body."""

    def __init__(self) -> None:
        self._parts = Parts()
        self._length = -1

    def receive(self, data: bytes) -> Message | None:
        """Consume received bytes; return the message once it is complete.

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
        """Return the database bytes that were received along with the message."""
        return self._parts.take_rest()
