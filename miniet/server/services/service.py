"""`Service`: the base class of services, with the driver and response headers."""

from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from miniet.auth import Identity
from miniet.common.steps import Steps
from miniet.engine.errors import LeaderChangedError
from miniet.engine.requests import AnyKind, Request, TxnOp
from miniet.engine.results import OpResult
from miniet.errors import RequestError
from miniet.mvcc import ReadTxn
from miniet.pb import rpc_pb2
from miniet.server.member.driver import Driver
from miniet.server.rpc.method import Call
from miniet.server.services.callers import Callers
from miniet.server.services.convert import Headers


class HasRevision(Protocol):
    """A result with the revision for its response header."""

    @property
    def revision(self) -> int:
        """The main revision; 0 omits the revision from the header."""
        ...


class Service:
    """Base class of the services, which validate requests and call the engine."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._engine = driver.engine
        config = driver.engine.config
        self._release = config.release
        self._cluster_id = config.cluster_id
        self._member_id = config.member.member_id
        self._auth = driver.engine.auth
        self._callers = Callers(driver.engine)
        self._headers = Headers(self._cluster_id, self._member_id)

    def _check_read(self, call: Call, operation: TxnOp) -> None:
        """Reject a read that the caller is not permitted to make.

        Do not await between this check and the read.
        """
        if self._auth.is_enabled:
            identity = self._callers.identity(call)
            self._engine.authorization.check_read(identity, operation)

    async def _read[Result: HasRevision](
        self, call: Call, operation: TxnOp, begin: Callable[[ReadTxn], Steps[Result]]
    ) -> Result:
        """Run a read in steps, checking permissions against the state it reads.

        The check runs each time the read begins. Installing a leader's snapshot delays
        or restarts a read, and the snapshot may revoke the caller's permission.
        """

        def begin_checked(view: ReadTxn) -> Steps[Result]:
            self._check_read(call, operation)
            return begin(view)

        return await self._driver.read(begin_checked)

    async def _check_write(
        self, call: Call, kind: AnyKind, body: bytes, request: Request
    ) -> Identity | None:
        """Check the caller's permissions for a write, before it enters the raft log.

        A forbidden write in the log can make members diverge, because older etcd
        releases skip some checks when they apply an entry; see `engine.apply` and
        `engine.authorization`. Up to 3.6, an etcd member also skips the range
        operations of a txn that another member proposed.

        Returns:
            the identity for the entry, which must be proposed without another await.
        """
        engine = self._engine
        if not self._auth.is_enabled:
            return None
        if not engine.may_skip_checks(request):
            if not engine.has_peers:
                return self._callers.identity(call)
            # A rejection may be due to stale state, so check again below, after
            # catching up.
            with suppress(RequestError):
                identity = self._callers.identity(call)
                engine.check_fully(kind, body, request, identity)
                return identity
        await self._catch_up()
        identity = self._callers.identity(call)
        engine.check_fully(kind, body, request, identity)
        return engine.identity_to_propose(identity)

    async def _catch_up(self) -> None:
        """Wait until all acknowledged writes are applied, even across an election."""
        is_current = False
        while not is_current:
            with suppress(LeaderChangedError):
                await self._driver.read_point()
                is_current = True
        while self._engine.store.is_loading:
            await self._driver.wait_idle()

    def _observe(
        self, request: TxnOp, result: OpResult, range_total: int, call: Call
    ) -> None:
        """Pass a request and its result to each observer, such as a memory trace."""
        for observer in self._engine.observers:
            observer.on_result(request, result, range_total, call)

    def _header(self, revision: int = 0) -> rpc_pb2.ResponseHeader:
        """Make a header with `revision`, or with the current revision for 0."""
        return rpc_pb2.ResponseHeader(
            cluster_id=self._cluster_id,
            member_id=self._member_id,
            revision=revision or self._engine.store.current_revision,
            raft_term=self._engine.term,
        )

    def _with_header[Encoded, Result: HasRevision](
        self, encode: Callable[[bytes, Result], Encoded]
    ) -> Callable[[Result], Encoded]:
        """Return a function that encodes a response: header first, then result."""
        headers, engine = self._headers, self._engine

        def encode_with_header(result: Result) -> Encoded:
            return encode(headers.encode(result.revision, engine.term), result)

        return encode_with_header
