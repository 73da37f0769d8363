"""The actions of the page. Each validates its fields, runs, and returns a summary."""

from collections.abc import Callable
from itertools import count

from miniet.client.etcd import CALLS_IN_FLIGHT
from miniet.errors import MinietError
from miniet.explore.fields import ActionError, Fields
from miniet.explore.readers import RangeReader, WatchReader
from miniet.explore.sandbox import QUOTA_BYTES, Sandbox
from miniet.keys import key_text, prefix_range
from miniet.pb import rpc_pb2
from miniet.units import MIB, counted, size

PUTS_MAX = 200
PUT_BYTES_MAX = 16 * MIB
READERS_MAX = 4
"""The most watchers, and the most unread ranges."""
_FIRST_LEASE = 0xA1
_LIMIT_MAX = 10_000
_FULL = (
    f"the database has exceeded its quota of {size(QUOTA_BYTES)}; press Reset, "
    "or compact, defragment and disarm the alarm with etcdctl"
)
_STEPS = {
    "wal": "step: write to the WAL",
    "apply": "step: apply",
    "commit": "step: commit the backend",
}


def run(sandbox: Sandbox, fields: Fields) -> str:
    """Run one action, and return its line for the history.

    Raises:
        ActionError: the action is invalid, or not possible now.
        MinietError: the server has rejected the request.
    """
    name = fields.text("action")
    if name not in _ACTIONS:
        raise ActionError(f"unknown action {name!r:.40}; use {', '.join(_ACTIONS)}")
    if sandbox.paused_at and name not in ("step", "reset"):
        raise ActionError("a put is paused; press Step until it is complete")
    try:
        return _ACTIONS[name](sandbox, fields)
    except MinietError as error:
        if not str(error).endswith("database space exceeded"):
            raise
        raise ActionError(_FULL) from error


def _put(sandbox: Sandbox, fields: Fields) -> str:
    key, value_bytes = fields.key(), fields.value_bytes()
    puts = fields.integer("count", PUTS_MAX, default=1)
    if puts * value_bytes > PUT_BYTES_MAX:
        raise ActionError(
            f"{puts} puts would write {size(puts * value_bytes)}; the limit is "
            f"{size(PUT_BYTES_MAX)} per action"
        )
    value = bytes(value_bytes)
    numbers = range(1, puts + 1) if fields.is_prefix else ()
    keys = [b"%s%d" % (key, number) for number in numbers] or [key] * puts
    # Concurrent puts can share a watch response, which etcd's never do.
    in_flight = 1 if sandbox.watchers else CALLS_IN_FLIGHT
    sandbox.client.put_all(((each, value) for each in keys), in_flight=in_flight)
    times = f"{puts} \N{MULTIPLICATION SIGN} " if puts > 1 else ""
    return f"put {_label(key, fields)}, {times}{size(value_bytes)}"


def _step(sandbox: Sandbox, fields: Fields) -> str:
    if paused_at := sandbox.paused_at:
        revision = sandbox.client.status().header.revision
        sandbox.step()
        status = sandbox.client.status()
        if paused_at == "apply" and status.header.revision == revision:
            sandbox.finish_put()
            is_full = any("NOSPACE" in each for each in status.errors)
            raise ActionError(_FULL if is_full else "the server has rejected the put")
        return _STEPS[paused_at]
    key, value_bytes = fields.key(), fields.value_bytes()
    sandbox.begin_put(key, bytes(value_bytes))
    return f"step: propose put {key_text(key)}, {size(value_bytes)}"


def _delete(sandbox: Sandbox, fields: Fields) -> str:
    key = fields.key(may_be_empty=fields.is_prefix)
    deleted = sandbox.client.delete(key, prefix=fields.is_prefix)
    return f"delete {_label(key, fields)}: {counted(deleted, 'key')}"


def _compact(sandbox: Sandbox, fields: Fields) -> str:
    current = sandbox.client.status().header.revision
    revision = fields.integer("revision", current, default=current)
    sandbox.client.compact(revision)
    return f"compact at revision {revision}"


def _defragment(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.client.defragment()
    return "defragment"


def _lease(sandbox: Sandbox, fields: Fields) -> str:
    key, value_bytes, ttl_s = fields.key(), fields.value_bytes(), fields.seconds()
    used = set(sandbox.client.leases())
    lease = next(each for each in count(_FIRST_LEASE) if each not in used)
    sandbox.client.grant(ttl_s, lease=lease)
    sandbox.client.put(key, bytes(value_bytes), lease=lease)
    return f"put {key_text(key)} with a {ttl_s} s lease"


def _advance(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.server.advance(seconds := fields.seconds())
    return f"advance the clock by {seconds} s"


def _watch(sandbox: Sandbox, fields: Fields) -> str:
    key = fields.key(may_be_empty=fields.is_prefix)
    if len(sandbox.watchers) >= READERS_MAX:
        raise ActionError(f"the limit is {READERS_MAX} watchers; close one first")
    number = next(each for each in count(1) if each not in sandbox.watchers)
    endpoint = sandbox.server.endpoint
    sandbox.watchers[number] = WatchReader(endpoint, key, prefix=fields.is_prefix)
    return f"watch {_label(key, fields)}"


def _stall(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.watchers[number := _watcher(sandbox, fields)].stall()
    return f"stall watch client {number}"


def _resume(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.watchers[number := _watcher(sandbox, fields)].resume()
    return f"resume watch client {number}"


def _close(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.watchers.pop(number := _watcher(sandbox, fields)).close()
    return f"close watch client {number}"


def _range(sandbox: Sandbox, fields: Fields) -> str:
    request, label = _range_request(sandbox, fields)
    response = sandbox.client.call("KV/Range", request, rpc_pb2.RangeResponse)
    found = counted(len(response.kvs), "key")
    return f"range {label}: {found}, {size(response.ByteSize())}"


def _slow_range(sandbox: Sandbox, fields: Fields) -> str:
    request, label = _range_request(sandbox, fields)
    clients = fields.integer("count", READERS_MAX, default=1)
    if len(sandbox.ranges) + clients > READERS_MAX:
        raise ActionError(f"the limit is {READERS_MAX} unread ranges; read them first")
    # Report a compacted revision now, and not when the response is read.
    sandbox.client.range(request.key, revision=request.revision, count_only=True)
    for _ in range(clients):
        sandbox.ranges.append(RangeReader(sandbox.server.endpoint, request))
    return f"range {label} by {counted(clients, 'slow client')}"


def _read(sandbox: Sandbox, fields: Fields) -> str:
    if not (unread := len(sandbox.ranges)):
        raise ActionError("there is no unread range; press Slow range first")
    read_bytes = sum(sandbox.ranges.pop().finish() for _ in range(unread))
    return f"read {counted(unread, 'response')}, {size(read_bytes)}"


def _restart(sandbox: Sandbox, fields: Fields) -> str:
    if len(sandbox.client.members()) > 1:
        raise ActionError("a member was added, so a restart may never end; press Reset")
    sandbox.stop()
    sandbox.start()
    return "restart"


def _reset(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.reset()
    return "new server"


def _label(key: bytes, fields: Fields) -> str:
    return key_text(key) + "*" * fields.is_prefix


def _watcher(sandbox: Sandbox, fields: Fields) -> int:
    number = fields.integer("watcher", READERS_MAX, default=1)
    if number not in sandbox.watchers:
        raise ActionError(f"there is no watch client {number}; press Watch first")
    return number


def _range_request(
    sandbox: Sandbox, fields: Fields
) -> tuple[rpc_pb2.RangeRequest, str]:
    key = fields.key(may_be_empty=fields.is_prefix)
    start, end = prefix_range(key) if fields.is_prefix else (key, b"")
    current = sandbox.client.status().header.revision
    revision = fields.integer("revision", current, default=0)
    limit = fields.integer("limit", _LIMIT_MAX, default=0)
    request = rpc_pb2.RangeRequest(
        key=start, range_end=end, revision=revision, limit=limit
    )
    label = _label(key, fields)
    label += f" at revision {revision}" if revision else ""
    label += f", limit {limit}" if limit else ""
    return request, label


_ACTIONS: dict[str, Callable[[Sandbox, Fields], str]] = {
    "put": _put,
    "step": _step,
    "delete": _delete,
    "compact": _compact,
    "defragment": _defragment,
    "lease": _lease,
    "advance": _advance,
    "watch": _watch,
    "stall": _stall,
    "resume": _resume,
    "close": _close,
    "range": _range,
    "slow-range": _slow_range,
    "read": _read,
    "restart": _restart,
    "reset": _reset,
}
