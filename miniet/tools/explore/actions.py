"""The actions of the page. Each validates its fields, runs, and returns a summary."""

from collections.abc import Callable
from contextlib import suppress
from itertools import count

from miniet.client import ClientError
from miniet.common.keys import key_text, prefix_range
from miniet.common.units import MIB, counted, size
from miniet.embedded.cluster.member import Member
from miniet.pb import rpc_pb2
from miniet.server.errors import NotRunningError
from miniet.tools.explore.fields import ActionError, Fields
from miniet.tools.explore.readers import RangeReader, WatchReader
from miniet.tools.explore.sandbox import QUOTA_BYTES, Sandbox

PUTS_MAX = 200
PUT_BYTES_MAX = 16 * MIB
READERS_MAX = 4
"""The maximum number of watchers, and also of unread ranges."""
_FIRST_LEASE = 0xA1
_LIMIT_MAX = 10_000
_FULL = (
    f"the backend has exceeded its quota of {size(QUOTA_BYTES)}; press Reset, "
    "or compact, defragment and disarm the alarm with etcdctl"
)
_REVIVE = "start, resume or reconnect the members, or press Reset"
_NO_RESPONSE = ("UNAVAILABLE", "DEADLINE_EXCEEDED")
_REASONS = {
    "database space exceeded": _FULL,
    "required revision has been compacted": (
        "the history is already compacted up to that revision; use a later one"
    ),
}
_STEPS = {
    "wal": "step: write to the WAL",
    "apply": "step: apply",
    "commit": "step: commit the backend",
}


def run(sandbox: Sandbox, fields: Fields) -> str:
    """Run one action, and return its line for the history.

    Raises:
        ActionError: the action is invalid, or not possible now, or the server has
            rejected its request.
    """
    name = fields.text("action")
    if name not in _ACTIONS:
        raise ActionError(f"unknown action {name!r:.40}; use {', '.join(_ACTIONS)}")
    if sandbox.paused_at and name not in ("step", "kill"):
        raise ActionError("a put is paused; press Step until it is complete")
    try:
        return _ACTIONS[name](sandbox, fields)
    except ClientError as error:
        raise _failure(error) from error
    except NotRunningError as error:
        if len(sandbox.processes) == 1:
            raise ActionError("the member is down; press Start") from error
        raise ActionError(f"{error}; {_REVIVE}") from error


def _failure(error: ClientError, done: str = "") -> ActionError:
    """Describe a failed request without gRPC terms or the member's address.

    `done` is what the action has achieved nevertheless, such as `stored 3 of 5 puts`.
    """
    reason, summary = str(error).rpartition(": ")[2], done
    reason = _REASONS.get(reason, f"the server has rejected the request ({reason})")
    if error.code in _NO_RESPONSE:
        reason = f"the server did not respond; {_REVIVE}"
        summary = done or "request without a response"
    return ActionError(f"{done}; {reason}" if done else reason, summary)


def _put(sandbox: Sandbox, fields: Fields) -> str:
    key, value_bytes = fields.key(), fields.value_bytes()
    most = min(PUTS_MAX, PUT_BYTES_MAX // max(1, value_bytes))
    try:
        puts = fields.integer("count", most, default=1)
    except ActionError as error:
        limit = f"{size(PUT_BYTES_MAX)} per action, in up to {PUTS_MAX} puts"
        raise ActionError(f"{error} (the limit is {limit})") from None
    numbers = range(1, puts + 1) if fields.is_prefix else ()
    keys = [b"%s%d" % (key, number) for number in numbers] or [key] * puts
    _put_each(sandbox, keys, bytes(value_bytes), _label(key, fields))
    times = f"{puts} \N{MULTIPLICATION SIGN} " if puts > 1 else ""
    return f"put {_label(key, fields)}, {times}{size(value_bytes)}"


def _put_each(
    sandbox: Sandbox, keys: list[bytes], value: bytes, label: str, lease: int = 0
) -> None:
    """Put the keys; if a put fails, report how many were stored."""
    client = sandbox.client
    revision = client.status().header.revision
    # One at a time, so that the log is truncated at the same entries in every run.
    for done, key in enumerate(keys):
        try:
            revision = client.put(key, value, lease=lease)
        except ClientError as error:
            # Like etcd, the server can store the put that exceeds the quota, and still
            # respond with an error. Without a response, the outcome is unknown.
            is_stored = None
            if error.code not in _NO_RESPONSE:
                with suppress(ClientError):
                    is_stored = client.status().header.revision > revision
            if len(keys) == 1 and not (is_stored or lease):
                raise
            stored = f"at least {done}" if is_stored is None else done + is_stored
            text = f"stored {stored} of {counted(len(keys), 'put')} of {label}"
            if lease:
                text = f"granted a lease, {text}"
            raise _failure(error, text) from error


def _step(sandbox: Sandbox, fields: Fields) -> str:
    if paused_at := sandbox.paused_at:
        revision = sandbox.client.status().header.revision
        sandbox.step()
        status = sandbox.client.status()
        if paused_at == "apply" and status.header.revision == revision:
            sandbox.finish_put()
            sandbox.put_clients[-1]["outcome"] = "rejected"
            is_full = any("NOSPACE" in each for each in status.errors)
            raise ActionError(_FULL if is_full else "the server has rejected the put")
        return _STEPS[paused_at]
    if len(sandbox.processes) > 1:
        raise ActionError(
            "a held leader would lose its leadership; use Step in another lesson"
        )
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
    if fields.text("member"):
        (one := _member(sandbox, fields, "running")).client().defragment()
        return f"defragment {one.name}"
    # The leader is among the running members anyway. Reading `sandbox.leader` makes the
    # action fail if there is no quorum.
    members = {sandbox.leader, *sandbox.running()}
    for done, member in enumerate(members):
        try:
            member.client().defragment()
        except ClientError as error:
            text = f"defragmented at least {done} of {len(members)} members"
            raise _failure(error, text if done else "") from error
    return "defragment"


def _lease(sandbox: Sandbox, fields: Fields) -> str:
    key, value_bytes, ttl_s = fields.key(), fields.value_bytes(), fields.seconds()
    used = set(sandbox.client.leases())
    lease = next(each for each in count(_FIRST_LEASE) if each not in used)
    sandbox.client.grant(ttl_s, lease=lease)
    _put_each(sandbox, [key], bytes(value_bytes), key_text(key), lease)
    return f"put {key_text(key)} with a {ttl_s} s lease"


def _advance(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.advance(seconds := fields.seconds())
    return f"advance the clock by {seconds} s"


def _watch(sandbox: Sandbox, fields: Fields) -> str:
    key = fields.key(may_be_empty=fields.is_prefix)
    if len(sandbox.watchers) >= READERS_MAX:
        raise ActionError(f"the limit is {READERS_MAX} watchers; close one first")
    number = next(each for each in count(1) if each not in sandbox.watchers)
    current = sandbox.client.status().header.revision
    revision = fields.integer("revision", current + 1, default=0)
    sandbox.watchers[number] = WatchReader(
        sandbox.leader.endpoint, key, prefix=fields.is_prefix, start_revision=revision
    )
    return f"watch {_label(key, fields)}" + f" from revision {revision}" * bool(
        revision
    )


def _stall(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.watchers[number := _watcher(sandbox, fields)].stall()
    return f"stall watch client {number}"


def _resume(sandbox: Sandbox, fields: Fields) -> str:
    reader = sandbox.watchers[number := _watcher(sandbox, fields)]
    if events := fields.integer("count", PUTS_MAX, default=0):
        reader.resume(events)
        return f"watch client {number} reads {counted(events, 'event')}"
    reader.resume()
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
        sandbox.ranges.append(RangeReader(sandbox.leader.endpoint, request))
    for reader in sandbox.ranges[-clients:]:
        reader.wait()
    return f"range {label} by {counted(clients, 'slow client')}"


def _read(sandbox: Sandbox, fields: Fields) -> str:
    if not (unread := len(sandbox.ranges)):
        raise ActionError("there is no unread range; press Slow range first")
    paused = {each.endpoint for each in sandbox.processes if each.is_paused}
    if any(each.endpoint in paused for each in sandbox.ranges):
        raise ActionError("a paused member has the response; resume it first")
    read_bytes = sum(sandbox.ranges.pop().finish() for _ in range(unread))
    return f"read {counted(unread, 'response')}, {size(read_bytes)}"


def _restart(sandbox: Sandbox, fields: Fields) -> str:
    if sandbox.cluster is None and len(sandbox.client.members()) > 1:
        raise ActionError("a member was added, so a restart may never end; press Reset")
    sandbox.restart()
    return "restart"


def _kill(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.kill(member := _member(sandbox, fields, "running", "paused"))
    return f"kill {member.name}"


def _start(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.revive(member := _member(sandbox, fields, "down"))
    return f"start {member.name}"


def _pause(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.pause(member := _member(sandbox, fields, "running"))
    return f"pause {member.name}"


def _unpause(sandbox: Sandbox, fields: Fields) -> str:
    sandbox.unpause(member := _member(sandbox, fields, "paused"))
    return f"resume {member.name}"


def _isolate(sandbox: Sandbox, fields: Fields) -> str:
    member = _member(sandbox, fields, "running")
    if len(sandbox.processes) == 1:
        raise ActionError(f"{member.name} has no peers; select the lesson Followers")
    if sandbox.isolated:
        raise ActionError(f"{sandbox.isolated.name} is isolated; reconnect it first")
    sandbox.isolate(member)
    return f"isolate {member.name}"


def _reconnect(sandbox: Sandbox, fields: Fields) -> str:
    if (member := sandbox.isolated) is None:
        raise ActionError("no member is isolated")
    sandbox.isolate(None)
    return f"reconnect {member.name}"


def _member(sandbox: Sandbox, fields: Fields, *states: str) -> Member:
    members = {each.name: each for each in sandbox.processes}
    if not members:
        raise ActionError("this server is no process; select Followers or Crash")
    member = members[fields.choice("member", members)]
    state = member.state if member.is_running else "down"
    if state not in states:
        raise ActionError(f"{member.name} is {state}")
    return member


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
    "kill": _kill,
    "start": _start,
    "pause": _pause,
    "unpause": _unpause,
    "isolate": _isolate,
    "reconnect": _reconnect,
}
