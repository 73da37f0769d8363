"""Split the live heap into parts: the raft log, the keyIndex, watchers and so on.

Each part starts with a *claim*: its likely size, computed from counts and traffic. A
heap profile or tracemalloc can replace the claims.

The live heap may exceed the sum of the claims. The excess is attributed to a part only
in these cases:

- Only one part could hold the excess. That part was seen to be active, or its upper
  bound is close to the excess.
- Only one part was seen to be active, and it was active at the last garbage collection.
- The raft log is the first suspect, and the member was restarted with lowered raft log
  flags, so it replayed a longer WAL.

Otherwise the excess stays unexplained, with a list of suspects.

No estimate exceeds a physical bound or replaces a current measurement.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from miniet.common.units import MIB
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.heap_owners import PART_OF
from miniet.diagnosis.doctor.operations import OPERATIONS
from miniet.diagnosis.doctor.thresholds import (
    CLOSE_FACTOR,
    NOISE_BYTES,
    NOISE_SHARE,
    SUSPECT_SHARE,
)
from miniet.memory.components import COUNTERPARTS, GoComponent
from miniet.memory.estimate import estimated_bytes
from miniet.memory.go_numbers import go_integer
from miniet.memory.go_sizes import ALLOCATION_FACTOR, mixed_bytes
from miniet.memory.parts import Entry, Method, Part
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.history import History
from miniet.memory.predict.live_heap import live_heap, structure_bytes
from miniet.probe.metrics import STARTED
from miniet.releases import TOKEN_TTL_S

_TOKEN_BYTES = 170
"""Heap for a simple token, its user name, and their entries in two maps."""
_CALL_BYTES = 5_000
"""Heap for the HTTP/2 stream, the metadata and the contexts of an open call."""
_CALL_BYTES_MAX = 32_000
"""Upper bound on the heap of one open gRPC call. It includes the call's last request
and, before etcd 3.5, the call's copy of the backend's read buffer."""
_V2_NODE_BYTES = 300
"""Heap for a node of the v2 store, without its key and value."""
_BACKLOG_COPIES = 2
"""Each watcher that catches up holds two copies of the history: decoded and encoded."""
_V2_COPIES = 2
"""Copies of the v2 data: the store itself, and its JSON in the latest raft snapshot."""
_UNBOUNDED = 1 << 60
_GUESS_BYTES = 16 * MIB
"""Cap on the guessed total size of the raft entries replayed at startup. They may all
be small, so the guess alone must never be large enough to cause a finding."""
_PROFILE = "heap profile"
_LOG = "raft_payload_bytes"


@dataclass(frozen=True, slots=True)
class Suspect:
    """A part that may hold unexplained heap, or may have caused a peak."""

    part: Part
    size_bytes: int
    """The most bytes that the part can explain, given the evidence."""


@dataclass(frozen=True, slots=True)
class Heap:
    """The live heap by part, and the parts that might hold any unexplained bytes."""

    entries: list[Entry]
    suspects: tuple[Suspect, ...] = ()


@dataclass(frozen=True, slots=True)
class _Room:
    """An upper bound on the heap that one part, such as the raft log, could hold.

    is_shown: True if the evidence shows that the part was active; False if the evidence
        only fails to rule that out.
    is_current: the part was active at the last garbage collection.
    """

    part: Part
    size_bytes: int
    is_shown: bool = False
    is_current: bool = False


def split_heap(facts: Facts) -> Heap:
    """Return the parts of the live heap, without goroutine stacks."""
    claims = {entry.part: entry for entry in _claims(facts)}
    if facts.is_miniet:
        return Heap(list((claims | _traced(facts, claims)).values()))
    go, live = facts.capture.go, facts.live_heap_bytes
    # Use the heap profile only if it covers about half of the live heap or more. A
    # smaller profile must have been taken at another time.
    if facts.profiled:
        entries = _profiled(facts, claims)
        if max(total(entries), facts.profiled.total()) >= (live - NOISE_BYTES) / 2:
            return Heap(entries)
    if go is None:
        return Heap(list(claims.values()))
    rest = live - total(claims.values())
    if rest <= 0:
        # Scale the likely sizes down, because their sum is at least the live heap. Go
        # measured the live heap at the last GC, and some parts may have grown since
        # then: those that were measured or counted exactly, and a raft log that was
        # never truncated. For these parts, the sum may exceed the live heap, up to the
        # allocated heap.
        known = total(e for e in claims.values() if e.method is not Method.ESTIMATED)
        room = min(go.heap_alloc_bytes, max(live, known + fitted.FIXED_BYTES))
        if _has_all_writes(facts) or not live:
            room = go.heap_alloc_bytes
        return Heap(fit(list(claims.values()), room))
    rooms = []
    if rest > max(NOISE_BYTES, NOISE_SHARE * live):
        least = SUSPECT_SHARE * rest
        rooms = [room for room in _rooms(facts, claims) if room.size_bytes >= least]
        rivals = [r for r in rooms if r.is_shown or not facts.has_new_log_flags]
        if not rivals and _is_replay_garbage(facts, rest):
            return Heap(list(claims.values()))
    suspects = tuple(Suspect(room.part, min(rest, room.size_bytes)) for room in rooms)
    owner = _owner(rooms, rest)
    if facts.has_new_log_flags and rooms and rooms[0].part is Part.RAFT_LOG:
        # Blame the raft log: startup replayed a WAL that was written before the raft
        # log flags were lowered.
        owner = owner or rooms[0]
    if owner and not (owner.part is Part.RANGES and facts.may_mistake_garbage):
        part, more = owner.part, min(rest, owner.size_bytes)
        size = more + (claims[part].size_bytes if part in claims else 0)
        basis = "the otherwise unexplained heap, and the traffic"
        claims[part] = Entry(part, size, Method.ESTIMATED, basis)
        rest, suspects = rest - more, ()
    unexplained = Entry(Part.UNEXPLAINED, rest, Method.ESTIMATED, "")
    return Heap([*claims.values(), unexplained], suspects)


def total(entries: Iterable[Entry]) -> int:
    """Return the total size of these ledger entries, in bytes."""
    return sum(entry.size_bytes for entry in entries)


def fit(entries: list[Entry], room: int) -> list[Entry]:
    """Shrink `entries` so that their sizes add up to at most `room` bytes.

    The entries whose sizes come from the least reliable `Method` shrink first.
    """
    for method in reversed(Method):
        excess = total(entries) - room
        own = total(entry for entry in entries if entry.method is method)
        if excess > 0 and own:
            left = max(0, own - excess)
            known = method if excess <= NOISE_SHARE * own else Method.ESTIMATED
            entries = [
                replace(entry, size_bytes=entry.size_bytes * left // own, method=known)
                if entry.method is method
                else entry
                for entry in entries
            ]
    return entries


def _claims(facts: Facts) -> Iterator[Entry]:
    """Yield the likely heap size of the raft log, the keyIndex and other parts.

    The sizes are computed from the member's counts and traffic.
    """
    counts = facts.counts
    model = _python_model(facts) if facts.is_miniet else _go_model(facts)
    method = Method.ESTIMATED if facts.is_miniet else Method.COUNTED
    # What compactions have left in etcd's keyIndex shows only in a heap profile.
    is_cut = counts.compact_revision > 0 and not facts.is_miniet
    for component, basis in (
        (
            GoComponent.MVCC,
            "size after a restart" if is_cut else "key and revision counts",
        ),
        (GoComponent.LEASE, "lease count"),
        (GoComponent.WATCH, "watcher and stream counts"),
        (GoComponent.CONNECTIONS, "connection count"),
    ):
        yield Entry(PART_OF[component], model[component], method, basis)
    if facts.knows("backend_size_bytes") and not facts.is_miniet:
        peers = fitted.PEER_BYTES * facts.peer_count
        fixed = model[GoComponent.WAL] + model[GoComponent.FIXED] + peers
        buffers = fixed + model[GoComponent.BACKEND]
        yield Entry(Part.BUFFERS, buffers, Method.ESTIMATED, "memory model")
    if calls := facts.open_call_counts.total():
        yield Entry(Part.OPEN_CALLS, calls * _CALL_BYTES, method, "open call count")
    yield _raft_log(facts)
    yield _backlog(facts)
    yield _v2_store(facts)
    in_flight = counts.response_in_flight_bytes
    yield Entry(Part.RANGES, in_flight, Method.MEASURED, "server statistics")
    if not facts.setting("auth-token").startswith("jwt"):
        # Estimate the unexpired tokens, assuming that logins arrived at an even rate.
        ttl_s = go_integer(facts.setting("auth-token-ttl")) or TOKEN_TTL_S
        tokens = int(facts.login_count * ttl_s / max(ttl_s, facts.uptime_s))
        size = tokens * _TOKEN_BYTES
        yield Entry(Part.AUTH_TOKENS, size, Method.ESTIMATED, "login count")


def _go_model(facts: Facts) -> dict[str, int]:
    """Return the modeled heap bytes of each `GoComponent`, without pending events."""
    counts = replace(facts.counts, pending_event_count=0, held_event_count=0)
    history = History(facts.profile)
    history.see(counts, is_restarted=facts.is_restarted, rested_s=0)
    bands = live_heap(counts, facts.profile, history)
    model = {name: band.likely for name, band in bands.items()}
    is_new = facts.release.returns_write_buffers
    streams = counts.stream_count * fitted.HTTP_STREAM_BYTES[is_new]
    model[GoComponent.WATCH] += streams
    model[GoComponent.CONNECTIONS] -= streams
    return model


def _python_model(facts: Facts) -> dict[str, int]:
    """Return a miniet server's modeled heap bytes, keyed by `GoComponent`."""
    idle = replace(
        facts.counts, held_event_count=0, held_event_bytes=0, response_in_flight_bytes=0
    )
    sizes = estimated_bytes(idle)
    return {go[0]: sizes[component] for component, go in COUNTERPARTS.items() if go}


def _has_all_writes(facts: Facts) -> bool:
    """Return whether the raft log holds exactly the entries applied since startup.

    That is the case if it was never truncated, and nothing was replayed from the WAL.
    """
    return not facts.is_restarted and facts.log_count >= facts.applied_count - 1


def _is_replay_garbage(facts: Facts, rest: int) -> bool:
    """Return whether `rest` unexplained heap bytes are truncated raft entries.

    At startup, etcd loads the whole WAL since the last snapshot, and then truncates the
    raft log. Go reports the dropped entries as live until its next collection.
    """
    counts = facts.counts
    is_truncated = counts.raft_first_index <= counts.raft_snapshot_index
    is_stale = (
        0 < facts.uptime_s < fitted.FORCED_COLLECTION_S and facts.written_bytes < rest
    )
    return facts.is_restarted and facts.is_log_read and is_truncated and is_stale


def _raft_log(facts: Facts) -> Entry:
    count, payload = facts.log_count, facts.counts.raft_payload_bytes
    if facts.is_log_read and facts.is_miniet:
        size = _python_model(facts)[GoComponent.RAFT]
        return Entry(Part.RAFT_LOG, size, Method.COUNTED, "entry sizes")
    method, basis = Method.COUNTED, "WAL"
    if not facts.is_log_read:
        method, basis = Method.ESTIMATED, "mean entry size"
        if facts.evidence.metrics:
            payload = facts.log_payload_bytes(count)
            replayed = max(0, count - facts.applied_count) * facts.mean_record_bytes
            payload += min(replayed, facts.counts.backend_in_use_bytes, _GUESS_BYTES)
        payload = min(payload, count * facts.request_bytes_max)
    data_bytes = facts.is_log_read * facts.counts.raft_data_bytes
    counts = replace(
        facts.counts,
        raft_entry_count=count,
        raft_payload_bytes=payload,
        raft_data_bytes=data_bytes or mixed_bytes(payload, count),
    )
    size = structure_bytes(GoComponent.RAFT, counts, facts.profile).likely
    return Entry(Part.RAFT_LOG, size, method, basis)


def _backlog(facts: Facts) -> Entry:
    counts, part = facts.counts, Part.WATCH_BACKLOG
    if facts.knows("held_event_bytes"):
        return Entry(part, counts.held_event_bytes, Method.MEASURED, "event sizes")
    # Count each pending event once, not once per watcher, because watchers of the same
    # keys share the event in memory.
    events = max(0, counts.pending_event_count) // max(1, counts.watcher_count)
    size = min(events * facts.mean_put_bytes, facts.written_bytes)
    return Entry(part, size, Method.ESTIMATED, "pending events")


def _v2_store(facts: Facts) -> Entry:
    saved = _snapshot_file_bytes(facts) or 0
    size = _V2_COPIES * saved if saved > MIB else 0
    return Entry(Part.V2_STORE, size, Method.ESTIMATED, "size of the .snap file")


def _snapshot_file_bytes(facts: Facts) -> int | None:
    """Return the size of the `.snap` file, which holds the v2 store, if it is known."""
    wal, log = facts.evidence.wal, facts.evidence.log
    if wal is not None:
        return wal.snapshot_file_bytes or 0
    events, started_s = log.events if log else (), facts.total(STARTED)
    loaded = (e for e in reversed(events) if e.kind == "v2_store_loaded")
    return next((e.value for e in loaded if (e.time_s or 0) >= started_s), None)


def _owner(rooms: list[_Room], rest: int) -> _Room | None:
    """Choose which of the suspects in `rooms` holds `rest` unexplained heap bytes.

    Return None if the evidence does not single out one suspect.
    """
    shown = [room for room in rooms if room.is_shown]
    if len(shown) == 1 and (shown[0].is_current or len(rooms) == 1):
        return shown[0]
    if len(rooms) == 1 and rooms[0].size_bytes <= CLOSE_FACTOR * rest:
        return rooms[0]
    return None


def _rooms(facts: Facts, claims: dict[Part, Entry]) -> Iterator[_Room]:
    """Yield how many bytes each part could hold beyond its likely size."""
    for room in _upper_bounds(facts):
        claimed = claims[room.part].size_bytes if room.part in claims else 0
        yield replace(room, size_bytes=room.size_bytes - claimed)


def _upper_bounds(facts: Facts) -> Iterator[_Room]:
    """Yield an upper bound on the heap of each part whose size no metric reports.

    The order ranks the suspects for unexplained heap: the rarer a part's symptoms are,
    the earlier the part comes.
    """
    counts = facts.counts
    other_bytes = facts.written_bytes - counts.put_bytes_total
    backlog = _BACKLOG_COPIES * facts.replayed_bytes_max
    if facts.has_backlog:
        stored = max(facts.written_bytes, counts.backend_in_use_bytes)
        backlog = _BACKLOG_COPIES * stored * max(1, counts.watcher_count)
    yield _Room(Part.WATCH_BACKLOG, backlog, facts.has_backlog)
    calls = facts.open_call_counts.total() * _CALL_BYTES_MAX
    yield _Room(Part.OPEN_CALLS, calls, is_shown=True)
    if writes := facts.v2_write_count:
        yield _Room(Part.V2_STORE, _V2_COPIES * (other_bytes + writes * _V2_NODE_BYTES))
    if facts.evidence.context.embedded_in:
        yield _Room(Part.HOST_PROGRAM, _UNBOUNDED)
    operations = []
    for part, operation in OPERATIONS.items():
        seen = operation.activity(facts)
        most = round(seen.held_bytes_max)
        operations.append(_Room(part, most, seen.is_shown, seen.is_current))
    yield from (room for room in operations if room.is_shown)
    if not facts.is_log_read:
        entries = min(facts.full_log_count, counts.raft_last_index or _UNBOUNDED)
        most = entries * facts.request_bytes_max
        written = round(ALLOCATION_FACTOR * facts.written_bytes)
        most = most if facts.has_replayed_log else min(most, written)
        yield _Room(Part.RAFT_LOG, most)
    yield from (room for room in operations if not room.is_shown)
    # Startup may have loaded v2 keys. No metric counts those, so the v2 store's size
    # has no upper bound.
    is_open = _snapshot_file_bytes(facts) is None and not facts.v2_write_count
    has_v2 = facts.release.writes_v2_facts and not facts.evidence.context.kubernetes
    if is_open and has_v2 and facts.is_restarted:
        yield _Room(Part.V2_STORE, _UNBOUNDED)


def _beyond_log(facts: Facts, excess: int) -> Part | None:
    """Return what retains raft entries outside the raft log; None if nothing does.

    The candidates are a slow peer and the sending of a snapshot. `excess` is the number
    of bytes of raft entries that the heap profile shows beyond the raft log's expected
    size.
    """
    for part in (Part.SLOW_PEER, Part.SNAPSHOT_SEND):
        seen = OPERATIONS[part].activity(facts)
        is_possible = seen.is_current or (seen.is_shown and facts.is_log_read)
        if is_possible and excess > NOISE_BYTES:
            return part
    return None


def _profiled(facts: Facts, claims: dict[Part, Entry]) -> list[Entry]:
    """Return the size of the raft log and each other part from the heap profile.

    A profile is only a sample, and may be two garbage collections old. So if a part's
    size in `claims` was measured or counted, and is larger, that size is used instead.
    The end of this function has further cases in which the raft log's size comes from
    `claims`.
    """
    sizes = facts.profiled
    fixed = min(sizes[Part.UNEXPLAINED], fitted.FIXED_BYTES)
    sizes[Part.UNEXPLAINED] -= fixed
    sizes[Part.BUFFERS] += fixed
    if calls := claims.get(Part.OPEN_CALLS):
        # gRPC allocates the same objects for every method, so the profile attributes
        # the memory of open calls to watchers and connections. Move it back to the open
        # calls.
        for part in (Part.WATCHERS, Part.CONNECTIONS):
            spare = max(0, sizes[part] - claims[part].size_bytes)
            moved = min(spare, calls.size_bytes - sizes[Part.OPEN_CALLS])
            sizes[part] -= moved
            sizes[Part.OPEN_CALLS] += moved
    if facts.knows("connection_count", "stream_count"):
        # The transport allocates an HTTP/2 stream before it knows the method, so the
        # profile attributes watch streams to connections. Move them to the watchers.
        streams = facts.counts.stream_count * max(fitted.HTTP_STREAM_BYTES)
        spare = sizes[Part.CONNECTIONS] - claims[Part.CONNECTIONS].size_bytes
        moved = max(0, min(streams, spare))
        sizes[Part.CONNECTIONS] -= moved
        sizes[Part.WATCHERS] += moved
    # A profile without call stacks shows which function allocated memory, but not which
    # part retains it, so its sizes count only as estimates.
    heap = facts.evidence.heap
    method = Method.ESTIMATED if heap and not heap.has_callers else Method.SAMPLED
    entries = {
        part: Entry(part, size, method, _PROFILE) for part, size in sizes.items()
    }
    entries |= {
        part: claim
        for part, claim in claims.items()
        if claim.method is not Method.ESTIMATED and claim.size_bytes > sizes[part]
    }
    log = claims[Part.RAFT_LOG]
    excess = sizes[Part.RAFT_LOG] - log.size_bytes
    if part_beyond := _beyond_log(facts, excess):
        entries[part_beyond] = Entry(part_beyond, excess, Method.ESTIMATED, _PROFILE)
    go = facts.capture.go
    allocated_since = go.heap_alloc_bytes - sizes.total() if go else 0
    is_newer = 0 < -excess <= allocated_since + NOISE_BYTES and _has_all_writes(facts)
    # Prefer the raft log's size as read from the WAL, with one exception. If the log's
    # first index was guessed, that size can miss many writes, so a much larger size in
    # the profile takes priority.
    is_read = facts.is_log_read and (excess <= NOISE_BYTES or facts.is_exact(_LOG))
    if part_beyond or is_newer or is_read or _is_replay_garbage(facts, excess):
        entries[Part.RAFT_LOG] = log
    found = list(entries.values())
    return fit(found, go.heap_alloc_bytes) if go and go.heap_alloc_bytes else found


def _traced(facts: Facts, claims: dict[Part, Entry]) -> dict[Part, Entry]:
    """Return what tracemalloc measured in a miniet server."""
    traced = facts.capture.traced
    if traced is None:
        return {}
    sizes = {Part.TRACING: traced.tracer_bytes}
    for component, counterparts in COUNTERPARTS.items():
        part = PART_OF[counterparts[0]] if counterparts else Part.BUFFERS
        sizes[part] = sizes.get(part, 0) + traced.bytes_by_component.get(component, 0)
    # Tracing that began after startup has missed allocations, so its sizes are only
    # lower bounds.
    is_complete = facts.setting("memory-trace") == "true"
    return {
        part: Entry(part, size, Method.MEASURED, "tracemalloc")
        for part, size in sizes.items()
        if is_complete or part not in claims or size >= claims[part].size_bytes
    }
