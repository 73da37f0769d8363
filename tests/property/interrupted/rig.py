"""A member and its model. Each action adds a line to the failure report."""

import asyncio
from random import Random

from miniet.pb import etcdserver_pb2, rpc_pb2
from miniet.testing import api, wire
from tests.property.interrupted.differences import differences
from tests.property.interrupted.member import Member
from tests.simulation.cluster.wires import Wires
from tests.simulation.loop import wait_until
from tests.support.invariants import check_invariants

PATIENCE_S = 30
"""The timeout for each wait, in virtual time."""
_METHODS = {
    api.Put: "KV/Put",
    api.DeleteRange: "KV/DeleteRange",
    api.Txn: "KV/Txn",
    api.Compact: "KV/Compact",
    api.Grant: "Lease/LeaseGrant",
    api.Revoke: "Lease/LeaseRevoke",
}


class Violation(Exception):
    """A failed check. Its message is complete, so the report omits the traceback."""


class Rig:
    """The member under test, alone or as a learner that is usually disconnected.

    models: the states that the member may have, oldest first. There are several while
        a request has no response, or while the learner is behind.
    leftovers: unexpected files, each with the last action after which it existed.
    hashes: the results of HashKV, by history, revision and compaction revision.
    """

    def __init__(self, root, models, hashes, *, has_leader):
        self.root, self.models, self.story = root, models, []
        self.in_flight = None
        self.has_compacted = False
        self.leftovers, self.hashes = {}, dict(hashes)
        loop = asyncio.get_running_loop()
        self.wires = Wires(loop, Random(0)) if has_leader else None
        self.member = Member(root / "data", self.wires)
        self.leader = Member(root / "leader", self.wires) if has_leader else self.member

    @property
    def model(self):
        return self.models[-1]

    async def wait(self, condition, problem):
        def holds():
            if error := self.member.error or self.leader.error:
                raise error
            return condition()

        if not await wait_until(holds, PATIENCE_S):
            raise Violation(f"{problem} within {PATIENCE_S} s of simulated time.")

    # ---- starting and stopping

    async def start(self, **settings):
        self.story.append("Start the member.")
        if not self.leader.built:
            await self.leader.start(**settings)
            engine = self.leader.engine
            await self.wait(lambda: engine.is_serving, "The startup did not finish")
        if self.wires:
            ids = None if self.member.directory.exists() else await self.add_learner()
            await self.member.start(ids, initial_cluster_state="existing")
            self.disconnect()

    async def stop(self):
        self.story.append("Stop the member gracefully.")
        await self.member.stop()

    async def add_learner(self):
        url = f"http://127.0.0.1:{self.leader.engine.applied_index}"  # never dialed
        request = rpc_pb2.MemberAddRequest(peerURLs=[url], isLearner=True)
        added = await self.leader.call("Cluster/MemberAdd", request)
        return etcdserver_pb2.Metadata(
            NodeID=added.member.ID, ClusterID=added.header.cluster_id
        )

    def disconnect(self):
        one, other = self.wires.ports
        self.wires.set_cut({(one, other), (other, one)})

    async def catch_up(self):
        self.story.append("Connect the member to the leader, which sends its snapshot.")
        own, index = self.member.engine, self.leader.engine.applied_index
        self.wires.set_cut(set())
        await self.wait(
            lambda: own.applied_index >= index and not own.is_applying,
            f"The member did not catch up with the leader's raft index {index}",
        )
        self.models = [self.model]
        self.disconnect()

    # ---- requests

    async def send(self, request):
        model = self.model.copy()
        model.apply(request)
        self.models = [*self.models, model]
        self.in_flight = request
        await self.leader.call(_METHODS[type(request)], wire.message(request))
        self.in_flight = None
        if not self.wires:
            self.models = [model]

    async def write(self):
        """Create, overwrite and delete keys, with requests that take several steps."""
        first, old_leases = self.model.revision + 1, sorted(self.model.leases)
        self.story.append(
            f"Put and delete keys, and grant and revoke leases, from revision {first}"
            + (", on the leader only." if self.wires else ".")
        )
        lease, value = max(old_leases, default=0) + 1, b"%d" % first + b"." * 200
        plain = [api.Put(b"key/%03d/%d" % (first, n), value) for n in range(6)]
        leased = [api.Put(b"leased/%d/%d" % (lease, n), value, lease) for n in range(6)]
        await self.send(api.Grant(lease))
        await self.send(api.Txn((), (*plain, *leased)))
        await self.send(api.Put(leased[0].key, b"without its lease"))
        await self.send(api.Put(b"overwritten", value))
        for old in old_leases:
            await self.send(api.Revoke(old))
        await self.send(api.DeleteRange(b"key/", plain[1].key))
        await self.send(api.DeleteRange(plain[-1].key))

    async def compact(self):
        self.story.append(f"Compact at revision {self.model.revision}.")
        await self.send(api.Compact(self.model.revision, physical=True))
        self.has_compacted = True

    # ---- checks

    async def check(self):
        """Compare the member with the model, once its background work has ended."""
        engine = self.member.engine

        def has_applied():
            committed = engine.raft_status().hard_state.commit
            return engine.applied_index >= committed and not engine.is_applying

        await self.wait(has_applied, "The member did not apply its committed entries")
        await self.wait(
            lambda: has_applied() and not engine.store.compaction_pending,
            "The pending compaction did not finish",
        )
        found = engine.store.current_revision, engine.store.compact_revision
        likely = [m for m in self.models if (m.revision, m.compact_revision) == found]
        lines, model = min(
            ((differences(engine, each), each) for each in likely or [self.model]),
            key=lambda each: len(each[0]),
        )
        if lines:
            raise Violation("\n  ".join(["The store differs from the model:", *lines]))
        for part in (engine.store, engine.lessor, engine._raft, self.member.backend):
            check_invariants(part)
        if not self.wires:
            self.models = [model]
        self.story[-1] += " The store equals the model."
        self._check_hashes(model)
        await self.wait(
            lambda: (
                not any(
                    each.backend.statistics().open_read_tx_count
                    for each in (self.member, self.leader)
                )
            ),
            "A read transaction, which blocks defragmentation, was not closed",
        )

    def _check_hashes(self, model):
        history = tuple((each.revision, each.key) for each in model.changes())
        store = self.member.engine.store
        for revision in (0, *store.hashed_revisions):
            found = store.hash_by_revision(revision)
            key = history, found.revision, found.compact_revision
            if found.hash != self.hashes.setdefault(key, found.hash):
                raise Violation(
                    f"HashKV at revision {found.revision} returns {found.hash}, but "
                    f"{self.hashes[key]} without the interruption. Both report the "
                    f"compaction revision {found.compact_revision}, so a corruption "
                    "check would raise a false alarm."
                )
