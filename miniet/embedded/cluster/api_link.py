"""`ApiLink`: the controls that etcd's own API allows, for a real etcd."""

import ssl
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from miniet.common.directories import TemporaryDirectory
from miniet.common.private_files import replace_private
from miniet.embedded.cluster import status
from miniet.embedded.interrupts import finish
from miniet.embedded.link import Link
from miniet.embedded.processes.process import Process
from miniet.embedded.proxy.gate_faults import GateFaults
from miniet.embedded.setup.own_clients import OwnClients
from miniet.embedded.setup.security import Users
from miniet.errors import MinietError, RequestError
from miniet.server.errors import NotRunningError, UnsupportedError

if TYPE_CHECKING:
    from miniet.client import EtcdClient
    from miniet.memory.capture import Capture


class ApiLink(Link):
    """Reaches a server over the network, as the default user of `clients`.

    Args:
        url: the server's own URL, which bypasses its proxy (`ClientGate`).
        faults: the network faults, if the server has such a proxy.
    """

    def __init__(
        self,
        process: Process,
        url: str,
        clients: OwnClients,
        faults: GateFaults | None = None,
    ) -> None:
        self._process = process
        self._faults = faults
        self._api = _Api(process, url, clients)

    @property
    def is_open(self) -> bool:
        return self._process.is_running

    def call(self, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        method = getattr(self._api, name, None) or getattr(self._faults, name, None)
        if method is None:
            raise UnsupportedError(f"a real etcd has no {name}(); only miniet does")
        with _as_control_errors(name):
            return method(*arguments, **keywords)

    @contextmanager
    def within(self, name: str, /, *arguments: Any, **keywords: Any) -> Iterator[Any]:
        with ExitStack() as block:
            context = self.call(name, *arguments, **keywords)
            with _as_control_errors(name):
                value = block.enter_context(context)
            yield value

    def block(self, name: str, /, *arguments: Any, **keywords: Any) -> Any:
        raise UnsupportedError(f"a real etcd has no {name}(); only miniet does")


@contextmanager
def _as_control_errors(name: str) -> Iterator[None]:
    """Turn the client's errors into those that miniet's controls raise."""
    try:
        yield
    except MinietError as error:
        # Detect `ClientError` by its attribute, because importing it loads grpcio.
        if not hasattr(error, "code"):
            raise
        if "user name is empty" in str(error):
            raise UnsupportedError(
                f"on a real etcd, {name}() cannot bypass the authentication that "
                "the test has enabled; use users= instead"
            ) from error
        raise RequestError(str(error)) from error


class _Api:
    """Implements test controls for a real etcd, using only etcd's client API.

    The methods have the same names as miniet's own in `HostedServer`.
    """

    def __init__(self, process: Process, url: str, clients: OwnClients) -> None:
        self._process = process
        self._url = url
        self._endpoint = url.partition("://")[2]
        self._clients = clients
        self._alarm_count = 0

    @property
    def _client(self) -> "EtcdClient":
        if self._process.is_paused:
            raise NotRunningError(f"{self._endpoint} is paused; call resume() first")
        return self._clients.get(self._url, None, None)

    @cached_property
    def _tls(self) -> ssl.SSLContext | None:
        is_tls = self._url.startswith("https:")
        return self._client.credentials.tls() if is_tls else None

    def load(self, data: Mapping[bytes, bytes], lease: int) -> None:
        for key, value in data.items():
            self._client.put(key, value, lease=lease)

    def dump(self, prefix: bytes) -> dict[bytes, bytes]:
        return {kv.key: kv.value for kv in self._client.range(prefix, prefix=True).kvs}

    def delete(self, key: bytes, prefix: bool) -> int:
        return self._client.delete(key, prefix=prefix)

    def compact(self, revision: int | None) -> int:
        if revision is None:
            revision = self._client.range(b"\0").header.revision
        self._client.compact(revision)
        return revision

    def save(self, path: Path) -> None:
        with (
            TemporaryDirectory(parent=str(path.parent)) as directory,
            replace_private(path, Path(directory, "snapshot")) as file,
        ):
            file.writelines(part.blob for part in self._client.snapshot())

    def capture(self, label: str) -> "Capture":
        from miniet.probe.capture import read_capture

        credentials, pid = self._client.credentials, self._process.pid
        return read_capture(self._url, credentials=credentials, pid=pid, label=label)

    @contextmanager
    def no_space(self) -> Iterator[None]:
        self._alarm_count += 1
        try:
            self._alarm("ACTIVATE")
            yield
        finally:
            self._alarm_count -= 1
            finish(self._disarm)

    def _disarm(self) -> None:
        if not self._alarm_count and self._process.is_running:
            self._alarm("DEACTIVATE")

    def _alarm(self, action: str) -> None:
        from miniet.pb import rpc_pb2

        member_id = self._client.status().header.member_id
        alarm = rpc_pb2.AlarmRequest(action=action, alarm="NOSPACE", memberID=member_id)
        self._client.call("Maintenance/Alarm", alarm, rpc_pb2.AlarmResponse)

    def is_tracing(self) -> bool:
        return False

    def member_status(self) -> dict[str, int] | None:
        found = status.read_status(self._endpoint, self._tls)
        return asdict(found) if found else None

    def is_serving(self, timeout_s: float) -> bool:
        return status.is_serving(self._endpoint, self._tls)

    def commit_entry(self, timeout_s: float) -> None:
        """Commit a raft entry that changes nothing.

        etcd commits an AuthStatus request before it checks the caller's permissions,
        so an anonymous client is enough.
        """
        from miniet.pb import rpc_pb2

        anonymous = self._clients.get(self._url, "", "")
        request, response_type = rpc_pb2.AuthStatusRequest(), rpc_pb2.AuthStatusResponse
        anonymous.call("Auth/AuthStatus", request, response_type, timeout_s=timeout_s)

    def advance_member(self, seconds: float) -> None:
        raise UnsupportedError("a real etcd has no advance(); only miniet does")

    def restore_member(self) -> None:
        """Do nothing, because a real etcd has no injected faults to undo here.

        An alarm is the only fault that can be injected into a real etcd, and the
        `cleanup` module disarms alarms.
        """

    def add_users(self, users: Users) -> str:

        from miniet.client import ClientError
        from miniet.pb import rpc_pb2

        client, accepted = self._clients.get(self._url, "", ""), []
        for name, password in users.passwords.items():
            login = rpc_pb2.AuthenticateRequest(name=name, password=password)
            try:
                client.call("Auth/Authenticate", login, rpc_pb2.AuthenticateResponse)
                accepted.append(name)
            except ClientError as error:
                if "authentication is not enabled" in str(error):
                    for method, request in users.requests():
                        # Each of these responses has only a header, so one response
                        # type parses them all.
                        client.call(method, request, rpc_pb2.AuthEnableResponse)
                    return "root"
        users.adopt(accepted)
        return users.default
