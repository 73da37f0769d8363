"""`Gateway`: turns HTTP requests into calls, and their responses into JSON."""

import asyncio
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Mapping,
)
from contextlib import aclosing, nullcontext
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from types import MappingProxyType
from typing import Any, Final, cast

from miniet.common.terminal import get_logger
from miniet.engine.errors import StoppedError
from miniet.errors import RequestError
from miniet.releases import Release
from miniet.server.gateway.json_reader import (
    MalformedJsonError,
    read_all,
    read_first,
)
from miniet.server.gateway.json_writer import json_steps, to_string
from miniet.server.gateway.paths import OLD_PREFIX, PATHS, PREFIX
from miniet.server.http.messages import Request, Response, Route, Routes
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.local_calls import LocalStream
from miniet.server.rpc.method import Kind, StreamMethod, UnaryMethod
from miniet.server.rpc.pacer import Pacer
from miniet.server.rpc.recorders import LARGE_RESPONSE_BYTES, CallObserver
from miniet.server.rpc.rpc_errors import CallError, Code, Status
from miniet.server.rpc.workers import Workers
from miniet.wire.call import timeout_s

logger = get_logger(__name__)

_JSON: Final = "application/json"
_HEADERS: Final = (("Grpc-Metadata-Content-Type", "application/grpc"),)
_METADATA_PREFIX: Final = "grpc-metadata-"
_EXPIRED: Final = (Code.DEADLINE_EXCEEDED, "context deadline exceeded")

# A JSON request body may be this many times the size limit of a gRPC message. Base64
# makes JSON up to 4/3 as large, and field names and spaces add more.
_JSON_FACTOR: Final = 2

# Larger request bodies are parsed on a thread, so that other clients are still served.
# Parsing 4 MiB of `{}` in nested txns takes 15 seconds and 116 MiB.
_LARGE_BYTES: Final = 32 * 1024

BACKUP_UNREAD_S_MAX: Final = 300.0
"""Seconds for which a client may stall a backup download, which blocks
defragmentation."""

HTTP_STATUSES: Mapping[Code, HTTPStatus] = MappingProxyType(
    {
        Code.OK: HTTPStatus.OK,
        # etcd 3.6 uses 499, which is not a standard status. The difference is harmless,
        # because the client has already disconnected.
        Code.CANCELED: HTTPStatus.REQUEST_TIMEOUT,
        Code.UNKNOWN: HTTPStatus.INTERNAL_SERVER_ERROR,
        Code.INVALID_ARGUMENT: HTTPStatus.BAD_REQUEST,
        Code.DEADLINE_EXCEEDED: HTTPStatus.GATEWAY_TIMEOUT,
        Code.NOT_FOUND: HTTPStatus.NOT_FOUND,
        Code.ALREADY_EXISTS: HTTPStatus.CONFLICT,
        Code.PERMISSION_DENIED: HTTPStatus.FORBIDDEN,
        Code.RESOURCE_EXHAUSTED: HTTPStatus.TOO_MANY_REQUESTS,
        Code.FAILED_PRECONDITION: HTTPStatus.BAD_REQUEST,
        Code.ABORTED: HTTPStatus.CONFLICT,
        Code.OUT_OF_RANGE: HTTPStatus.BAD_REQUEST,
        Code.UNIMPLEMENTED: HTTPStatus.NOT_IMPLEMENTED,
        Code.INTERNAL: HTTPStatus.INTERNAL_SERVER_ERROR,
        Code.UNAVAILABLE: HTTPStatus.SERVICE_UNAVAILABLE,
        Code.DATA_LOSS: HTTPStatus.INTERNAL_SERVER_ERROR,
        Code.UNAUTHENTICATED: HTTPStatus.UNAUTHORIZED,
    }
)
"""The HTTP status of each gRPC code."""


class GatewayCall:
    """A call through the gateway, passed to the handler as a `method.Call`.

    Its metadata comes from the headers `Authorization` and `Grpc-Metadata-...` (with
    that prefix removed). As in etcd, the client certificate's name is not used.

    Raises:
        CallError: the header `Grpc-Timeout` is malformed.
    """

    __slots__ = (
        "__weakref__",
        "_request",
        "certificate_name",
        "deadline_s",
        "metadata",
        "peer",
    )

    def __init__(self, request: Request) -> None:
        headers = request.headers
        self._request = request
        self.peer = request.peer
        self.certificate_name = ""
        self.metadata = {
            name.removeprefix(_METADATA_PREFIX): value
            for name, value in headers.items()
            if name == "authorization" or name.startswith(_METADATA_PREFIX)
        }
        self.deadline_s: float | None = None
        timeout = headers.get("grpc-timeout")
        if timeout is not None:
            try:
                seconds = timeout_s(timeout.encode("latin-1"))
            except ValueError as error:
                text = f"invalid grpc-timeout: {timeout}"
                raise CallError(Code.INVALID_ARGUMENT, text) from error
            self.deadline_s = asyncio.get_running_loop().time() + seconds

    def cancel_if_client_leaves(self) -> None:
        """From now on, cancel the call if the client disconnects, as gRPC does."""
        if self._request.cancel_if_client_leaves is not None:
            self._request.cancel_if_client_leaves()


class _Errors:
    """Builds error responses with the JSON fields of one etcd release, or of all."""

    def __init__(self, release: Release | None) -> None:
        self._has_v1_fields = release is None or not release.has_gateway_v2_errors
        self._has_v2_fields = release is None or release.has_gateway_v2_errors

    def response(self, status: Status) -> Response:
        code, text = status.code, status.message
        headers = (("WWW-Authenticate", text),) if code is Code.UNAUTHENTICATED else ()
        old = {"error": text} if self._has_v1_fields else {}
        body = to_string({**old, "code": code, "message": text})
        return Response(body.encode(), _JSON, HTTP_STATUSES[code], headers)

    def stream_response(self, status: Status) -> Response:
        return Response(self.line(status), _JSON, HTTP_STATUSES[status.code])

    def stopped_response(self, calls: MethodCalls) -> Response | None:
        """Return the response to a call ended by shutdown, or None to let it finish."""
        status = calls.status_of(StoppedError())
        if not calls.is_unary:
            return self.stream_response(status)
        return self.response(status) if calls.method.is_endless else None

    def line(self, status: Status) -> bytes:
        """Build the last line of a stream that fails."""
        code, http = status.code, HTTP_STATUSES[status.code]
        error: dict[str, object] = {"code": code} if self._has_v2_fields else {}
        error["message"] = status.message
        if self._has_v1_fields:
            error |= {"grpc_code": code, "http_code": http, "http_status": http.phrase}
        return f"{to_string({'error': error})}\n".encode()


class Gateway:
    """The routes of the JSON gateway.

    Args:
        calls: the calls of each method, by gRPC path; shared with the gRPC transport.
        receive_bytes_max: largest message accepted from a client.
        txn_ops_max: most operations allowed in a txn; see `read_all`.
        exact_release: errors have only this release's fields; with None, those of all.
    """

    def __init__(
        self,
        calls: Mapping[str, MethodCalls],
        receive_bytes_max: int,
        txn_ops_max: int | None = None,
        exact_release: Release | None = None,
    ) -> None:
        self._errors = _Errors(exact_release)
        self._unary = partial(_unary, txn_ops_max=txn_ops_max)
        self._calls = calls
        self._workers = Workers(1)
        self._pacer = Pacer()
        self._body_bytes_max = _JSON_FACTOR * receive_bytes_max
        self._too_large = Status(
            Code.RESOURCE_EXHAUSTED,
            "grpc: received message larger than max "
            f"(over {self._body_bytes_max} as JSON vs. {receive_bytes_max})",
        )

    def routes(self) -> Routes:
        """Return the routes of all methods, and one for all other paths."""
        routes = {PREFIX: self._route(_not_found), OLD_PREFIX: self._route(_not_found)}
        errors, stream = self._errors, partial(_stream, self._errors)
        for grpc_path, paths in PATHS.items():
            calls = self._calls.get(grpc_path)
            if calls is None:
                continue
            is_unary = calls.method.kind is Kind.UNARY
            handler = partial(
                self._unary if is_unary else stream, calls, self._workers, self._pacer
            )
            error_response = errors.response if is_unary else errors.stream_response
            route = replace(
                self._route(handler),
                is_endless=calls.method.is_endless,
                stopped=errors.stopped_response(calls),
                too_large=error_response(self._too_large),
                unread_s_max=None if calls.method.is_endless else BACKUP_UNREAD_S_MAX,
            )
            for path in paths:
                routes[PREFIX + path] = routes[OLD_PREFIX + path] = route
        return routes

    def _route(self, handler: Any) -> Route:
        return Route(
            handler=partial(_respond, self._errors, handler),
            methods=None,
            seconds_max=None,
            body_bytes_max=self._body_bytes_max,
            accepts_websocket=True,
        )


async def _respond(errors: _Errors, handler: Any, request: Request) -> Response:
    """Run `handler` with a new `GatewayCall`; turn a `CallError` into a response."""
    try:
        return cast(Response, await handler(GatewayCall(request), request))
    except CallError as error:
        return errors.response(error.status)


async def _not_found(call: GatewayCall, request: Request) -> Response:
    raise CallError(Code.NOT_FOUND, "Not Found")


async def _unary(
    calls: MethodCalls,
    workers: Workers,
    pacer: Pacer,
    call: GatewayCall,
    request: Request,
    txn_ops_max: int | None,
) -> Response:
    _check_method(request)
    method = cast("UnaryMethod[Any, Any]", calls.method)
    message = await _only_message(calls, workers, call, request, txn_ops_max)
    with _Counted(calls, call) as observer:
        handling = method.handler(call, calls.parse(message, observer))
        # Without a deadline, avoid `timeout_at`: even `timeout_at(None)` costs CPU
        # time.
        if call.deadline_s is None:
            result = await handling
        else:
            async with asyncio.timeout_at(call.deadline_s):
                result = await handling
        # Encode before any await, because the result may refer to the backend's memory.
        encoded = calls.encode(result)
        is_large = len(encoded) >= LARGE_RESPONSE_BYTES
        with calls.holding(encoded) if is_large else nullcontext():
            body = await pacer.run(json_steps(method.response_type, encoded))
    return Response(body, _JSON, headers=_HEADERS)


async def _only_message(
    calls: MethodCalls,
    workers: Workers,
    call: GatewayCall,
    request: Request,
    txn_ops_max: int | None = None,
) -> bytes:
    """Return the encoded request of a method that takes a single request message.

    Raises:
        CallError: the JSON is malformed.
    """
    if request.arriving is not None:
        request.body = await anext(request.arriving)
    read = partial(
        read_first,
        request.body,
        calls.method.request_type,
        calls.release.reads_protojson,
        txn_ops_max,
    )
    try:
        return cast(bytes, await _convert(workers, len(request.body), read))
    except MalformedJsonError as error:
        if observer := calls.observer(call.metadata):
            observer.ended(Code.INVALID_ARGUMENT)
        raise CallError(Code.INVALID_ARGUMENT, str(error)) from error


async def _convert(
    workers: Workers, size_bytes: int, convert: Callable[[], Any]
) -> Any:
    """Call `convert`, on a thread if its input of `size_bytes` is large."""
    return convert() if size_bytes < _LARGE_BYTES else await workers.do(convert)


async def _stream(
    errors: _Errors,
    calls: MethodCalls,
    workers: Workers,
    pacer: Pacer,
    call: GatewayCall,
    request: Request,
) -> Response:
    """Start a streaming response, after waiting for its first message.

    The wait lets an error that occurs before that message set the HTTP status.
    """
    _check_method(request)
    only = None
    if calls.method.kind is Kind.SERVER_STREAM:
        only = await _only_message(calls, workers, call, request)
    lines = _lines(calls, workers, pacer, call, request, only)
    try:
        first = await _next(lines, call)
    except CallError as error:
        return errors.stream_response(error.status)
    return Response(_from(first, lines, call, errors), _JSON, headers=_HEADERS)


async def _from(
    line: bytes, lines: AsyncGenerator[bytes], call: GatewayCall, errors: _Errors
) -> AsyncGenerator[bytes]:
    """Yield `line`, then the remaining `lines`; an error becomes the last line."""
    async with aclosing(lines):
        try:
            while line:
                yield line
                line = await _next(lines, call)
        except CallError as error:
            yield errors.line(error.status)


async def _next(lines: AsyncGenerator[bytes], call: GatewayCall) -> bytes:
    """Return the next line, or empty bytes at the end of the stream."""
    try:
        async with asyncio.timeout_at(call.deadline_s):
            return await anext(lines, b"")
    except TimeoutError as error:
        raise CallError(*_EXPIRED) from error


async def _lines(
    calls: MethodCalls,
    workers: Workers,
    pacer: Pacer,
    call: GatewayCall,
    request: Request,
    only: bytes | None,
) -> AsyncGenerator[bytes]:
    """Yield a line of JSON for each response of a streaming method."""
    method = cast("StreamMethod[Any, Any]", calls.method)
    with _Counted(calls, call) as observer:
        receive = _receiver(calls, workers, request, only, observer)
        stream = LocalStream(method, call, receive, calls.encode_all)
        async with aclosing(stream.responses()) as responses:
            async for response in responses:
                yield await pacer.run(
                    json_steps(method.response_type, response, b'{"result":', b"}\n")
                )


def _receiver(
    calls: MethodCalls,
    workers: Workers,
    request: Request,
    only: bytes | None,
    observer: CallObserver | None,
) -> Callable[[], Awaitable[Any | None]]:
    """Return a function that returns a stream's next request, or None at the end.

    As in etcd 3.6, a malformed request ends the stream of requests.

    Args:
        only: the encoded request, if the method takes just one; otherwise None.
    """
    body = request.body
    request_type, is_protojson = (
        calls.method.request_type,
        calls.release.reads_protojson,
    )
    messages = (
        read_all(body, request_type, is_protojson) if only is None else iter([only])
    )

    async def receive() -> Any | None:
        nonlocal body, messages
        while True:
            read = partial(next, messages, None)
            try:
                message = await _convert(workers, len(body), read)
            except MalformedJsonError:
                return None
            if message is not None:
                return calls.parse(message, observer)
            if request.arriving is None or only is not None:
                return None
            body = await anext(request.arriving)  # the next WebSocket message
            messages = read_all(body, request_type, is_protojson)

    return receive


class _Counted:
    """A context manager that records one call in the server's RPC statistics.

    It turns any error into a `CallError`.
    """

    __slots__ = ("_begun_s", "_calls", "_observer")

    def __init__(self, calls: MethodCalls, call: GatewayCall) -> None:
        self._calls = calls
        self._begun_s = calls.begin(call.metadata)
        self._observer = calls.observer(call.metadata)

    def __enter__(self) -> CallObserver | None:
        return self._observer

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> None:
        if isinstance(error, Exception):
            status = _status(error, self._calls)
            self._end(status.code, is_cut=isinstance(error, TimeoutError))
            raise CallError(status.code, status.message) from error
        self._end(Code.OK if error is None else Code.CANCELED)

    def _end(self, code: Code, *, is_cut: bool = False) -> None:
        self._calls.end(code, self._begun_s)
        if self._observer is not None:
            self._observer.ended(Code.CANCELED if is_cut else code)


def _status(error: Exception, calls: MethodCalls) -> Status:
    if isinstance(error, RequestError):
        return calls.status_of(error)
    if isinstance(error, TimeoutError):
        return Status(*_EXPIRED)
    logger.error(
        "a JSON gateway handler failed method=%s", calls.method.path, exc_info=error
    )
    return Status(Code.UNKNOWN, f"Unexpected {type(error).__name__}: {error}")


def _check_method(request: Request) -> None:
    if request.method != "POST":
        raise CallError(Code.UNIMPLEMENTED, "Method Not Allowed")
