"""HTTP headers of requests between members, and the receiver's checks on them.

Ids are lower-case hex without leading zeros; the receiver compares them as text.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final

from miniet.releases import Release, release_of

MIN_CLUSTER_VERSION: Final = "3.0.0"
"""The oldest cluster version that the protocol supports; the same in all releases."""

_OLDEST: Final = (3, 0)
_FOLLOWS: Final = "X-Miniet-Follows"
_ABSENT: Final = "2.0.0"
_STREAM_PATH: Final = "/raft/stream/"


class StreamKind(Enum):
    """The two streams that each member keeps open to every other member."""

    APPEND = "msgapp"
    MESSAGE = "message"


class Refusal(Enum):
    """Reasons to reject a request, each with etcd's HTTP status and text.

    An etcd member stops permanently as soon as it receives `REMOVED`.
    """

    VERSION = (412, "incompatible version")
    CLUSTER = (412, "cluster ID mismatch")
    PATH = (404, "invalid path")
    SENDER_ID = (404, "invalid from")
    REMOVED = (410, "removed member")
    UNKNOWN_SENDER = (404, "error sender not found")
    RECEIVER = (412, "to field mismatch")
    MESSAGE = (400, "error unmarshalling raft message")
    NO_SNAPSHOT = (400, "wrong raft message type")
    PROCESSING = (500, "error processing raft message")


@dataclass(slots=True, frozen=True)
class Identity:
    """This member's identity, as sent to its peers in HTTP headers.

    version: the etcd version, with three numbers, such as `3.6.14`. Peers panic if it
        has only two.
    follows: for a miniet without `--emulate`, the release whose rules it applies, or
        `none`. Empty for a member that always applies the rules of `version`.
    """

    member_id: int
    cluster_id: int
    version: str
    peer_urls: tuple[str, ...]
    follows: str = ""

    def request_headers(self, receiver: int | None = None) -> dict[str, str]:
        """Return the headers for a request to a path under `/raft`.

        Args:
            receiver: the member from which a stream is requested; None for other
                requests.
        """
        headers = {
            "X-Server-From": f"{self.member_id:x}",
            "X-Server-Version": self.version,
            "X-Min-Cluster-Version": MIN_CLUSTER_VERSION,
            "X-Etcd-Cluster-ID": f"{self.cluster_id:x}",
            "X-PeerURLs": ",".join(self.peer_urls),
        }
        if self.follows:
            headers[_FOLLOWS] = self.follows
        if receiver is not None:
            headers["X-Raft-To"] = f"{receiver:x}"
        return headers

    def answer_headers(self) -> tuple[tuple[str, str], ...]:
        """Return the response headers; a peer needs them to accept a stream."""
        headers = (
            ("X-Etcd-Cluster-Id", f"{self.cluster_id:x}"),
            ("X-Server-Version", self.version),
        )
        return (*headers, (_FOLLOWS, self.follows)) if self.follows else headers


@dataclass(slots=True, frozen=True)
class PeerRules:
    """The rules by which a peer applies entries.

    release: None if the peer follows no release yet, or names an unknown one.
    is_fixed: False for a miniet without `--emulate`, which follows the other members.
    """

    release: Release | None
    is_fixed: bool


def rules_in(headers: Mapping[str, str], version: str = "") -> PeerRules:
    """Read a peer's rules from its headers, by lower-case name.

    Args:
        version: the peer's version, for a response that lacks it in the headers.
    """
    follows = headers.get(_FOLLOWS.lower())
    name = follows or headers.get("x-server-version", version)
    try:
        return PeerRules(release_of(name), not follows)
    except ValueError:
        return PeerRules(None, not follows)


def stream_path(kind: StreamKind, asker: int) -> str:
    """Return the URL path at which the member with ID `asker` requests a stream."""
    return f"{_STREAM_PATH}{kind.value}/{asker:x}"


def check_request(headers: Mapping[str, str], identity: Identity) -> Refusal | None:
    """Check the headers of any request under `/raft`; return None if they are valid.

    Args:
        headers: header values by lower-case name.
        identity: this member's identity.
    """
    version = _major_minor(headers.get("x-server-version", _ABSENT))
    lowest = _major_minor(headers.get("x-min-cluster-version", _ABSENT))
    if version < _OLDEST or not (0, 0) < lowest <= _major_minor(identity.version):
        return Refusal.VERSION
    if headers.get("x-etcd-cluster-id") != f"{identity.cluster_id:x}":
        return Refusal.CLUSTER
    return None


def check_stream_request(
    path: str,
    headers: Mapping[str, str],
    identity: Identity,
    is_known: Callable[[int], bool],
    is_removed: Callable[[int], bool],
) -> tuple[StreamKind, int] | Refusal:
    """Validate a stream request, running the checks in the same order as etcd.

    Args:
        is_known, is_removed: return whether an id belongs to a current member or to a
            removed member, respectively.
    Returns:
        The kind of stream and the id of the requesting member, or the reason for
        rejecting the request.
    """
    refusal = check_request(headers, identity)
    if refusal is not None:
        return refusal
    kinds = {kind.value: kind for kind in StreamKind}
    name, _, asker = path.removeprefix(_STREAM_PATH).partition("/")
    if not path.startswith(_STREAM_PATH) or name not in kinds:
        return Refusal.PATH
    member_id = parse_id(asker)
    if member_id is None:
        return Refusal.SENDER_ID
    if is_removed(member_id):
        return Refusal.REMOVED
    if not is_known(member_id):
        return Refusal.UNKNOWN_SENDER
    if headers.get("x-raft-to") != f"{identity.member_id:x}":
        return Refusal.RECEIVER
    return kinds[name], member_id


def check_answer(headers: Mapping[str, str], identity: Identity) -> str | None:
    """Check the headers of a stream response; return the problem, or None."""
    if _major_minor(headers.get("x-server-version", _ABSENT)) < _OLDEST:
        return "incompatible version"
    if headers.get("x-etcd-cluster-id") != f"{identity.cluster_id:x}":
        return "cluster ID mismatch"
    return None


def parse_id(text: str) -> int | None:
    """Parse a hexadecimal id; return None if `text` is not a valid id."""
    if not text or len(text) > 16 or not set(text) <= set("0123456789abcdefABCDEF"):
        return None
    return int(text, 16)


def _major_minor(version: str) -> tuple[int, int]:
    """Return (major, minor) of a version like `3.6.14`, or (0, 0) if malformed.

    Versions are compared here because the peer protocol requires it. Other differences
    between releases are in `releases`.
    """
    numbers = version.partition("-")[0].split(".")
    if len(numbers) != 3 or not all(
        each.isascii() and each.isdigit() and len(each) < 9 for each in numbers
    ):
        return 0, 0
    return int(numbers[0]), int(numbers[1])
