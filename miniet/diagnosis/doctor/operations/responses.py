"""Operations that hold responses: ranges, deletes, watch fan-out and slow readers."""

from collections.abc import Iterator, Sequence
from math import inf

from miniet.common.units import MIB, counted, number, rough_size, size
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.operations.model import Activity, Operation
from miniet.diagnosis.doctor.thresholds import (
    FAN_OUT_MIN,
    LARGE_MEAN_BYTES,
    LARGE_RESPONSE_BYTES,
    NAMES_SHOWN,
    STUCK_RANGES,
)
from miniet.diagnosis.evidence.model import RequestGroup
from miniet.memory.parts import Part
from miniet.memory.predict.calibration import READ_COPIES
from miniet.probe.metrics import STARTED

_PAGE_KEY_COUNTS = (500, 200, 100, 50, 20, 10)
"""Page sizes to advise, in keys, starting with the 500 that Kubernetes uses."""
_READ_BYTES_PER_S_MAX = 10e9
"""About the speed of a plain memory copy, which no read of the backend reaches."""
_STAYS = "This finding stays until etcd restarts."


def _ranges(facts: Facts) -> Activity:
    largest = facts.concurrent_range_bytes
    running = facts.open_calls("Range")
    # A sorted, filtered or keys-only range loads all values, however little it returns.
    loaded = max(
        sum(g.count * facts.discarded_bytes(g) for g in facts.logged_ranges),
        facts.profiled_discarded_bytes,
        (running >= STUCK_RANGES) * running * facts.counts.backend_in_use_bytes,
    )
    # The heap profile's total of all range allocations is only an upper bound, and can
    # far exceed their peak. Ignore it if the WAL replay at startup can explain the
    # heap's spike.
    allocated = 0 if facts.has_replayed_long_wal else facts.allocated[Part.RANGES]
    peak = max(READ_COPIES * max(facts.range_bytes_max, largest), allocated, loaded)
    if not facts.has_large_reads:
        held = max(loaded, facts.range_bytes - facts.replayed_bytes_max)
        return Activity(held_bytes_max=held, peak_bytes_max=peak / READ_COPIES)
    return Activity(
        held_bytes_max=max(loaded, READ_COPIES * facts.range_bytes_max),
        peak_bytes_max=peak,
        measured_bytes=round(READ_COPIES * largest),
        estimated_bytes=max(
            (_keys_only_bytes(facts, each) for each in facts.logged_ranges), default=0
        ),
        is_shown=True,
        is_current=_ended_after_collection(facts, facts.logged_ranges),
    )


def _keys_only_bytes(facts: Facts, group: RequestGroup) -> int:
    """Return the value bytes that one unpaginated keys-only read of `group` loaded.

    Return 0 if the read has a limit, is not keys-only, or preceded the last startup.
    Also return 0 if it ended too quickly to have loaded the present values, which
    means that they were smaller then.
    """
    is_older = (group.last_s or inf) < facts.total(STARTED)
    # A read with a limit is already paginated.
    is_whole_list = group.is_keys_only and not group.has_limit
    if is_older or not (is_whole_list and facts.release.reads_values_for_keys):
        return 0
    listed = facts.listed_bytes(group)
    return listed if listed <= _READ_BYTES_PER_S_MAX * group.duration_s_max else 0


def _range_signs(facts: Facts) -> Iterator[str]:
    if facts.logged_ranges:
        yield from _logged(facts.logged_ranges, "slow read")
        return
    if (largest := facts.concurrent_range_bytes) >= LARGE_RESPONSE_BYTES:
        yield f"At least {size(largest)} of responses were in memory at one time."
    if facts.range_bytes:
        # No metric splits the response bytes by method.
        calls = {m: facts.accepted_calls(m) for m in ("Range", "RangeStream", "Txn")}
        names = " and ".join(counted(n, f"{m} call") for m, n in calls.items() if n)
        yield f"{names} returned about {rough_size(facts.range_bytes)} since startup."
    if discarded := facts.profiled_discarded_bytes:
        yield (
            f"The heap profile shows that reads loaded {rough_size(discarded)} more "
            "than they returned, as sorts, filters and keys-only lists do."
        )
    if (running := facts.open_calls("Range")) >= STUCK_RANGES:
        yield f"{counted(running, 'Range call')} are in progress."
    if facts.accepted_calls("DeleteRange") and largest < LARGE_RESPONSE_BYTES:
        yield "Deletes with prev_kv may have returned a part of that."
    if not facts.allocated and facts.counts.watcher_count >= FAN_OUT_MIN:
        yield (
            "Large values that went to many watchers would look the same; a heap "
            "profile shows the difference."
        )
    if facts.evidence.log is None and not facts.is_miniet:
        yield "Add etcd's log to see the client and prefix of slow reads."


def _range_remedy(facts: Facts) -> str:
    limit = _page_key_count(facts)
    change = f"paginate (limit={limit})"
    for group in facts.logged_ranges[:1]:
        if group.is_sorted:
            return (
                "Make the client omit sort_order if it needs ascending keys, which is "
                "the default order. Otherwise it must sort or filter a smaller range, "
                f"or read pages in key order (limit={limit}) and sort them itself."
            )
        if group.is_keys_only and facts.discarded_bytes(group):
            change = f"paginate its keys-only lists (limit={limit})"
        elif group.has_limit:
            change = f"read smaller pages (limit={limit}), fewer at a time,"
        elif group.method == "Txn":
            change = f"paginate the ranges in its transactions (limit={limit})"
    if facts.evidence.context.kubernetes:
        return (
            "Find the client in kube-apiserver's audit log (verb list), and make it "
            f"{change} or use an informer. If it is not there, look for a probe or a "
            "script that calls etcd directly."
        )
    advice = f"Make the client {change.rstrip(',')}."
    if facts.logged_ranges or facts.concurrent_range_bytes:
        return advice
    return (
        f"{advice} No source shows the size of single responses: if they are small "
        "already, look for a client that sorts or filters, or has stopped reading."
    )


def _page_key_count(facts: Facts) -> int:
    """Return how many of the listed keys fit into a page of about 1 MiB."""
    each, keys = facts.mean_record_bytes, facts.evidence.keys
    if keys is not None and keys.prefixes.rows:
        most = max(
            (row.counts for row in keys.prefixes.rows), key=lambda c: c.value_bytes
        )
        each = most.value_bytes // max(1, most.key_count)
    for group in facts.logged_ranges[:1]:
        if group.response_count_max and not facts.discarded_bytes(group):
            each = group.response_bytes_max // group.response_count_max
    return next((n for n in _PAGE_KEY_COUNTS if n * each <= MIB), _PAGE_KEY_COUNTS[-1])


def _unread(facts: Facts) -> Activity:
    held = facts.profiled[Part.UNREAD]
    if not held:
        return Activity()
    most = max(held, READ_COPIES * facts.sent_bytes)
    return Activity(
        held_bytes_max=most,
        peak_bytes_max=facts.heap_factor * most,
        measured_bytes=held,
        is_shown=True,
        is_current=True,
    )


def _unread_signs(facts: Facts) -> Iterator[str]:
    if count := facts.attribution.unread_count:
        each = rough_size(facts.profiled[Part.UNREAD] / count)
        yield (
            f"The heap profile shows about {counted(count, 'encoded response')} of "
            f"{each} each, whose calls have ended."
        )


def _deletes(facts: Facts) -> Activity:
    calls, largest = facts.accepted_calls("DeleteRange"), facts.concurrent_delete_bytes
    # Metrics do not split response bytes by method, so they can be attributed to
    # deletes only if there were no reads.
    is_only = not facts.read_count and facts.unary_bytes > LARGE_MEAN_BYTES * calls > 0
    if not facts.has_large_deletes and not is_only:
        return Activity()
    returned = max(largest, is_only * facts.unary_bytes)
    most = READ_COPIES * max(returned, facts.allocated[Part.DELETES])
    return Activity(
        held_bytes_max=most,
        peak_bytes_max=facts.heap_factor * most,
        measured_bytes=round(READ_COPIES * largest),
        is_shown=True,
        is_current=_ended_after_collection(facts, facts.logged_deletes)
        or (is_only and facts.may_be_recent(1)),
    )


def _delete_signs(facts: Facts) -> Iterator[str]:
    if facts.logged_deletes:
        yield from _logged(facts.logged_deletes, "slow delete")
    elif largest := facts.concurrent_delete_bytes:
        yield f"The heap profile shows a delete response of {size(largest)}."
    elif loaded := max(facts.allocated[Part.DELETES], facts.profiled[Part.DELETES]):
        yield f"The heap profile shows that deletes loaded {rough_size(loaded)}."
    else:
        calls = counted(facts.accepted_calls("DeleteRange"), "DeleteRange call")
        yield f"{calls} returned about {rough_size(facts.unary_bytes)} since startup."


def _fan_out(facts: Facts) -> Activity:
    if facts.may_have_backlog:
        return Activity()
    per_write = facts.event_count // max(1, facts.key_change_count)
    each = max(
        facts.mean_put_bytes,
        # Halve the response's size, because it may hold both the new and the previous
        # value.
        facts.largest_object_bytes(Part.FAN_OUT) // 2,
        *(key.value_bytes for key in facts.largest_keys[:1]),
    )
    most = min(READ_COPIES * facts.sent_bytes, facts.fan_out_bytes(each))
    if facts.allocated:
        most = min(most, facts.allocated[Part.FAN_OUT])
    elif per_write < FAN_OUT_MIN:
        return Activity()
    return Activity(
        held_bytes_max=most,
        peak_bytes_max=facts.heap_factor * most,
        is_shown=facts.counts.watcher_count >= FAN_OUT_MIN,
    )


def _fan_out_signs(facts: Facts) -> Iterator[str]:
    if facts.event_count:
        yield (
            f"{counted(facts.key_change_count, 'write')} caused "
            f"{counted(facts.event_count, 'event')} for "
            f"{number(facts.counts.watcher_count)} watchers, and no watcher is slow."
        )
    if largest := facts.largest_object_bytes(Part.FAN_OUT):
        yield f"The heap profile shows watch responses of up to {size(largest)}."


def _ended_after_collection(facts: Facts, groups: Sequence[RequestGroup]) -> bool:
    return any(facts.is_after_collection(group.last_s) for group in groups)


def _logged(groups: Sequence[RequestGroup], noun: str) -> Iterator[str]:
    for group in groups[:NAMES_SHOWN]:
        if group.message != groups[0].message:
            continue  # the same requests, logged twice
        text = (
            f"The log shows {counted(group.count, noun)} of "
            f"{group.prefix or 'all keys'}{group.client and ' by '}{group.client}"
        )
        if group.is_sorted:
            yield f"{text} with a sort or filter, for which etcd loads the whole range."
        elif group.is_keys_only and group.response_bytes_max < LARGE_RESPONSE_BYTES:
            keys = counted(group.response_count_max, "key")
            yield f"{text}, of up to {keys}. etcd loads their values despite keys_only."
        else:
            yield f"{text}, of up to {size(group.response_bytes_max)} each."


RANGES = Operation(
    part=Part.RANGES,
    kind="large-ranges",
    name="large range requests",
    title="Large range requests add about {} at their peak",
    activity=_ranges,
    signs=_range_signs,
    cost="A response needs twice its size while it is built.",
    remedy=_range_remedy,
    price=f"No server flag limits the size of a response. {_STAYS}",
)
UNREAD = Operation(
    part=Part.UNREAD,
    kind="unread-responses",
    name="responses that a client does not read",
    title="Responses that a client does not read add about {}",
    activity=_unread,
    signs=_unread_signs,
    cost="gRPC keeps a response until the client reads it, cancels the call or "
    "disconnects.",
    remedy=lambda _: (
        "Restart the client that keeps sending requests without reading, and give its "
        "calls a deadline. Pagination does not help."
    ),
)
DELETES = Operation(
    part=Part.DELETES,
    kind="large-deletes",
    name="deletes with prev_kv",
    title="Deletes with prev_kv add about {} at their peak",
    activity=_deletes,
    signs=_delete_signs,
    cost="Such a delete loads and returns every deleted value, which needs twice their "
    "size.",
    remedy=lambda _: (
        "Make the client delete without prev_kv, or delete smaller key ranges. A "
        "delete cannot be paginated: to keep the values, read them in pages first."
    ),
    price=_STAYS,
)
FAN_OUT = Operation(
    part=Part.FAN_OUT,
    kind="watch-fan-out",
    name="events sent to many watchers",
    title="Sending events to many watchers adds about {} at its peak",
    activity=_fan_out,
    signs=_fan_out_signs,
    cost="etcd encodes an event separately for each watcher, and with prev_kv also "
    "reads and encodes the previous value for each.",
    remedy=lambda _: (
        "Make the watched values smaller, watch without prev_kv, or share the watches "
        "through `etcd grpc-proxy`."
    ),
    price=_STAYS,
)
