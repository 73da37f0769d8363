"""`PeerPages`: the HTTP routes of the peer port.

GET  /raft/stream/<kind>/<id>   an endless stream of messages for the requester
POST /raft, /raft/snapshot      a message; a message with a database
GET  /raft/probing              liveness probe
other paths                     served by the member itself; see `ports.Member`
"""

import json
from collections.abc import AsyncGenerator, Awaitable, Callable
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from typing import Final, Protocol

from google.protobuf.message import DecodeError

from miniet.common.terminal import get_logger
from miniet.errors import DataError
from miniet.pb import lease_pb2, rpc_pb2
from miniet.peer import (
    Refusal,
    StreamKind,
    check_request,
    check_stream_request,
    decode_message,
    parse_id,
    rules_in,
)
from miniet.raft import Message, MessageType
from miniet.server.http.messages import (
    Request,
    Response,
    Route,
    Routes,
    error_response,
    json_response,
)
from miniet.server.member.ports import Answer
from miniet.server.peers.context import Context
from miniet.server.peers.snapshots import read_message, save_database

logger = get_logger(__name__)

MESSAGE_BYTES_MAX: Final = 64 * 1024 * 1024
"""Largest message accepted in a POST. Peers send larger messages on a stream."""
_STREAM_UNREAD_S_MAX: Final = 30.0
_SMALL_BYTES_MAX: Final = 64 * 1024
_PROMOTE: Final = "/members/promote/"
_BINARY: Final = "application/protobuf"
_JSON: Final = "application/json"


Handler = Callable[[Request], Awaitable[Response]]


class Roster(Protocol):
    """The peers that this member knows."""

    def is_known(self, member_id: int) -> bool:
        """Return whether `member_id` is a known peer."""
        ...

    def open_stream(self, member_id: int, kind: StreamKind) -> AsyncGenerator[bytes]:
        """Open a stream to a peer, and return it as an HTTP response body."""
        ...

    def count_message(self, member_id: int, size_bytes: int) -> None:
        """Count a message that a member has posted instead of using a stream."""
        ...

    def count_snapshot(self, member_id: int, size_bytes: int) -> None:
        """Count a database that a member has sent."""
        ...

    def meet(self, member_id: int, peer_urls: tuple[str, ...]) -> None:
        """Record the URLs of an unknown sender, so that it can get responses."""
        ...


class PeerPages:
    """The handlers of the peer port.

    Args:
        snap_dir: directory for received databases.
    """

    def __init__(self, context: Context, roster: Roster, snap_dir: Path) -> None:
        self._context = context
        self._member = context.member
        self._roster = roster
        self._snap_dir = snap_dir
        self._last_refused: tuple[str, Refusal] | None = None

    def routes(self) -> Routes:
        """Return the route of each path."""
        return {
            **self._raft_routes(),
            "/members": _route(self._page(self._members)),
            "/members/": _route(self._page(self._promote), "POST"),
            "/members/hashkv": _route(self._page(self._hash_kv)),
            "/version": _route(self._page(self._versions)),
            "/downgrade/enabled": _route(self._page(self._downgrade)),
            "/leases": _route(self._page(self._renew, _BINARY), "POST"),
            "/leases/internal": _route(self._page(self._time_to_live, _BINARY), "POST"),
        }

    def _raft_routes(self) -> Routes:
        return {
            "/raft": Route(
                handler=self._message,
                methods=("POST",),
                body_bytes_max=MESSAGE_BYTES_MAX,
            ),
            "/raft/": Route(
                handler=self._stream,
                seconds_max=None,
                is_endless=True,
                unread_s_max=_STREAM_UNREAD_S_MAX,
            ),
            "/raft/snapshot": Route(
                handler=self._snapshot,
                methods=("POST",),
                seconds_max=None,
                streams_body=True,
            ),
            "/raft/probing": Route(handler=self._probing),
        }

    # ---- raft messages

    async def _stream(self, request: Request) -> Response:
        asked = check_stream_request(
            request.path,
            request.headers,
            self._context.identity,
            self._roster.is_known,
            self._member.is_removed,
        )
        if isinstance(asked, Refusal):
            self._log_refusal(request.headers.get("x-server-from", "?"), asked)
            if asked is Refusal.UNKNOWN_SENDER:
                self._meet(request)
            return self._refuse(asked)
        kind, member_id = asked
        self._member.hear(member_id, rules_in(request.headers))
        frames = self._roster.open_stream(member_id, kind)
        return Response(frames, headers=self._context.identity.answer_headers())

    def _log_refusal(self, sender: str, refusal: Refusal) -> None:
        """Log why a peer's stream was rejected, unless that was just logged."""
        if (sender, refusal) != self._last_refused:
            self._last_refused = sender, refusal
            _, text = refusal.value
            logger.warning("rejected a stream peer=%s error=%s", sender, text)

    async def _message(self, request: Request) -> Response:
        refusal = check_request(request.headers, self._context.identity)
        if refusal is not None:
            return self._refuse(refusal)
        self._meet(request)
        try:
            message = decode_message(request.body)
        except ValueError:
            return self._refuse(Refusal.MESSAGE)
        self._roster.count_message(message.sender, len(request.body))
        if not self._is_acceptable(message):
            return self._refuse(Refusal.PROCESSING)
        self._hear(request)
        try:
            self._context.step(message)
        except ValueError:
            return self._refuse(Refusal.PROCESSING)
        return self._accept()

    async def _snapshot(self, request: Request) -> Response:
        """Save an incoming database, then pass its `SNAP` message to raft."""
        refusal = check_request(request.headers, self._context.identity)
        if refusal is not None:
            return self._refuse(refusal)
        assert request.arriving is not None
        self._meet(request)
        try:
            message, begin = await read_message(request.arriving)
        except (ValueError, TimeoutError) as error:
            text = f"failed to decode raft message ({error})\n"
            return self._error(HTTPStatus.BAD_REQUEST, text)
        if message.type != MessageType.SNAP or message.snapshot is None:
            return self._refuse(Refusal.NO_SNAPSHOT)
        if not self._is_acceptable(message):
            return self._refuse(Refusal.PROCESSING)
        self._hear(request)
        try:
            path = await save_database(self._snap_dir, begin, request.arriving)
            self._roster.count_snapshot(message.sender, path.stat().st_size)
            await self._member.receive_snapshot(message, path)
        except (OSError, DataError) as error:
            reason = str(error) or "i/o timeout"
            logger.error(
                "failed to save snapshot peer=%x error=%s", message.sender, reason
            )
            text = f"failed to save KV snapshot ({reason})\n"
            return self._error(HTTPStatus.INTERNAL_SERVER_ERROR, text)
        return self._accept()

    def _is_acceptable(self, message: Message) -> bool:
        is_for_this_member = message.to == self._context.identity.member_id
        return is_for_this_member and not self._member.is_removed(message.sender)

    def _hear(self, request: Request) -> None:
        # A forwarded proposal has another sender than its request.
        if sender := parse_id(request.headers.get("x-server-from", "")):
            self._member.hear(sender, rules_in(request.headers))

    def _meet(self, request: Request) -> None:
        """Record an unknown sender's URLs, so that this member can respond to it.

        The sender may be a member that is not in the local member list yet.
        """
        sender = parse_id(request.headers.get("x-server-from", ""))
        urls = tuple(filter(None, request.headers.get("x-peerurls", "").split(",")))
        if sender and urls and not self._roster.is_known(sender):
            self._roster.meet(sender, urls)

    async def _probing(self, request: Request) -> Response:
        # Pad to nanoseconds, as in Go's timestamps.
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f000Z")
        return json_response({"OK": True, "Now": now})

    # ---- requests that are delegated to the member

    async def _members(self, request: Request) -> Answer:
        return self._member.members_json()

    async def _versions(self, request: Request) -> Answer:
        return self._member.versions()

    async def _downgrade(self, request: Request) -> Answer:
        return await self._member.downgrade_enabled()

    async def _promote(self, request: Request) -> Answer:
        number = request.path.removeprefix(_PROMOTE)
        if not request.path.startswith(_PROMOTE):
            return HTTPStatus.NOT_FOUND, b"404 page not found\n"
        if not number.isascii() or not number.isdigit() or len(number) > 20:
            text = f'strconv.ParseUint: parsing "{number}": invalid syntax\n'
            return HTTPStatus.NOT_FOUND, text.encode()
        authorization = request.headers.get("authorization", "")
        return await self._member.promote(int(number), authorization)

    async def _hash_kv(self, request: Request) -> Answer:
        cluster_id = request.headers.get("x-etcd-cluster-id")
        if cluster_id not in (None, f"{self._context.identity.cluster_id:x}"):
            status, text = Refusal.CLUSTER.value
            return status, f"{text}\n".encode()
        try:
            revision = int(json.loads(request.body)["revision"])
        except ValueError, KeyError, TypeError:
            return HTTPStatus.BAD_REQUEST, b"error unmarshalling request\n"
        return await self._member.hash_kv(revision)

    async def _renew(self, request: Request) -> Answer:
        try:
            asked = rpc_pb2.LeaseKeepAliveRequest.FromString(request.body)
        except DecodeError:
            return HTTPStatus.BAD_REQUEST, b"error unmarshalling request\n"
        return await self._member.renew_lease(asked.ID)

    async def _time_to_live(self, request: Request) -> Answer:
        try:
            asked = lease_pb2.LeaseInternalRequest.FromString(request.body)
        except DecodeError:
            return HTTPStatus.BAD_REQUEST, b"error unmarshalling request\n"
        lease = asked.LeaseTimeToLiveRequest
        return await self._member.lease_time_to_live(lease.ID, lease.keys)

    # ---- responses

    def _page(
        self,
        answer: Callable[[Request], Awaitable[Answer]],
        content_type: str = _JSON,
    ) -> Handler:
        """Wrap a function that returns a status and a body as a route handler."""

        async def handle(request: Request) -> Response:
            status, body = await answer(request)
            if status != HTTPStatus.OK:
                return self._error(HTTPStatus(status), body.decode())
            headers = self._context.identity.answer_headers()
            return Response(body, content_type, headers=headers)

        return handle

    def _accept(self) -> Response:
        headers = self._context.identity.answer_headers()
        return Response(b"", status=HTTPStatus.NO_CONTENT, headers=headers)

    def _refuse(self, refusal: Refusal) -> Response:
        status, text = refusal.value
        return self._error(HTTPStatus(status), f"{text}\n")

    def _error(self, status: HTTPStatus, text: str) -> Response:
        return error_response(status, text, *self._context.identity.answer_headers())


def _route(handler: Handler, method: str = "GET") -> Route:
    """Make a route that accepts only a small request body, or none."""
    return Route(handler=handler, methods=(method,), body_bytes_max=_SMALL_BYTES_MAX)
