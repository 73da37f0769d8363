"""From an HTTP request to a call, and from its outcome to a response."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from miniet.pb import rpc_pb2
from miniet.releases import release_of
from miniet.server.gateway.gateway import HTTP_STATUSES, Gateway
from miniet.server.gateway.paths import PATHS
from miniet.server.http.messages import Request, Response
from miniet.server.rpc.calls import calls_by_path
from miniet.server.rpc.method import Call, Unchecked, streaming, unary
from miniet.server.rpc.recorders import CallMetrics
from miniet.server.rpc.rpc_errors import CallError, Code
from tests.simulation.loop import VirtualLoop

RELEASE = release_of("3.6")
STATUS, WATCH = "/etcdserverpb.Maintenance/Status", "/etcdserverpb.Watch/Watch"


class Served:
    """A gateway with one unary and one streaming method.

    handler: what the unary method does.
    """

    def __init__(self, handler: Callable[[Call], Awaitable[None]]) -> None:
        self.metrics = CallMetrics()
        self._handler = handler
        self.is_watched = False
        status = unary(STATUS, Unchecked.PUBLIC, self._status)
        watch = streaming(WATCH, Unchecked.PUBLIC, self._watch)
        calls = calls_by_path([status, watch], self.metrics, 1000, RELEASE)
        self.routes = Gateway(calls, 1000).routes()

    async def _status(
        self, call: Call, request: rpc_pb2.StatusRequest
    ) -> rpc_pb2.StatusResponse:
        await self._handler(call)
        return rpc_pb2.StatusResponse(version="3")

    async def _watch(self, stream: Any) -> None:
        self.is_watched = True
        try:
            await stream.receive()
            await stream.send(rpc_pb2.WatchResponse(watch_id=1))
            await self._handler(stream)
        finally:
            self.is_watched = False

    async def post(self, path: str, body: bytes = b"", /, **headers: str) -> Response:
        """Call a path."""
        names = {name.replace("_", "-"): value for name, value in headers.items()}
        request = Request("POST", path, {}, names, body, "1.2.3.4:5")
        return await self.routes[path].handler(request)


async def nothing(call: Call) -> None:
    """Succeed."""


def test_no_two_grpc_methods_share_an_http_path() -> None:
    paths = [path for paths in PATHS.values() for path in paths]
    assert len(set(paths)) == len(paths)


def test_every_grpc_code_maps_to_an_http_status() -> None:
    assert set(HTTP_STATUSES) == set(Code)


def test_auth_and_grpc_metadata_headers_become_call_metadata() -> None:
    seen: list[tuple[str, object]] = []

    async def look(call: Call) -> None:
        seen.append((call.peer, dict(call.metadata)))

    headers = {"authorization": "token", "grpc_metadata_hasleader": "true", "a": "b"}
    asyncio.run(Served(look).post("/v3/maintenance/status", **headers))
    expected = {"authorization": "token", "hasleader": "true"}
    assert seen == [("1.2.3.4:5", expected)]


def test_call_is_counted_like_a_call_over_grpc() -> None:
    served = Served(nothing)
    response = asyncio.run(served.post("/v3/maintenance/status"))
    assert response.body == b'{"version":"3"}'
    counters = served.metrics.methods[0]
    assert (counters.started, counters.received, counters.sent) == (1, 1, 1)
    assert counters.handled[Code.OK] == 1
    assert served.metrics.calls_in_flight == 0


@pytest.mark.parametrize(
    ("error", "status", "text"),
    [
        (CallError(Code.UNAUTHENTICATED, "who?"), 401, "who?"),
        (ZeroDivisionError("by 0"), 500, "Unexpected ZeroDivisionError: by 0"),
    ],
)
def test_handler_error_becomes_an_http_error_response(
    error: Exception, status: int, text: str
) -> None:
    async def fail(call: Call) -> None:
        raise error

    served = Served(fail)
    response = asyncio.run(served.post("/v3/maintenance/status"))
    assert isinstance(response.body, bytes)
    assert (response.status, json.loads(response.body)["message"]) == (status, text)
    assert (("WWW-Authenticate", text) in response.headers) == (status == 401)
    assert served.metrics.calls_in_flight == 0


def test_error_after_the_first_stream_message_is_sent_as_the_last_line() -> None:
    async def fail(call: Call) -> None:
        raise CallError(Code.OUT_OF_RANGE, "gone")

    async def scene() -> list[Any]:
        response = await Served(fail).post("/v3/watch")
        assert not isinstance(response.body, bytes)
        return [json.loads(line) async for line in response.body]

    first, last = asyncio.run(scene())
    assert first == {"result": {"watch_id": "1"}}
    assert (last["error"]["code"], last["error"]["message"]) == (11, "gone")


@pytest.mark.parametrize("timeout", ["1m", None])
def test_stream_ends_at_its_deadline_or_when_it_is_closed(timeout: str | None) -> None:
    async def wait(call: Call) -> None:
        await asyncio.Event().wait()

    async def scene() -> None:
        served = Served(wait)
        headers = {} if timeout is None else {"grpc_timeout": timeout}
        response = await served.post("/v3/watch", **headers)
        assert not isinstance(response.body, bytes)
        await anext(response.body)
        assert served.is_watched
        if timeout is None:
            await response.body.aclose()
        else:
            error = json.loads(await anext(response.body))["error"]
            assert error["message"] == "context deadline exceeded"
        assert not served.is_watched
        assert served.metrics.calls_in_flight == 0

    # Time passes only when nothing else is left to do: the deadline is never early.
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(scene())


@pytest.mark.parametrize("path", ["/v3/maintenance/status", "/v3/watch"])
def test_parsing_a_large_body_yields_to_the_event_loop(path: str) -> None:
    async def rounds(body: bytes) -> int:
        """Count the rounds of the event loop until the call is answered."""
        calling = asyncio.create_task(Served(nothing).post(path, body))
        count = 0
        while not calling.done():
            await asyncio.sleep(0)
            count += 1
        assert calling.result().status == 200
        return count

    body = b'{"a":[%b{}]}' % (200_000 * b"{},")
    assert asyncio.run(rounds(b"{}")) < 10 < asyncio.run(rounds(body))
