"""`State`: the replicated state of a member, stored in one backend.

Only applied entries change it, and a leader's snapshot replaces it.
"""

from random import Random

from miniet.auth import Access, AuthStore, SimpleTokens, Tokens
from miniet.clock import Clock
from miniet.common.steps import Steps
from miniet.engine.alarms import Alarms
from miniet.engine.apply import Applier
from miniet.engine.authorization import Authorization
from miniet.engine.config import EngineConfig
from miniet.engine.consistent_index import ConsistentIndex
from miniet.engine.lease_store import BackendLeaseStore
from miniet.engine.membership import Membership
from miniet.engine.ports import EngineBackend
from miniet.engine.quota import Quota
from miniet.engine.versions import Versions
from miniet.lease import Lessor
from miniet.mvcc import Store
from miniet.releases import Release
from miniet.watch import WatchableStore


class State:
    """A member's keys, leases, watchers, users, alarms and cluster membership.

    Its `applier` applies requests to them.

    Args: see `Engine`.
    """

    def __init__(
        self,
        config: EngineConfig,
        clock: Clock,
        backend: EngineBackend,
        rng: Random,
        tokens: Tokens | None,
        timer_clock: Clock,
    ) -> None:
        self.backend = backend
        self.lessor = Lessor(
            timer_clock,
            BackendLeaseStore(backend),
            min_ttl_s=config.lease_ttl_min_s,
            checkpoints=config.lease_checkpoints,
            persist_checkpoints=config.lease_checkpoints_persist,
            expired_retry_interval_s=config.request_timeout_s,
        )
        self.store = Store(backend, self.lessor, config.release, returns_views=True)
        self.lessor.range_deleter = self.store
        self.watch = WatchableStore(
            self.store,
            timer_clock,
            rng,
            config.release,
            fragment_bytes=config.watch_fragment_bytes,
            progress_interval_s=config.watch_progress_interval_s,
        )
        self.alarms = Alarms(backend)
        self.membership = Membership(backend, config.cluster_id)
        self.versions = Versions(
            backend, self.membership, config.release, config.raises_cluster_version
        )
        self.quota = Quota(config.quota_bytes, config.quota_overhead_bytes)
        self.auth = AuthStore(
            backend,
            SimpleTokens(clock) if tokens is None else tokens,
            validates_ranges=config.release.validates_permission_ranges,
        )
        self.access = Access(self.auth)
        self.authorization = Authorization(self.auth, self.access, self.lessor)
        self.consistent_index = ConsistentIndex(
            backend, with_raft_state=config.release.stores_raft_state
        )
        self.applier = self._new_applier(config, clock)

    def _new_applier(self, config: EngineConfig, clock: Clock) -> Applier:
        return Applier(
            backend=self.backend,
            store=self.store,
            lessor=self.lessor,
            alarms=self.alarms,
            membership=self.membership,
            quota=self.quota,
            versions=self.versions,
            release=config.release,
            authorization=self.authorization,
            consistent_index=self.consistent_index,
            clock=clock,
            slow_apply_s=config.slow_apply_s,
            on_applied=config.on_applied,
            hash_password=config.hash_password,
        )

    def follow(self, release: Release) -> None:
        """Apply further entries by the rules of `release`."""
        self.applier.release = release
        self.auth.validates_ranges = release.validates_permission_ranges
        self.versions.note(release)

    def restore(self) -> None:
        """Load everything from the backend at startup.

        Raises:
            DataError: the backend has data that cannot be read.
        """
        self._restore_metadata()
        # Restore the leases first, because the store attaches keys to them.
        self.lessor.restore()
        self.store.restore()

    def _restore_metadata(self) -> None:
        self.consistent_index.restore()
        self.membership.restore()
        self.versions.restore()
        self.alarms.restore()
        self.auth.restore()

    def replaced(self) -> Steps[None]:
        """Reload the state after a leader's snapshot has replaced the backend's file.

        Watchers resume after the last revision that they received.

        Returns:
            The steps that load the leases and keys; run the first one immediately.
        Raises:
            DataError: the backend has data that cannot be read.
        """
        self._restore_metadata()
        self.access.reset()
        return self._load_keys_steps()

    def _load_keys_steps(self) -> Steps[None]:
        try:
            yield from self.store.restore_steps(leases=self.lessor.restore_steps())
        except BaseException:
            # Mark the store as unusable, so that the reads that waited for it to load
            # do not see incomplete data.
            self.store.is_poisoned = True
            raise
        self.watch.reset()

    def reset(self) -> None:
        """Delete everything but the membership and the cluster version."""
        self.backend.reset()
        self.auth.restore()
        self.access.reset()
        self.store.reset()
        self.watch.reset()
        self.lessor.reset()
        self.alarms.restore()
        self.consistent_index.reset()
        for member in self.membership.members:
            self.membership.save(member)
        self.versions.set_cluster_version(self.membership.cluster_version)
