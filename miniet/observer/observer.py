"""`Observer`: a learner in this process that joins a cluster and leaves it again."""

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar
from urllib.parse import urlsplit

from miniet.client import ClientError, Credentials, EtcdClient
from miniet.memory.capture import Capture
from miniet.memory.process import connection_count
from miniet.observer.entry import Entry
from miniet.observer.plan import ObserveError, Plan
from miniet.server.errors import StartError
from miniet.server.server import Server
from miniet.server.settings.observer_config import ObserverConfig

NAME = "miniet-observe"
"""Name under which the cluster lists the learner."""

_REACHED_S_MAX = 15.0
"""Members try to connect every 100 ms, so silence for so long means that none can."""
_POLL_S = 0.1
_CALL_S = 5.0
_HEALTHY_S_MAX = 10.0
"""If somebody gave the learner a vote, a cluster lets it go only after 5 s. To stop it
earlier could cost a small cluster its majority."""
_UNCERTAIN = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "UNKNOWN"}
"""Statuses after which a change may have been made all the same."""

Result = TypeVar("Result")


class Observer:
    """A learner of a running cluster.

        observer.join(plan)
        try: observer.capture()
        finally: observer.leave()

    Args:
        endpoint: of the server that is asked first; others are asked if it is gone.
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

    def join(self, plan: Plan) -> None:
        """Remove what earlier observers left, join, and wait until it has caught up.

        Call `leave` whatever happens.

        Raises:
            ClientError: the cluster refuses the member, in etcd's words.
            ObserveError: no member connects to the peer URL, or the members use TLS and
                there is no certificate for it.
            ConfigError, StartError: the learner cannot start.
        """
        if plan.peer_url.startswith("https:") and not self._tls.get("peer_cert_file"):
            raise ObserveError(
                "the members use TLS among themselves: name files as theirs with "
                "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file"
            )
        self._endpoints += [url for each in plan.members for url in each.clientURLs]
        for left in plan.left:
            self._remove(left)
            left.remove()
        self._entry = Entry.create(plan.cluster_id, plan.peer_url)
        members = self._add(self._entry)
        config = _config(plan, members, self._tls)
        self._server = Server(self._entry.data_dir, config=config)
        self._start(self._server, plan.peer_url)

    def capture(self) -> Capture:
        """Read what the learner holds.

        Raises:
            ObserveError: somebody removed it, or gave it a vote.
        """
        assert self._server is not None
        assert self._entry is not None
        if self._client is None:
            # Kept open: with authentication, each client costs the server a password.
            self._client = self._connect(self._endpoints[0])
        try:
            own = _own(self._client.members(), self._entry)
        except ClientError:
            # Without a leader the learner, too, gets nothing new.
            self._client.close()
            self._client = None
        else:
            if own is None:
                raise ObserveError("somebody removed the learner from the cluster")
            if not own.isLearner:
                raise ObserveError("somebody gave the learner a vote: it leaves")
        return self._server.capture()

    @property
    def data_dir(self) -> str:
        """The data directory of the learner."""
        assert self._entry is not None
        return str(self._entry.data_dir)

    def leave(self) -> bool:
        """Remove the learner from the cluster, stop it, and delete its data.

        Returns:
            False: it had not joined, and nothing was done.
        Raises:
            ClientError: no member removes it; the next observer will try again.
        """
        entry, self._entry = self._entry, None
        if entry is None:
            return False
        if self._client is not None:
            self._client.close()
        is_removed = False
        try:
            self._remove(entry)
            is_removed = True
        finally:
            if self._server is not None:
                self._server.stop()
            if is_removed:
                entry.remove()
            else:
                entry.close()
        return True

    def _add(self, entry: Entry) -> Sequence[Any]:
        try:
            with self._connect(self._endpoints[0]) as client:
                return client.add_learner(entry.peer_url)
        except ClientError as error:
            if error.code not in _UNCERTAIN:
                entry.remove()
                self._entry = None
            raise

    def _remove(self, entry: Entry) -> None:
        """Remove an observer's member from the cluster, if it was added."""

        def remove(client: EtcdClient) -> None:
            own = _own(client.members(), entry)
            if own is not None:
                client.remove_member(own.ID)

        until_s = time.monotonic() + _HEALTHY_S_MAX
        while True:
            try:
                return self._ask(remove)
            except ClientError as error:
                is_early = "unhealthy cluster" in str(error)
                if not is_early or time.monotonic() > until_s:
                    raise
            time.sleep(_POLL_S)

    def _ask(self, call: Callable[[EtcdClient], Result]) -> Result:
        """Ask the first member that answers."""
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
        """Start the learner; stop it if no member ever connects to it."""
        is_over = threading.Event()
        is_reached = True

        def watch() -> None:
            nonlocal is_reached
            port = urlsplit(peer_url).port or 0
            for _ in range(round(_REACHED_S_MAX / _POLL_S)):
                # The count is None where the system does not tell it.
                if is_over.wait(_POLL_S) or connection_count([port]) != 0:
                    return
            is_reached = False
            server.stop()

        watcher = threading.Thread(target=watch, daemon=True)
        watcher.start()
        try:
            server.start()
        except StartError as error:
            watcher.join()
            if is_reached:
                raise
            raise ObserveError(
                f"no member connects to {peer_url}: name a URL of this machine that "
                "all members can reach with --peer-url"
            ) from error
        finally:
            is_over.set()


def _own(members: Sequence[Any], entry: Entry) -> Any | None:
    """Find an observer's member: it has its URL, and its name or none yet."""
    for member in members:
        if entry.peer_url in member.peerURLs and member.name in ("", NAME):
            return member
    return None


def _config(
    plan: Plan, members: Sequence[Any], tls: Mapping[str, Any]
) -> ObserverConfig:
    own = plan.peer_url
    # Only the URLs of the others count here; not all of them may have a name yet.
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
        # It has no vote and never starts again, so nobody relies on its disk.
        unsafe_no_fsync=True,
        **tls,
    )
