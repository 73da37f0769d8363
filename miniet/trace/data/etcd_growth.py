"""Estimate by how much a real etcd's RSS would grow, for budgets and traces."""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from miniet.common.units import MIB
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.predict import GoModel, profile_of
from miniet.memory.predict.calibration import HTTP_STREAM_BYTES, STREAM_STACK_BYTES
from miniet.memory.predict.process import defragmentation_copies, stacks
from miniet.trace.keys.key_tally import Name

GARBAGE_FACTOR = 2
"""With the default GOGC=100, the Go heap grows to twice its live objects."""
FROM_OLD_REVISION = "started at an old revision"
BY_VALUE = "value-sorted range"
"""The only kind of read for which miniet, like etcd, loads more data than it sends."""
OPEN_STREAMS = "open streams"
_CALL_BYTES, _PAIR_BYTES = 8192, 200
"""etcd's overhead in bytes. `_CALL_BYTES` is for the stack and stream of one call.
`_PAIR_BYTES` is for one decoded key-value pair, excluding its key and value."""
_WARM_UP_BYTES = 4 * MIB
_PUT_BUFFERS = 30
"""Large puts add buffers of about this many times the value size to etcd's memory.
Measured on etcd 3.6, by comparing puts of 900 kB with small puts."""
_FAN_OUT_SHARE = 0.65
"""Fraction of an event's per-watcher copies that are in memory at the same time. etcd
sends some copies before it encodes the last. Fitted to etcd 3.6."""
_JSON_COPIES = 5
"""Extra copies of a response in etcd's HTTP gateway, which decodes the response and
builds JSON in growing buffers."""


@dataclass(frozen=True, slots=True)
class Read:
    """A range request, or a response to a watcher, as etcd would serve it."""

    name: Name
    loaded_bytes: int
    sent_bytes: int
    kind: str = "range"
    is_json: bool = False
    pair_count: int = 0

    @property
    def heap_bytes(self) -> int:
        """Heap bytes that etcd holds for this read: decoded values and the response."""
        response_bytes = self.sent_bytes + self.pair_count * _PAIR_BYTES
        if self.kind == "watcher":
            response_bytes = round(_FAN_OUT_SHARE * response_bytes)
        copies = 1 + _JSON_COPIES * self.is_json
        # Do not count the decoded value of a single-key range. etcd encodes the
        # response immediately, so the decoded copy is short-lived.
        decoded_bytes = (
            0 if self.kind == "range" and self.pair_count == 1 else self.loaded_bytes
        )
        return _CALL_BYTES + decoded_bytes + copies * response_bytes


@dataclass(slots=True)
class Burst:
    """A spike in etcd's heap, from concurrent reads or from a defragmentation."""

    counts: Counts = field(default_factory=Counts)
    """The member's counts at about the time of the burst."""
    reads: Counter[Read] = field(default_factory=Counter)
    heap_bytes: int = 0


def heap_growth(release: str, before: Counts, after: Counts) -> dict[GoComponent, int]:
    """Return each Go component's growth in bytes, including its garbage."""
    profile = profile_of(release)
    model = GoModel(profile)
    old, new = model.step(before).components, model.step(after).components
    growth = {c: GARBAGE_FACTOR * (new[c].likely - old[c].likely) for c in GoComponent}
    stack_bytes = stacks(after, profile).likely - stacks(before, profile).likely
    # Undo the garbage factor for connections. Much of their buffers is never written
    # to, and so never becomes resident.
    growth[GoComponent.CONNECTIONS] //= GARBAGE_FACTOR
    growth[GoComponent.CONNECTIONS] += stack_bytes
    return growth


def buffer_bytes(put_bytes: int, put_squares: int) -> int:
    """Estimate etcd's growth in bytes from warming up and from buffering large puts.

    The model in `heap_growth` covers neither, because `Counts` does not show them.

    Args:
        put_bytes, put_squares: the `Usage` fields of the same names.
    """
    typical_bytes = put_squares // max(put_bytes, 1)
    return _WARM_UP_BYTES + min(_PUT_BUFFERS * typical_bytes, 2 * put_bytes)


def defragmentation(counts: Counts) -> Burst:
    """Estimate etcd's memory spike for the last defragmentation.

    The spike is the copied pages plus the new file, which bbolt maps beside the old
    one. `counts` must describe the new file.
    """
    copied_bytes = defragmentation_copies(counts).likely
    return Burst(counts, heap_bytes=copied_bytes + counts.backend_opened_bytes)


def peak_growth(
    release: str,
    start: Counts,
    moments: Iterable[Counts],
    bursts: Mapping[str, Burst],
    mapped_bytes: int,
    stream_count: int = 0,
) -> tuple[int, str]:
    """Estimate etcd's highest RSS growth since the counts `start`.

    Args:
        moments: the counts at other times when the RSS may have peaked.
        bursts: short spikes in etcd's heap, by name; each may also be the peak.
        mapped_bytes: the growth of the backend's resident pages on miniet.
        stream_count: the peak number of new gRPC streams that are not watch streams.
    Returns:
        The growth in bytes, and the cause of most of it: a burst's name,
            `OPEN_STREAMS`, or "" if there is no main cause.
    """
    is_new = profile_of(release).release.returns_write_buffers
    # `STREAM_STACK_BYTES` is for the three goroutines of a watch stream. Other streams
    # have one.
    stack_bytes = STREAM_STACK_BYTES[is_new] // 3
    each_bytes = GARBAGE_FACTOR * HTTP_STREAM_BYTES[is_new] + stack_bytes
    peaks = []
    for name, burst in (*(("", Burst(c)) for c in moments), *bursts.items()):
        # Do not count the responses in flight twice: `bursts` already includes them.
        counts = replace(burst.counts, response_in_flight_bytes=0)
        growth = heap_growth(release, start, counts)
        growth[GoComponent.REQUESTS] = max(
            growth[GoComponent.REQUESTS], burst.heap_bytes
        )
        # A read makes the pages of all values that it loads resident.
        pages_bytes = max([mapped_bytes, *(read.loaded_bytes for read in burst.reads)])
        call_count = max(counts.calls_in_flight - start.calls_in_flight, 0)
        stream_bytes = each_bytes * min(call_count, stream_count)
        total = max(sum(growth.values()) + pages_bytes + stream_bytes, 0)
        most_bytes, cause = max((burst.heap_bytes, name), (stream_bytes, OPEN_STREAMS))
        peaks.append((total, cause if 2 * most_bytes > total else ""))
    return max(peaks)
