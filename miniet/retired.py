"""Released names that miniet no longer uses; only `miniet.deprecated` imports this."""

from dataclasses import dataclass
from typing import Self

from miniet.errors import RequestError
from miniet.predict import profile_of
from miniet.raft import ConfState
from miniet.releases import BASE_RELEASE

VERSION = BASE_RELEASE.name
PROFILES = {name: profile_of(name) for name in ("3.4.9", "3.4", "3.5", "3.6")}


@dataclass(frozen=True, slots=True, order=True)
class Revision:
    """A write transaction (`main`) and the position of a change in it (`sub`)."""

    main: int
    sub: int = 0


@dataclass(frozen=True, slots=True)
class KeyRange:
    """The keys selected by `key` and `range_end` of an etcd request."""

    key: bytes
    range_end: bytes = b""

    @classmethod
    def prefix(cls, prefix: bytes) -> Self:
        """Return the range of all keys that start with `prefix`."""
        if stem := prefix.rstrip(b"\xff"):
            return cls(prefix, stem[:-1] + bytes([stem[-1] + 1]))
        return cls(prefix or b"\0", b"\0")

    @property
    def is_single(self) -> bool:
        """Whether the range selects one key."""
        return not self.range_end

    def __contains__(self, key: bytes) -> bool:
        if self.is_single:
            return key == self.key
        return key >= self.key and (self.range_end == b"\0" or key < self.range_end)


class UnsupportedConfigurationError(RequestError):
    """Never raised: raft supports every membership."""

    def __init__(self, node_id: int, conf_state: ConfState) -> None:
        super().__init__(f"node {node_id:x} does not support {conf_state}")
        self.node_id = node_id
        self.conf_state = conf_state
