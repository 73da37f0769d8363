"""`admit`: rejects the calls that a cluster member cannot serve in its state.

- A learner serves only its status, serializable ranges and, from 3.5 on, snapshots.
- A call with the metadata `hasleader` needs a leader. If it is a stream, it ends after
  three election timeouts without a leader.

A single member is always the leader, so its calls are not checked.

Source: etcd v3.6.14 server/etcdserver/api/v3rpc/interceptor.go.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import replace
from typing import Any, Final

from miniet.engine import Engine
from miniet.engine.errors import NoLeaderError, NotSupportedForLearnerError
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.method import Call, Stream, StreamMethod, UnaryMethod
from miniet.server.rpc.rpc_errors import CallError, Code

_RANGE: Final = "/etcdserverpb.KV/Range"
_STATUS: Final = "/etcdserverpb.Maintenance/Status"
_SNAPSHOT: Final = "/etcdserverpb.Maintenance/Snapshot"
_HEALTH_WATCH: Final = "/grpc.health.v1.Health/Watch"
_OWN_PREFIX: Final = "/miniet."
_TIMEOUTS: Final = 3


def admit(calls: Mapping[str, MethodCalls], engine: Engine) -> None:
    """Wrap the handlers of etcd's methods with the learner and leader checks."""
    for path, each in calls.items():
        method = each.method
        if path.startswith(_OWN_PREFIX):  # miniet's memory service is always served
            continue
        if isinstance(method, UnaryMethod):
            each.method = replace(method, handler=_unary(method, engine))
        else:
            each.method = replace(method, handler=_streaming(method, engine))


def _unary(
    method: UnaryMethod[Any, Any], engine: Engine
) -> Callable[[Call, Any], Coroutine[Any, Any, Any]]:
    handler, path = method.handler, method.path

    async def handle(call: Call, request: Any) -> Any:
        if engine.is_learner and not (
            path == _STATUS or (path == _RANGE and request.serializable)
        ):
            raise NotSupportedForLearnerError
        if _needs_leader(call) and not engine.leader_id:
            raise NoLeaderError
        return await handler(call, request)

    return handle


def _streaming(
    method: StreamMethod[Any, Any], engine: Engine
) -> Callable[[Stream[Any, Any]], Awaitable[None]]:
    handler = method.handler
    release = engine.config.release
    serves_learners = method.path == _SNAPSHOT and release.sends_snapshots_of_learners

    async def handle(stream: Stream[Any, Any]) -> None:
        if engine.is_learner and not serves_learners:
            raise NotSupportedForLearnerError
        if not _needs_leader(stream):
            await handler(stream)
        elif not engine.leader_id:
            raise NoLeaderError
        else:
            await _while_led(handler(stream), engine, method.path)

    return handle


async def _while_led(handling: Awaitable[None], engine: Engine, path: str) -> None:
    """Run a stream's handler; cancel it after three leaderless election timeouts.

    Raises:
        NoLeaderError, CallError
    """
    serving = asyncio.ensure_future(handling)
    missed = 0
    try:
        while missed < _TIMEOUTS and not serving.done():
            await asyncio.wait([serving], timeout=engine.config.election_timeout_s)
            missed = 0 if engine.leader_id else missed + 1
    finally:
        if not serving.done():
            serving.cancel()
            await asyncio.wait([serving])
    if serving.cancelled():
        # As in grpc-go, a health watch ends as canceled, not with "no leader".
        if path == _HEALTH_WATCH:
            raise CallError(Code.CANCELED, "Stream has ended.")
        raise NoLeaderError
    serving.result()


def _needs_leader(call: Call) -> bool:
    return call.metadata.get("hasleader") == "true"
