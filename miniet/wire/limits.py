"""`Limits`: all limits of a connection."""

from dataclasses import dataclass

KIB, MIB = 1 << 10, 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The limits for one client on one connection; etcd's values where etcd has any."""

    concurrent_streams_max: int = 2**32 - 1
    """Open calls. A further call is refused (REFUSED_STREAM); the client may retry."""
    header_list_bytes_max: int = 64 * KIB
    """Size of a call's headers as RFC 9113 counts it, with 32 extra bytes per header;
    also the size of an encoded header block with all its CONTINUATION frames."""
    message_bytes_max: int = 1_572_864 + 512 * KIB
    """Size of a request message."""
    received_bytes_max: int = 64 * MIB
    """Size of all messages of a connection that are incomplete, or complete but not yet
    taken by their handlers."""
    window_bytes: int = 2 * MIB + 64 * KIB
    """Bytes that a client may send on a stream before it must wait for more room."""
    connection_window_bytes: int = 16 * MIB
    """Bytes that a client may send on all streams before it must wait for more room."""
    ping_interval_min_s: float = 5.0
    """Shortest time between two pings without other traffic. A ping that comes earlier
    is a strike."""
    ping_strikes_max: int = 2
    """Strikes that a client may have; with one more its connection ends."""
    idle_ping_interval_min_s: float = 7200.0
    """Shortest time between two pings while no call is open."""
    resets_burst: int = 100_000
    """Calls that may arrive together with their reset before the connection ends. This
    stops the "rapid reset" attack. Calls that timed out while the server was stalled
    arrive in the same way."""
    resets_per_s: float = 1_000.0
    """Further such resets that a client may make per second."""
    idle_frames_burst: int = 10_000
    """Idle frames that a client may send at once before its connection ends. Idle
    frames do not advance any request: SETTINGS, PRIORITY, empty DATA and others."""
    idle_frames_per_s: float = 1_000.0
    """Further idle frames that a client may send per second."""
    idle_frames_per_message: int = 4
    """Further idle frames that a client may send for each message, or each frame of a
    long message, that it receives. Clients answer messages with a ping and with window
    updates for the stream and the connection. Each call allows as many."""
