"""`PeerAnswers`: this member's responses to HTTP requests from its peers.

Source: etcd v3.6.14 server/etcdserver/api/etcdhttp/peer.go, server/lease/leasehttp,
server/etcdserver/corrupt.go.
"""

import json
from http import HTTPStatus
from typing import Any, Final

from miniet.engine import Engine
from miniet.engine.membership import go_json
from miniet.errors import RequestError
from miniet.pb import lease_pb2, rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.member.leader_calls import PROMOTION_ERRORS, LeaderCalls
from miniet.server.member.ports import Answer
from miniet.server.rpc.rpc_errors import text_of

_NO_LEASE: Final = HTTPStatus.NOT_FOUND, b"lease not found\n"


class PeerAnswers:
    """Implements the part of `ports.Member` that serves peers' HTTP requests."""

    def __init__(self, driver: Driver, leader_calls: LeaderCalls) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._leader_calls = leader_calls

    def members_json(self) -> Answer:
        """Serve `/members`: the member list as JSON."""
        members = self._engine.membership.members
        documents = [json.loads(member.to_json()) for member in members]
        return HTTPStatus.OK, f"{go_json(documents)}\n".encode()

    def versions(self) -> Answer:
        """Serve `/version`: the server and cluster versions."""
        document = version_document(self._engine)
        return HTTPStatus.OK, json.dumps(document, separators=(",", ":")).encode()

    async def downgrade_enabled(self) -> Answer:
        """Serve `/downgrade/enabled`, after a linearizable read."""
        try:
            await self._driver.read_point()
        except RequestError as error:
            text = f"{text_of(error)}\n"
            return HTTPStatus.INTERNAL_SERVER_ERROR, text.encode()
        is_enabled = bool(self._engine.versions.downgrade_target)
        return HTTPStatus.OK, b"true" if is_enabled else b"false"

    async def renew_lease(self, lease_id: int) -> Answer:
        """Serve `/leases`; the response body is a `LeaseKeepAliveResponse`."""
        try:
            ttl_s = await self._leader_calls.renew_here(lease_id)
        except RequestError as error:
            return HTTPStatus.BAD_REQUEST, f"{text_of(error)}\n".encode()
        if not ttl_s:
            return _NO_LEASE
        answer = rpc_pb2.LeaseKeepAliveResponse(ID=lease_id, TTL=ttl_s)
        return HTTPStatus.OK, answer.SerializeToString()

    async def lease_time_to_live(self, lease_id: int, with_keys: bool) -> Answer:
        """Serve `/leases/internal`; the response is a `LeaseInternalResponse`."""
        try:
            found = await self._leader_calls.time_to_live_here(lease_id, with_keys)
        except RequestError as error:
            return HTTPStatus.BAD_REQUEST, f"{text_of(error)}\n".encode()
        if found is None:
            return _NO_LEASE
        remaining_s, granted_s, keys = found
        lease = rpc_pb2.LeaseTimeToLiveResponse(
            header=rpc_pb2.ResponseHeader(),
            ID=lease_id,
            TTL=remaining_s,
            grantedTTL=granted_s,
            keys=keys,
        )
        answer = lease_pb2.LeaseInternalResponse(LeaseTimeToLiveResponse=lease)
        return HTTPStatus.OK, answer.SerializeToString()

    async def promote(self, member_id: int, authorization: str) -> Answer:
        """Serve `/members/promote/<id>`: promote a learner to a voter."""
        access = self._engine.access
        try:
            if self._engine.auth.is_enabled:
                access.check_root(access.identify(authorization))
            await self._leader_calls.promote_here(member_id)
        except RequestError as error:
            status, text = PROMOTION_ERRORS.get(
                type(error),
                (HTTPStatus.INTERNAL_SERVER_ERROR, text_of(error)),
            )
            return status, f"{text}\n".encode()
        return self.members_json()

    async def hash_kv(self, revision: int) -> Answer:
        """Serve `/members/hashkv`: the hash of the store up to `revision`."""
        try:
            found = await self._driver.hash_kv(revision)
        except RequestError as error:
            text = text_of(error).removeprefix("etcdserver: ")
            return HTTPStatus.BAD_REQUEST, f"{text}\n".encode()
        document: dict[str, Any] = {
            "header": {"revision": found.current_revision},
            "hash": found.hash,
            "compact_revision": found.compact_revision,
        }
        if self._engine.config.release.has_storage_version:
            document["hash_revision"] = found.revision
        return HTTPStatus.OK, json.dumps(document, separators=(",", ":")).encode()


def version_document(engine: Engine) -> dict[str, str]:
    """Return the JSON document of `/version`, for the client and peer ports."""
    release = engine.config.release
    document = {
        "etcdserver": release.name,
        "etcdcluster": engine.membership.cluster_version or "not_decided",
    }
    if release.has_storage_version:
        document["storage"] = engine.versions.storage
    return document
