"""What members say to each other, on its way: lost, late, twice, or cut off.

`Port` takes the place of `PeerNetwork`, that is of sockets, streams and queues. The
messages are encoded and decoded as on a socket; requests and databases are answered
by miniet's own handlers of the peer port.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from random import Random
from types import SimpleNamespace
from typing import Any, cast

from miniet.errors import DataError, RequestError
from miniet.peer import Identity, decode_message, encode_framed, encode_message
from miniet.raft import Message, MessageType
from miniet.server.http.messages import Request, Response, find_route
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.member.cluster_member import ClusterMember
from miniet.server.member.ports import NO_HEADERS, Answer, SnapshotSource
from miniet.server.peers.context import Context
from miniet.server.peers.pages import PeerPages, Roster
from miniet.server.rpc.statistics import NetworkStatistics
from tests.simulation.disk import PowerLost
from tests.simulation.loop import VirtualLoop
from tests.simulation.machine import Machine

_DIAL_S = 1.0
_SENT_MAX = 15_000
"""Messages of a run, some ten times what there usually are."""
_SNAPSHOT_PATH = "/raft/snapshot"
_FROM_LEADERS = (MessageType.APP, MessageType.HEARTBEAT)
_PROMISES = {MessageType.VOTE_RESP: "vote", MessageType.APP_RESP: "append"}


class Wires:
    """The network between all members.

    cut: pairs of sender and receiver whose messages get lost.
    loss, repeats: share of the messages that get lost, or arrive twice.
    late_s: the longest delay; messages overtake each other.
    strikes: moment -> what happens then to the machine, once. Moments: "vote" and
        "append", when a member has just promised that; "snapshot", when one arrives.
    """

    def __init__(self, loop: VirtualLoop, random: Random) -> None:
        self.loop = loop
        self.random = random
        self.ports: dict[int, Port] = {}
        """The newest port of each member that has ever run."""
        self.cut: set[tuple[int, int]] = set()
        self.changed_s = 0.0
        """When `cut` last changed."""
        self.strikes: dict[str, Callable[[Machine], None]] = {}
        # (what, term) -> the one member that is it; see `_hold_to_rules`.
        self._chosen: dict[tuple[str, int], int] = {}
        self._sent_count = 0
        self.calm()
        loop.call_later(_DIAL_S, self._dial)

    def calm(self) -> None:
        """Deliver everything soon and once, but for what is cut."""
        self.loss = self.repeats = 0.0
        self.late_s = 0.002

    def set_cut(self, pairs: set[tuple[int, int]]) -> None:
        """Cut these ways, and no others."""
        self.cut = pairs
        self.changed_s = self.loop.time()

    def join(self, machine: Machine, built: BuiltMember, member: ClusterMember) -> None:
        """See `machine.Joins`."""
        port = Port(self, machine, built, member)
        self.ports[port.member_id] = port
        member.start(port, hurries=True)

    def delay_s(self) -> float:
        """Choose how long something is on its way."""
        return self.random.uniform(0.000_05, self.late_s)

    def reaches(self, sender: int, receiver: int) -> Port | None:
        """Return the receiver's port if something sent now arrives."""
        port = self.ports.get(receiver)
        is_up = port is not None and port.is_open
        return port if is_up and (sender, receiver) not in self.cut else None

    def carry(self, message: Message) -> None:
        """Send a message, which may get lost; its sender may hear of that."""
        random = self.random
        sender = self.ports[message.sender]
        kind = message.type
        self._sent_count += 1
        if self._sent_count == _SENT_MAX:
            sender.machine.bug(f"the members send without end, now {message}")
        self._hold_to_rules(sender, message)
        if kind in _PROMISES and not message.reject:
            self.strike(_PROMISES[kind], sender.machine)
        if self.reaches(message.sender, message.to) is None or (
            random.random() < self.loss
        ):
            if random.random() < 0.5:
                lost = partial(sender.member.report_unreachable, message.to)
                self.loop.call_soon(sender.if_open(lost))
            return
        # Entries are changed where they are kept, so members must not share them. Other
        # messages would survive it unchanged, which `tests/unit/peer` shows.
        data = encode_message(message) if message.entries else message
        # Raft appends a proposal as often as it comes, so connections must not repeat
        # it; the real ones do not.
        may_repeat = kind != MessageType.PROP
        for _ in range(2 if may_repeat and random.random() < self.repeats else 1):
            self.loop.call_later(
                self.delay_s(), self._arrive, message.sender, message.to, data
            )

    def _hold_to_rules(self, sender: Port, message: Message) -> None:
        """A term has one leader, and each member votes for one candidate in it."""
        kind, term = message.type, message.term
        if kind in _FROM_LEADERS:
            rule, chosen = ("leader", term), message.sender
        elif kind == MessageType.VOTE_RESP and not message.reject:
            rule, chosen = (f"vote of {message.sender:x}", term), message.to
        else:
            return
        before = self._chosen.setdefault(rule, chosen)
        if before != chosen:
            self._chosen[rule] = chosen
            sender.machine.bug(f"{rule} was {before:x}, and is {chosen:x}")

    def strike(self, moment: str, machine: Machine) -> None:
        """Let happen what was to happen at such a moment."""
        if moment in self.strikes:
            self.strikes.pop(moment)(machine)

    def _dial(self) -> None:
        """Let members connect to each other: one that was removed is told so."""
        self.loop.call_later(_DIAL_S, self._dial)
        for own_id, port in self.ports.items():
            for other_id, other in self.ports.items():
                if (
                    port.is_open
                    and self.reaches(own_id, other_id) is not None
                    and self.reaches(other_id, own_id) is not None
                    and other.member.is_removed(own_id)
                ):
                    port.context.heard_removal(other_id, "stream")

    def _arrive(self, sender: int, to: int, data: bytes | Message) -> None:
        port = self.reaches(sender, to)
        if port is None:
            return
        if port.member.is_removed(sender):
            if self.reaches(to, sender) is not None:
                self.ports[sender].context.heard_removal(to, "message")
            return
        try:
            port.context.step(decode_message(data) if isinstance(data, bytes) else data)
        except PowerLost:
            pass
        except Exception as error:
            port.machine.bug(f"a message from {sender:x} raised {error!r}")


class Port:
    """Implements `ports.Network` for one life of a member."""

    def __init__(
        self, wires: Wires, machine: Machine, built: BuiltMember, member: ClusterMember
    ) -> None:
        self._wires = wires
        self.machine = machine
        self.member = member
        self._begun_s = wires.loop.time()
        own = built.engine.config
        self.member_id = own.member.member_id
        identity = Identity(
            self.member_id, own.cluster_id, own.release.name, own.member.peer_urls
        )
        self.context = Context(identity=identity, member=member, tls=lambda: None)
        # The handlers ask only whether a sender is known; all are.
        roster = cast(
            Roster,
            SimpleNamespace(
                is_known=lambda _: True,
                count_message=lambda *_: None,
                count_snapshot=lambda *_: None,
            ),
        )
        snap_dir = built.backend.path.parent
        self._routes = PeerPages(self.context, roster, snap_dir).routes()

    @property
    def is_open(self) -> bool:
        """Whether this life of the member goes on."""
        return self.machine.peer is self.member

    def if_open(self, call: Callable[[], None]) -> Callable[[], None]:
        """Make a call that does nothing once the member has ended."""
        return lambda: call() if self.is_open else None

    # ---- what the member calls

    def send(self, messages: Sequence[Message]) -> None:
        """Send raft messages."""
        for message in messages:
            self._wires.carry(message)

    def send_snapshot(self, message: Message, database: SnapshotSource) -> None:
        """Post a database; then report how that went."""
        posting = self.machine.spawn(self._post(message, database))
        posting.add_done_callback(lambda _: database.close())

    def announce(self, follows: str, member_ids: object) -> None:
        raise AssertionError("simulated members send no headers")

    def set_members(self, peers: Mapping[int, tuple[str, ...]]) -> None:
        """Every member can reach every other one, unless a fault is in the way."""

    def active_since_s(self, member_id: int) -> float | None:
        """Return since when both ways to a member are open."""
        wires, own_id = self._wires, self.member_id
        port = wires.reaches(own_id, member_id)
        if port is None or wires.reaches(member_id, own_id) is None:
            return None
        return max(self._begun_s, port._begun_s, wires.changed_s)

    def statistics(self) -> NetworkStatistics:
        """Count nothing: no queue and no socket is used."""
        return NetworkStatistics()

    async def fetch(
        self,
        member_id: int,
        method: str,
        path: str,
        body: bytes = b"",
        headers: Mapping[str, str] = NO_HEADERS,
    ) -> Answer:
        """Send one request to a member; `OSError` if there is no answer."""
        request = Request(method, path, {}, headers, body)
        response = await self._ask(member_id, request)
        assert isinstance(response.body, bytes)
        return response.status, response.body

    async def _post(self, message: Message, database: SnapshotSource) -> None:
        to = message.to

        async def arriving() -> AsyncIterator[bytes]:
            yield encode_framed(message)
            chunks = database.chunks()
            while True:
                await asyncio.sleep(self._wires.delay_s())
                if not self.is_open or not self._wires.reaches(self.member_id, to):
                    raise ConnectionResetError
                if not (chunk := next(chunks, b"")):
                    return
                yield chunk

        headers = {
            name.lower(): value
            for name, value in self.context.identity.request_headers().items()
        }
        request = Request("POST", _SNAPSHOT_PATH, {}, headers, arriving=arriving())
        try:
            response = await self._ask(to, request)
            is_sent = response.status == HTTPStatus.NO_CONTENT
        except OSError:
            is_sent = False
        self.member.report_snapshot(to, succeeded=is_sent)

    async def _ask(self, member_id: int, request: Request) -> Response:
        wires = self._wires
        await asyncio.sleep(wires.delay_s())
        port = wires.reaches(self.member_id, member_id)
        if port is None:
            raise ConnectionRefusedError
        route = find_route(port._routes, request.path)
        assert route is not None
        if request.path == _SNAPSHOT_PATH:
            wires.strike("snapshot", port.machine)
        answering = port.machine.spawn(_answer(route.handler, request))
        await asyncio.wait([answering])
        await asyncio.sleep(wires.delay_s())
        response = None if answering.cancelled() else answering.result()
        if response is None or wires.reaches(member_id, self.member_id) is None:
            raise ConnectionResetError
        return cast(Response, response)


async def _answer(handler: Any, request: Request) -> Response | None:
    try:
        return cast(Response, await handler(request))
    except DataError, PowerLost, RequestError:
        return None  # the member is about to end
