"""`Cluster`: members of both kinds, and what must be equal on all of them."""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from miniet.pb import rpc_pb2
from tests.conformance.cluster.node import ETCD, Kind, Node
from tests.support.api_client import ApiClient, CallRefused
from tests.support.served import wait_until

ELECTION_MS = 1000
"""etcd's default. With less, a busy machine causes elections that no test expects."""

STEADY = {"heartbeat_interval_ms": 50, "election_timeout_ms": 2000}
"""For a `ServerCluster`: its members sync, and a busy disk can take half a second."""

_FLAGS = (
    "--snapshot-count=20",  # so that snapshots are common
    # Else members may only change once all were connected for 5 seconds.
    "--strict-reconfig-check=false",
)

_WAIT_SECONDS_MAX = 60.0
_PAUSE_S = 0.05
"""Between two looks at a cluster; each costs a call to every member."""


class MembersDiffer(AssertionError):
    """Members of one cluster do not hold the same."""


class Cluster:
    """Members that start together when the block begins."""

    def __init__(
        self, directory: Path, kinds: Sequence[Kind], election_ms: int = ELECTION_MS
    ) -> None:
        self._directory = directory
        self._flags = (
            f"--election-timeout={election_ms}",
            f"--heartbeat-interval={election_ms // 10}",
            *_FLAGS,
        )
        self._made: list[Node] = []
        self.nodes = [self._make(kind) for kind in kinds]
        for node in self.nodes:
            node.configure(self.nodes, "new", *self._flags)

    def __enter__(self) -> Self:
        try:
            for node in self.nodes:
                node.server.spawn()
            for node in self.nodes:
                node.wait_answering()
        except BaseException:
            self._kill_all()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if error is not None:
            for node in self.nodes:
                error.add_note(f"--- {node}, the end of its log:\n{node.log_end}")
        self._kill_all()

    def _kill_all(self) -> None:
        with ExitStack() as stack:
            for node in self.nodes:
                stack.callback(node.server.kill)

    def _make(self, kind: Kind) -> Node:
        self._made.append(Node(f"m{len(self._made) + 1}", kind, self._directory))
        return self._made[-1]

    @property
    def snapshots(self) -> Counter[str]:
        """Databases that members have got from leaders, by the member's program."""
        found: Counter[str] = Counter()
        for node in self._made:
            found[node.kind.program] += node.snapshot_count
        return found

    @property
    def running(self) -> list[Node]:
        """The members that run."""
        return [node for node in self.nodes if node.server.is_running]

    def start(self, node: Node) -> None:
        """Start a member again, and wait until it answers."""
        node.server.spawn()
        node.wait_answering()

    # ---- leadership

    def leader(self) -> Node:
        """Return the leader; wait until there is one that all know."""
        found: list[Node] = []

        def is_known() -> bool:
            ids = {self._leader_id(node) for node in self.running}
            found[:] = [node for node in self.running if {node.member_id} == ids]
            return bool(found)

        _wait(is_known, "a leader that all members know")
        return found[0]

    def _leader_id(self, node: Node) -> int:
        try:
            with ApiClient(node.endpoint) as client:
                return int(client.status().leader)
        except CallRefused:
            return 0

    def move_leader(self, target: Node) -> None:
        """Let a member lead; the load may cost some attempts."""

        def has_moved() -> bool:
            leader = self.leader()
            if leader is target:
                return True
            with ApiClient(leader.endpoint) as client:
                try:
                    client.call("MoveLeader", targetID=target.member_id)
                except CallRefused as error:
                    if error.refusal.code not in ("UNAVAILABLE", "FAILED_PRECONDITION"):
                        raise
            return False

        _wait(has_moved, f"{target} leads")

    # ---- membership

    def add(self, kind: Kind, *, is_promoted: bool = True) -> Node:
        """Take in a new member: a learner, which is promoted once it is in sync.

        It may take 6 seconds more to answer: an etcd that is sent the database while it
        makes itself known has to do that again.
        """
        through = self.running[0]
        node = self._make(kind)
        with ApiClient(through.endpoint) as client:
            urls = [node.peer_url]
            added = retried(client, "MemberAdd", peerURLs=urls, isLearner=True)
            # A new etcd ends if the member that it asks does not know of it yet.
            for other in self.running if kind.program == ETCD else ():
                with ApiClient(other.endpoint) as asked:
                    retried(asked, "Range", key=b"any")
            self.nodes.append(node)
            node.configure(self.nodes, "existing", *self._flags)
            node.server.spawn()
            node.member_id = added.member.ID
            if is_promoted:
                retried(client, "MemberPromote", ID=node.member_id)
        return node

    def remove(self, node: Node) -> None:
        """Remove a member; its process is left to end by itself."""
        self.nodes.remove(node)
        with ApiClient(self.running[0].endpoint) as client:
            retried(client, "MemberRemove", ID=node.member_id)

    # ---- what is equal

    def check_equal(self, revisions: Iterable[int] = ()) -> None:
        """Wait until all members hold the same.

        Args:
            revisions: at which to compare the hash of the history, besides the last.
        Raises:
            MembersDiffer
        """
        with ExitStack() as stack:
            clients = [
                stack.enter_context(ApiClient(node.endpoint)) for node in self.nodes
            ]
            last = clients[0].range(b"any").header.revision
            for revision in (*revisions, last):
                self._check_alike(
                    f"the history up to revision {revision}",
                    [_Asked(client, revision).hash for client in clients],
                )
            for name in ("pairs", "leases", "alarms", "members"):
                readers = [getattr(_Asked(client, last), name) for client in clients]
                self._check_alike(name, readers)

    def _check_alike(self, what: str, readers: Sequence[Any]) -> None:
        # A member may be behind, or compact for a while longer than others.
        seen: list[Any] = []

        def are_alike() -> bool:
            seen[:] = [read() for read in readers]
            return seen[0] is not None and all(each == seen[0] for each in seen)

        try:
            _wait(are_alike, what)
        except AssertionError:
            told = "\n".join(
                f"{node}: {str(each)[:2000]}"
                for node, each in zip(self.nodes, seen, strict=True)
            )
            raise MembersDiffer(f"members differ in {what}:\n{told}") from None


class _Asked:
    """What one member holds by itself; None: it does not know yet."""

    def __init__(self, client: ApiClient, revision: int) -> None:
        self._client = client
        self._revision = revision

    def hash(self) -> tuple[int, int] | None:
        try:
            answer = self._client.call("HashKV", revision=self._revision)
        except CallRefused as error:
            if error.refusal.code != "OUT_OF_RANGE":  # compacted, or still to come
                raise
            # 3.4 hashes the revision of its last compaction only as "the newest".
            answer = self._client.call("HashKV", revision=0)
            if answer.header.revision != self._revision:
                return None
        return answer.hash, answer.compact_revision

    def pairs(self) -> Any:
        return list(self._client.range(b"\0", b"\0", serializable=True).kvs)

    def leases(self) -> set[int]:
        return self._client.leases()

    def alarms(self) -> list[tuple[int, int]]:
        answer = self._client.call("Alarm", action=rpc_pb2.AlarmRequest.GET)
        return sorted((each.memberID, each.alarm) for each in answer.alarms)

    def members(self) -> list[Any]:
        return sorted(self._client.call("MemberList").members, key=lambda m: m.ID)


def retried(client: ApiClient, name: str, /, **fields: object) -> Any:
    """Make a call until it succeeds, as long as the cluster says: not now."""
    found: list[Any] = []

    def succeeds() -> bool:
        try:
            found.append(client.call(name, **fields))
        except CallRefused as error:
            if error.refusal.code not in ("UNAVAILABLE", "FAILED_PRECONDITION"):
                raise
        return bool(found)

    _wait(succeeds, f"{name} {fields}")
    return found[0]


def _wait(claim: Callable[[], bool], what: str) -> None:
    wait_until(claim, what, _WAIT_SECONDS_MAX, _PAUSE_S)
