"""The service `etcdserverpb.Cluster`."""

from collections.abc import Callable
from functools import partial

from miniet.clock import time
from miniet.engine.conf_changes import (
    addition_of_member,
    removal_of_member,
    update_of_member,
)
from miniet.engine.errors import BadMemberUrlsError
from miniet.engine.membership import Member
from miniet.pb import rpc_pb2
from miniet.raft import ConfChange
from miniet.server.errors import ConfigError, StartError
from miniet.server.member.driver import Driver
from miniet.server.member.leader_calls import LeaderCalls
from miniet.server.rpc.method import Call, Method, Unchecked, unary
from miniet.server.rpc.rpc_errors import CallError, Code
from miniet.server.services.service import Service
from miniet.server.settings.identity import member_id
from miniet.server.settings.urls import parse_url


class ClusterService(Service):
    """Lists and changes the members of the cluster."""

    def __init__(
        self,
        driver: Driver,
        leader_calls: LeaderCalls,
        open_peer_port: Callable[[], None],
    ) -> None:
        super().__init__(driver)
        self._leader_calls = leader_calls
        self._open_peer_port = open_peer_port

    def methods(self) -> list[Method]:
        """Return this service's rows of the method table."""
        root = self._callers.check_root
        lister = self._callers.only(self._release.list_caller)
        return [
            unary(
                "/etcdserverpb.Cluster/MemberAdd", Unchecked.BY_REQUEST, self.member_add
            ),
            unary("/etcdserverpb.Cluster/MemberRemove", root, self.member_remove),
            unary("/etcdserverpb.Cluster/MemberUpdate", root, self.member_update),
            unary("/etcdserverpb.Cluster/MemberList", lister, self.member_list),
            unary("/etcdserverpb.Cluster/MemberPromote", root, self.member_promote),
        ]

    async def member_list(
        self, call: Call, request: rpc_pb2.MemberListRequest
    ) -> rpc_pb2.MemberListResponse:
        """List the members."""
        if request.linearizable and self._release.reads_members_linearizably:
            await self._driver.read_point()
        return rpc_pb2.MemberListResponse(
            header=self._membership_header(), members=self._members()
        )

    async def member_add(
        self, call: Call, request: rpc_pb2.MemberAddRequest
    ) -> rpc_pb2.MemberAddResponse:
        """Add a voter or a learner; its process may start only after this."""
        urls = tuple(request.peerURLs)
        if not urls or not all(map(_is_peer_url, urls)):
            raise BadMemberUrlsError
        self._callers.check_root(call)
        engine = self._engine
        if engine.config.strict_reconfig_check:
            engine.quorum_checks.check_addition(
                is_learner=request.isLearner, release=self._release
            )
        try:
            self._open_peer_port()
        except (OSError, ConfigError, StartError) as error:
            text = f"miniet cannot open its peer port: {error}"
            raise CallError(Code.UNAVAILABLE, text) from error
        # Hash the time instead of the cluster token, so that re-adding the same URLs
        # gives a new ID.
        new_id = member_id(urls, str(int(time())))
        member = Member(new_id, urls, is_learner=request.isLearner)
        await self._change(addition_of_member(engine.request_ids.next(), member))
        return rpc_pb2.MemberAddResponse(
            header=self._membership_header(),
            member=_member(member),
            members=self._members(),
        )

    async def member_remove(
        self, call: Call, request: rpc_pb2.MemberRemoveRequest
    ) -> rpc_pb2.MemberRemoveResponse:
        """Remove a member, which stops once it learns of its removal."""
        engine = self._engine
        if engine.config.strict_reconfig_check:
            engine.quorum_checks.check_removal(request.ID)
        await self._change(removal_of_member(engine.request_ids.next(), request.ID))
        return rpc_pb2.MemberRemoveResponse(
            header=self._membership_header(), members=self._members()
        )

    async def member_update(
        self, call: Call, request: rpc_pb2.MemberUpdateRequest
    ) -> rpc_pb2.MemberUpdateResponse:
        """Change the peer URLs of a member."""
        change_id, urls = self._engine.request_ids.next(), tuple(request.peerURLs)
        await self._change(update_of_member(change_id, request.ID, urls))
        return rpc_pb2.MemberUpdateResponse(
            header=self._membership_header(), members=self._members()
        )

    async def member_promote(
        self, call: Call, request: rpc_pb2.MemberPromoteRequest
    ) -> rpc_pb2.MemberPromoteResponse:
        """Promote a learner to a voter."""
        token = call.metadata.get("token", "") if self._auth.is_enabled else ""
        await self._leader_calls.promote(request.ID, token)
        return rpc_pb2.MemberPromoteResponse(
            header=self._membership_header(), members=self._members()
        )

    async def _change(self, change: ConfChange) -> None:
        await self._driver.call(partial(self._engine.propose_conf_change, change))

    def _membership_header(self) -> rpc_pb2.ResponseHeader:
        """Make a header without a revision, as etcd does for membership calls."""
        header = self._header()
        header.ClearField("revision")
        return header

    def _members(self) -> list[rpc_pb2.Member]:
        return [_member(member) for member in self._engine.membership.members]


def _member(member: Member) -> rpc_pb2.Member:
    return rpc_pb2.Member(
        ID=member.member_id,
        name=member.name,
        peerURLs=member.peer_urls,
        clientURLs=member.client_urls,
        isLearner=member.is_learner,
    )


def _is_peer_url(url: str) -> bool:
    try:
        parse_url(url)
    except ValueError:
        return False
    return True
