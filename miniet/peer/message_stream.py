"""The stream `message`: raft messages other than APP, which has its own stream.

    length, 8 bytes, big-endian    `raftpb.Message`

A heartbeat from node 0 to node 0 is the link heartbeat.
"""

from typing import Final

from miniet.peer.messages import MESSAGE_BYTES_MAX, decode_message, encode_framed
from miniet.peer.parts import Parts
from miniet.raft.messages import NO_NODE, Message, MessageType


class MessageWriter:
    """Encodes the messages of one connection."""

    link_heartbeat: Final = encode_framed(Message(MessageType.HEARTBEAT))
    """The keepalive frame, which shows the peer that this end is alive."""

    def encode(self, message: Message) -> bytes:
        """Return the frame of a message."""
        return encode_framed(message)


class MessageReader:
    """Decodes the messages of one connection."""

    def __init__(self) -> None:
        self._parts = Parts()
        self._length = -1  # of the incoming message, in bytes; -1: not known yet

    def receive(self, data: bytes) -> list[Message]:
        """Consume received bytes; return the messages that are now complete.

        Raises:
            ValueError: the bytes are not a stream of messages; close the connection.
        """
        parts = self._parts
        parts.add(data)
        messages: list[Message] = []
        while True:
            if self._length < 0:
                self._length = parts.take_number()
                if self._length < 0:
                    return messages
                if self._length > MESSAGE_BYTES_MAX:
                    raise ValueError(
                        f"the peer's raft message is too large: {self._length} bytes"
                    )
            encoded = parts.take(self._length)
            if encoded is None:
                return messages
            self._length = -1
            message = decode_message(encoded)
            if message.type != MessageType.HEARTBEAT or message.sender != NO_NODE:
                messages.append(message)
