"""`Observer`: a learner in this process that joins a cluster and leaves it again."""

import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

from miniet.client import ClientError, Credentials, EtcdClient
from miniet.common.terminal import get_logger
from miniet.compat.deprecated import released_path
from miniet.embedded.server import Server
from miniet.memory.capture import Capture
from miniet.memory.process import connection_count
from miniet.pb import rpc_pb2
from miniet.server.settings.observer_config import ObserverConfig
from miniet.tools.observer.entry import Entry
from miniet.tools.observer.errors import ObserveError
from miniet.tools.observer.plan import Plan
from miniet.tools.observer.resources import check_resources

logger = get_logger(released_path(__name__))

NAME = "miniet-observe"
"""Name under which the cluster lists the learner."""

_REACHED_S_MAX = 15.0
"""How long to wait for any member to connect to the learner's peer URL.

Members retry every 100 ms. If none has connected in this time, the URL is unreachable
for them.
"""
_POLL_S = 0.1
_CALL_S = 5.0
_RETRY_S = 0.5
_REMOVAL_S_MAX = 10.0
"""How long to retry a removal; covers a leader election."""
_VOTER_REMOVAL_S_MAX = 300.0
"""How long to retry the removal of an observer that was promoted to a voter.

The observer keeps running meanwhile. The limit is long, because stopping a voter that
is still a member could make the cluster lose quorum.
"""
_UNCERTAIN = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "UNKNOWN"}
"""gRPC status codes after which a failed change may still have taken effect."""

Result = TypeVar("Result")


class Observer:
    """A learner of a running cluster.

        try:
            observer.join(plan)
            observer.capture()
        finally:
            observer.leave()

    Args:
        endpoint: the member to contact first; others are tried if it is unavailable.
        tls: the settings `peer_*` of `Config`, for a cluster whose members use TLS.
    """

    def __init__(
        self,
        endpoint: str,
        credentials: Credentials,
        tls: Mapping[str, Any] | None = None,
    ) -> None:
        self._endpoints = [endpoint]
        self._credentials = credentials
        self._tls = tls or {}
        self._entry: Entry | None = None
        self._server: Server | None = None
        self._client: EtcdClient | None = None
        self._is_voter = False

    def check(self, plan: Plan, *, force: bool = False) -> None:
        """Run `Plan.check` and check the peer certificate; `join` also does this.

        Raises:
            ObserveError: joining would be unsafe, or a certificate is required.
            OSError: a certificate file cannot be read.
        """
        plan.check(force=force)
        if plan.peer_url.startswith("https:") and not self._tls.get("peer_cert_file"):
            raise ObserveError(
                "the members use peer TLS; pass a peer certificate with "
                "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file"
            )
        for name, path in self._tls.items():
            if name.endswith("_file") and path:
                Path(path).read_bytes()

    def join(
        self,
        plan: Plan,
        *,
        force: bool = False,
        on_added: Callable[[int], None] | None = None,
    ) -> None:
        """Remove abandoned observers, join, and wait until the learner has caught up.

        Always call `leave` afterwards, even if this raises.

        Args:
            force: join a cluster that promotes learners automatically.
            on_added: called with the new member ID before any data is copied.
        Raises:
            ClientError: the cluster rejects the member.
            ObserveError: `check` fails, no member connects to the peer URL, or disk
                space or memory runs low.
            ConfigError, StartError: the learner cannot start.
        """
        self.check(plan, force=force)
        self._endpoints += self._fallbacks(plan.members)
        for left in plan.left:
            self._remove(left)
            left.remove()
        self._entry = Entry.create(plan.cluster_id, plan.peer_url)
        members = self._add(self._entry)
        if on_added is not None and (own := _own(members, self._entry)):
            on_added(own.ID)
        config = _config(plan, members, self._tls)
        self._server = Server(self._entry.data_dir, config=config)
        self._start(self._server, plan.peer_url)

    def capture(self) -> Capture:
        """Capture the learner's counts and memory.

        Raises:
            ObserveError: the learner was removed or promoted, or disk space or memory
                is low.
        """
        assert self._server is not None
        assert self._entry is not None
        check_resources()
        if self._client is None:
            # Keep the client open: with authentication, each new one costs the server a
            # password check.
            self._client = self._connect(self._endpoints[0])
        try:
            own = self._find(self._client, self._entry)
        except ClientError:
            # The membership check failed, which is not fatal: if the cluster has no
            # leader, the learner receives no new data either. Try the next endpoint at
            # the next capture.
            self._client.close()
            self._client = None
            self._endpoints.append(self._endpoints.pop(0))
        else:
            if own is None:
                raise ObserveError("the observer was removed from the cluster")
            if not own.isLearner:
                raise ObserveError(
                    "the observer stopped because it was promoted to a voter"
                )
        return self._server.capture()

    @property
    def data_dir(self) -> str:
        """The data directory of the learner."""
        assert self._entry is not None
        return str(self._entry.data_dir)

    def leave(self) -> bool:
        """Remove the learner from the cluster, stop it, and delete its data.

        Returns:
            False if it had not joined.
        Raises:
            ClientError: the removal failed; the next observer will retry it.
        """
        entry, self._entry = self._entry, None
        if entry is None:
            return False
        if self._client is not None:
            self._client.close()
        is_removed = False
        try:
            was_member = self._remove(entry)
            is_removed = True
        finally:
            if self._server is not None:
                self._server.stop()
            if is_removed:
                entry.remove()
            else:
                entry.close()
        return was_member or self._server is not None

    def _add(self, entry: Entry) -> Sequence[Any]:
        try:
            with self._connect(self._endpoints[0]) as client:
                return client.add_learner(entry.peer_url)
        except ClientError as error:
            if error.code not in _UNCERTAIN:
                entry.remove()
                self._entry = None
            raise

    def _remove(self, entry: Entry) -> bool:
        """Remove an observer's member; return False if it is not in the cluster."""

        def remove(client: EtcdClient) -> bool:
            own = self._find(client, entry)
            if own is not None:
                client.remove_member(own.ID)
            return own is not None

        started_s, attempt = time.monotonic(), 0
        while True:
            try:
                return self._ask(remove)
            except ClientError as error:
                is_needed = self._is_voter and self._server is not None
                limit_s = _VOTER_REMOVAL_S_MAX if is_needed else _REMOVAL_S_MAX
                is_final = not is_needed and error.code not in _UNCERTAIN
                if is_final or time.monotonic() - started_s > limit_s:
                    raise
                if is_needed and not attempt:
                    logger.error(
                        "The observer is a voter and could not remove itself (%s). "
                        "The observer keeps running and retries for %.0f s. Do not "
                        "kill it: the cluster could lose quorum.",
                        error,
                        limit_s,
                    )
            attempt += 1
            time.sleep(_RETRY_S)

    def _find(self, client: EtcdClient, entry: Entry) -> Any | None:
        """Return an observer's member, and record whether it has been promoted."""
        request = rpc_pb2.MemberListRequest()
        listed = client.call("Cluster/MemberList", request, rpc_pb2.MemberListResponse)
        if listed.header.cluster_id != entry.cluster_id:
            raise ClientError(
                f"{client.endpoint} now belongs to a different cluster than the one "
                "that the observer joined"
            )
        own = _own(listed.members, entry)
        self._is_voter = own is not None and not own.isLearner
        return own

    def _fallbacks(self, members: Sequence[Any]) -> Iterator[str]:
        """Yield the members' client URLs that may receive the user's credentials."""
        given = self._credentials.endpoint(self._endpoints[0])
        for url in (url for member in members for url in member.clientURLs):
            with suppress(ClientError):
                other = self._credentials.endpoint(url)
                # From this machine, a remote member's loopback URL would reach a
                # different server.
                if other == given or (other.is_local and not given.is_local):
                    continue
                allowed = self._credentials.for_advertised(url, given)
                if allowed == self._credentials:
                    yield url

    def _ask(self, call: Callable[[EtcdClient], Result]) -> Result:
        """Run `call` on each endpoint in turn, until it succeeds."""
        failure = None
        for endpoint in self._endpoints:
            try:
                with self._connect(endpoint) as client:
                    return call(client)
            except ClientError as error:
                failure = failure or error
        assert failure is not None
        raise failure

    def _connect(self, endpoint: str) -> EtcdClient:
        return EtcdClient(endpoint, credentials=self._credentials, timeout_s=_CALL_S)

    def _start(self, server: Server, peer_url: str) -> None:
        """Start the learner; abort if no member connects or resources run low."""
        is_over = threading.Event()

        def supervise() -> None:
            try:
                _watch_startup(peer_url, is_over)
            except ObserveError:
                server.stop()
                raise

        with ThreadPoolExecutor(1) as pool:
            supervisor = pool.submit(supervise)
            try:
                server.start()
            finally:
                is_over.set()
                supervisor.result()  # its error explains an aborted startup


def _watch_startup(peer_url: str, is_over: threading.Event) -> None:
    port = urlsplit(peer_url).port or 0
    deadline_s = time.monotonic() + _REACHED_S_MAX
    is_reached = False
    while not is_over.wait(_POLL_S):
        check_resources()
        # On systems that do not report connections, the count is None; assume that a
        # member has connected.
        is_reached = is_reached or connection_count([port]) != 0
        if not is_reached and time.monotonic() > deadline_s:
            raise ObserveError(
                f"no member connected to {peer_url}; check firewalls and the peer "
                "certificate, or pass a --peer-url that all members can reach"
            )


def _own(members: Sequence[Any], entry: Entry) -> Any | None:
    """Find an observer's member by its peer URL; its name must be `NAME` or empty."""
    for member in members:
        if entry.peer_url in member.peerURLs and member.name in ("", NAME):
            return member
    return None


def _config(
    plan: Plan, members: Sequence[Any], tls: Mapping[str, Any]
) -> ObserverConfig:
    own = plan.peer_url
    # Name the other members by ID: only their URLs matter here, and some may have no
    # name yet.
    initial = {
        url: NAME if own in member.peerURLs else f"{member.ID:x}"
        for member in members
        for url in member.peerURLs
    }
    return ObserverConfig(
        name=NAME,
        emulate=plan.version,
        quota_backend_bytes=-1,  # the voting members enforce the cluster's quota
        listen_peer_urls=(plan.listen_url,),
        initial_advertise_peer_urls=(own,),
        initial_cluster=",".join(f"{name}={url}" for url, name in initial.items()),
        initial_cluster_state="existing",
        # The learner has no vote and never restarts, so its data need not be durable.
        unsafe_no_fsync=True,
        **tls,
    )
