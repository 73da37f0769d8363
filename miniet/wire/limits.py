"""`Limits`: all limits of a connection."""

from dataclasses import dataclass

KIB, MIB = 1 << 10, 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The limits for one client connection.

    The defaults are etcd's, where it has any.
    """

    concurrent_streams_max: int = 2**32 - 1
    """Maximum open calls. Further calls get REFUSED_STREAM, and the client may
    retry."""
    header_list_bytes_max: int = 64 * KIB
    """Maximum size of a call's headers as RFC 9113 counts it (32 extra bytes per
    header).

    It also limits an encoded header block with all its CONTINUATION frames.
    """
    message_bytes_max: int = 1_572_864 + 512 * KIB
    """Maximum size of a request message."""
    received_bytes_max: int = 64 * MIB
    """Maximum total size of a connection's buffered request messages.

    This includes incomplete messages, and complete ones that no handler has consumed
    yet.
    """
    window_bytes: int = 2 * MIB + 64 * KIB
    """The flow-control window of each stream, for data from the client."""
    connection_window_bytes: int = 16 * MIB
    """The flow-control window of the whole connection, for data from the client."""
    ping_interval_min_s: float = 5.0
    """Minimum time between two pings without other traffic. An earlier ping is a
    strike."""
    ping_strikes_max: int = 2
    """Allowed number of too-early pings (strikes); one more ends the connection."""
    idle_ping_interval_min_s: float = 7200.0
    """Minimum time between two pings while no call is open."""
    resets_burst: int = 100_000
    """How many calls a client may reset immediately, in a burst, before its connection
    ends.

    This stops the "rapid reset" attack. Calls that timed out while the server was
    stalled also arrive together with their resets.
    """
    resets_per_s: float = 1_000.0
    """Rate at which the allowance of `resets_burst` refills, per second."""
    idle_frames_burst: int = 10_000
    """How many idle frames a client may send in a burst before its connection ends.

    Idle frames do not advance any request: SETTINGS, PRIORITY, empty DATA and others.
    """
    idle_frames_per_s: float = 1_000.0
    """Rate at which the allowance of `idle_frames_burst` refills, per second."""
    idle_frames_per_message: int = 4
    """How much each message to the client raises its allowance of idle frames.

    Clients react to a message with a ping, and with window updates for the stream and
    the connection. Each frame of a long message, and each new call, raises the
    allowance by the same amount.
    """
