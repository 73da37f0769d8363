"""`Versions`: the cluster version, the storage version and the downgrade state.

    cluster version    what all members support: `3.6.0`; the leader sets it
    storage version    the layout of the backend, from 3.6 on; follows the cluster's

A downgrade lowers both by one minor release, so that members of the older release can
open the data. It ends when the leader runs that release.

Older releases reject data whose cluster version was raised, so a leader raises an
existing version only if the option `may_raise` is set, or to undo a canceled downgrade.

etcd panics on an entry that it does not know: 3.4 reads member attributes and the
    cluster version only as v2 requests, and 3.7 only as v3 requests. Until the log has
    a cluster version, the versions that the other members report decide which format is
    written.

Source: etcd v3.6.14 server/etcdserver/server.go (monitorClusterVersions,
monitorDowngrade), server/etcdserver/version.
"""

import json
import logging
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from enum import IntEnum
from typing import Final

from miniet.common.schema import (
    CLUSTER_BUCKET,
    DOWNGRADE_KEY,
    META_BUCKET,
    STORAGE_VERSION_KEY,
)
from miniet.engine.errors import (
    DowngradeInProgressError,
    InvalidDowngradeTargetError,
    NoDowngradeError,
    VersionFormatError,
)
from miniet.engine.membership import Membership
from miniet.engine.ports import EngineBackend
from miniet.engine.requests import (
    ClusterVersionSetRequest,
    DowngradeInfoSetRequest,
    OwnRequest,
)
from miniet.errors import DataError
from miniet.releases import Release, release_of

logger = logging.getLogger(__name__)

_PARTS: Final = (2, 3)
"""The valid numbers of parts in a downgrade's target: `3.5` or `3.5.0`."""


UNKNOWN_VERSION: Final = "3.0.0"
"""The cluster version until all members have reported their own versions."""


class DowngradeAction(IntEnum):
    """What a downgrade request of a client does."""

    VALIDATE = 0
    ENABLE = 1
    CANCEL = 2


def check_cluster_version(known: str, release: Release) -> None:
    """Reject data whose cluster version is newer than this release.

    Args:
        known: cluster version in the data; empty if it has none.
    Raises:
        DataError: `release` must not open the data, or `known` is not a version.
    """
    try:
        is_known = known not in ("", UNKNOWN_VERSION)
        newer = release_of(known) if is_known else release
    except ValueError as error:
        raise DataError(f"invalid stored cluster version: {error}") from error
    if newer.minor > release.minor:
        raise DataError(
            f"cluster cannot be downgraded (current version: {release.name} "
            f"is lower than determined cluster version: {newer.line})",
            remedy=f"start with --emulate={newer.line}; to downgrade, run `etcdctl "
            "downgrade enable` once the member is up",
        )


def check_peer_version(version: str, release: Release) -> None:
    """Check that another member's etcd version is compatible with `release`.

    An unknown version passes the check.

    Raises:
        DataError: that member cannot apply the entries that `release` writes.
    """
    try:
        peer = release_of(version)
    except ValueError:
        return
    if release.writes_v2_facts and not peer.reads_v2_facts:
        raise DataError(
            f"another member runs etcd {peer.name}, which cannot read the raft entries "
            f"of etcd {release.line}",
            remedy=f"start with --emulate={peer.name}",
        )


class Versions:
    """Tracks the cluster's versions, and computes the changes that a leader proposes.

    downgrade_target: the target version of a downgrade in progress, or empty.
    """

    def __init__(
        self,
        backend: EngineBackend,
        membership: Membership,
        release: Release,
        may_raise: bool = True,
    ) -> None:
        self._backend = backend
        self._membership = membership
        self._release = release
        self._may_raise = may_raise
        self._oldest_heard = release
        self._expects_peers = False
        self.downgrade_target = ""

    def expect_peers(self) -> None:
        """Mark the other members' versions as unknown until `hear` is called."""
        self._expects_peers = True

    def hear(self, versions: Iterable[str]) -> None:
        """Record the server and cluster versions that other members report."""
        self._expects_peers = False
        for version in versions:
            with suppress(ValueError):  # no response, or no cluster version yet
                self.note(release_of(version))

    def note(self, release: Release) -> None:
        """Record that another member runs `release`."""
        if release.minor < self._oldest_heard.minor:
            self._oldest_heard = release

    @property
    def awaits_peers(self) -> bool:
        """Whether this member is still waiting to learn its peers' versions.

        Until then, it does not know which entry format they can read.
        """
        is_known = self._membership.cluster_version not in ("", UNKNOWN_VERSION)
        return self._expects_peers and not is_known

    @property
    def oldest(self) -> Release:
        """The oldest release that must be able to apply new entries."""
        known = self._membership.cluster_version
        return (
            self._oldest_heard if known in ("", UNKNOWN_VERSION) else release_of(known)
        )

    @property
    def storage(self) -> str:
        """etcd's storage version; empty before 3.6 or without a cluster version."""
        cluster_version = self._membership.cluster_version
        if cluster_version in ("", UNKNOWN_VERSION):
            return ""
        if not self._release.has_storage_version:
            return ""
        return release_of(cluster_version).storage_version

    def restore(self) -> None:
        """Load a downgrade from the backend; call this after `Membership.restore`.

        Raises:
            DataError: the data is of a newer release, or cannot be read.
        """
        known, release = self._membership.cluster_version, self._release
        check_cluster_version(known, release)
        is_older = known not in ("", UNKNOWN_VERSION, release.cluster_version)
        if is_older and not self._may_raise:
            logger.info(
                "keeping cluster version %s; to upgrade it, start with --emulate=%s",
                known,
                release.line,
            )
        stored = self._backend.batch_tx.get(CLUSTER_BUCKET, DOWNGRADE_KEY)
        try:
            downgrade = {} if stored is None else json.loads(bytes(stored))
            self.downgrade_target = (
                downgrade["target-version"] if downgrade.get("enabled") else ""
            )
        except (ValueError, KeyError, AttributeError) as error:
            raise DataError(f"downgrade: {error}") from error

    @property
    def writes_v2_facts(self) -> bool:
        """Whether member attributes and the cluster version must use the v2 format."""
        return self.oldest.writes_v2_facts

    @property
    def needs_plaintext_passwords(self) -> bool:
        """Whether the cluster may have a member that ignores `hashedPassword`."""
        if self.oldest.logs_plaintext_passwords:
            return True
        # While the cluster version is unknown, assume that a member that is down runs
        # the previous release.
        is_unknown = self._membership.cluster_version in ("", UNKNOWN_VERSION)
        previous = self._release.previous_cluster_version
        return is_unknown and release_of(previous).logs_plaintext_passwords

    def due_requests(self, others: Collection[str]) -> Iterator[OwnRequest]:
        """Yield the requests that update the cluster version or end a downgrade.

        Only the leader proposes them.

        Args:
            others: each other member's version; "" for a member that did not respond.
        """
        target = self.downgrade_target
        if target == self._release.cluster_version:
            yield DowngradeInfoSetRequest("")
        wanted = target or self._common_version(others)
        if wanted and self._membership.cluster_version != wanted:
            yield ClusterVersionSetRequest(wanted)

    def _common_version(self, others: Collection[str]) -> str:
        """Return the version that all members support, or "" to keep the current one.

        Source: etcd v3.6.14 server/etcdserver/version/monitor.go; older releases in
        server/etcdserver/server.go, monitorVersions.
        """
        known = self._membership.cluster_version
        if not all(others):
            return "" if known else UNKNOWN_VERSION
        try:
            minors = [release_of(version).minor for version in others]
        except ValueError:
            return ""
        lowest = min([self._release.minor, *minors])
        version = f"3.{lowest}.0"
        if known in ("", UNKNOWN_VERSION):
            return version
        if lowest < release_of(known).minor:
            return version if self._release.lowers_cluster_version else ""
        return version if self._may_raise else ""

    def set_cluster_version(self, version: str) -> None:
        """Apply a new cluster version; the storage version follows."""
        self._membership.set_version(version)
        if self.storage:
            self._backend.batch_tx.put(
                META_BUCKET, STORAGE_VERSION_KEY, self.storage.encode()
            )
        else:
            self._backend.batch_tx.delete(META_BUCKET, STORAGE_VERSION_KEY)

    def set_downgrade(self, target: str) -> None:
        """Begin a downgrade to `target`, or end it if that is empty."""
        if self.downgrade_target and not target:
            self._may_raise = True
        self.downgrade_target = target
        document = {"target-version": target, "enabled": bool(target)}
        encoded = json.dumps(document, separators=(",", ":")).encode()
        self._backend.batch_tx.put(CLUSTER_BUCKET, DOWNGRADE_KEY, encoded)

    def downgrade_request(
        self, action: int, version: str
    ) -> DowngradeInfoSetRequest | None:
        """Check a client's request; return what to propose for it, if anything.

        Raises:
            VersionFormatError, InvalidDowngradeTargetError, DowngradeInProgressError:
                the downgrade cannot begin.
            NoDowngradeError: there is none to cancel.
        """
        if action == DowngradeAction.CANCEL:
            if self.downgrade_target:
                return DowngradeInfoSetRequest("")
            if self._release.cancels_any_downgrade:
                return None
            raise NoDowngradeError
        parts = version.split(".")
        if len(parts) not in _PARTS or not all(map(str.isdecimal, parts)):
            raise VersionFormatError(version)
        target = f"{parts[0]}.{parts[1]}.0"
        version_now = self._membership.cluster_version
        if version_now in ("", UNKNOWN_VERSION) or not self.oldest.has_downgrade:
            raise InvalidDowngradeTargetError(version)
        if target != release_of(version_now).previous_cluster_version:
            raise InvalidDowngradeTargetError(version)
        if self.downgrade_target:
            raise DowngradeInProgressError
        if action == DowngradeAction.ENABLE:
            return DowngradeInfoSetRequest(target)
        return None
