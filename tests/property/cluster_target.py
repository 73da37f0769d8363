"""Runs a history on three engines, one of which repeatedly falls behind."""

from dataclasses import replace
from itertools import cycle

from miniet.engine.conf_changes import addition_of_member
from miniet.engine.membership import Member
from miniet.releases import SNAPSHOT_HOLD_S
from miniet.testing import api
from miniet.testing.etcdctl import line
from tests.property.engine_stream import EngineStream
from tests.property.engine_target import ALL, EngineTarget, Guarded
from tests.support.engine_cluster import EngineCluster, member


class ClusterTarget(EngineTarget):
    """A cluster in which the client's member is repeatedly partitioned.

    During a partition, the client sends its requests to the leader. Open watchers stay
    on the client's member, which is reconnected when the client reads from them. A
    `Defragment` request also compares the data of all members.

    Args:
        role: the role of the client's member, `follower` or `learner`.
        spans: the lengths, in requests, of the periods in which that member is
            alternately connected and partitioned.
        log_entries: how many entries each raft log keeps. With a small number, the
            member has to catch up from a snapshot.
    """

    def __init__(self, setup, role, spans, log_entries):
        self.role, self.log_entries = role, log_entries
        self.may_get_snapshots = log_entries != ALL
        self.is_cut_off = cycle(
            [n % 2 == 1 for n, span in enumerate(spans) for _ in range(span)]
        )
        self.outages = []  # one list of missed requests per partition
        super().__init__(setup)

    def describe_outages(self, history):
        """Play a history up to its first violation, and describe the partitions.

        Return report lines that list the requests that the client's member missed.
        """
        next(self.violations(history), None)
        lines = [f"The client uses a {self.role}, or the leader while that is cut off."]
        if self.may_get_snapshots:
            lines.append("The raft log is so short that it may be sent the backend.")
        for missed in self.outages:
            lines.append(f"The {self.role} was cut off during:")
            lines += [
                f"    {line(each):.100}  # from revision {n}" for each, n in missed
            ]
        return lines if self.outages else [f"The {self.role} was never cut off."]

    def _start(self, **config):
        config |= dict.fromkeys(("snapshot_count", "catchup_entries"), self.log_entries)
        is_learner = self.role == "learner"
        cluster = self.cluster = EngineCluster(3 - is_learner, **config).serve()
        self.leader = cluster.rigs[cluster.leader_id]
        self.own_id = (
            3 if is_learner else min(cluster.rigs.keys() - {cluster.leader_id})
        )
        if is_learner:
            learner = Member(3, member(3).peer_urls, is_learner=True)
            addition = addition_of_member(
                self.leader.engine.request_ids.next(), learner
            )
            self.leader.engine.propose_conf_change(addition, lambda result: None)
            cluster.tick()
            cluster.add(replace(member(3), is_learner=True), joins=True)
        return cluster.serve().rigs[self.own_id]

    def _guarded(self, carry_out, request):
        with self._running():
            if next(self.is_cut_off) and not isinstance(request, api.Restart):
                if not self.cluster.cut_off:
                    self.outages.append([])
                self.outages[-1].append((request, self.model.revision))
                self.cluster.cut_off, self.rig = {self.own_id}, self.leader
            else:
                self._connect()
        return super()._guarded(carry_out, request)

    def _connect(self):
        if self.cluster.cut_off:
            self.cluster.cut_off = set()
            self._apply()
            # Let the leader resume truncating its raft log.
            self.cluster.clock.advance(SNAPSHOT_HOLD_S)
        self.rig = self.cluster.rigs[self.own_id]

    def open_stream(self):
        with self._running():
            self._connect()
        self.stream = _CatchingUp(self.rig.engine, self._connect)
        return Guarded(self.stream, self._running)

    def _restart(self, is_kill):
        self.rig.log.sync()  # a kill is not a power failure
        self.cluster.stop(self.own_id)
        self.rig = self.cluster.restart(self.own_id)
        self.cluster.serve()
        self._apply()

    def _apply(self):
        cluster = self.cluster
        ids = cluster.rigs.keys() - cluster.cut_off
        engines = [cluster.rigs[each].engine for each in ids]
        cluster.exchange_messages()
        cluster.run_until(
            lambda: all(
                each.applied_index == self.leader.engine.committed_index
                and not each.is_applying
                for each in engines
            ),
            what="the applied indexes of the connected members",
        )

    def _remembered_hashes(self):
        """Return the revisions for which the member has cached a compaction hash.

        They depend on which requests the member missed, so this method does not predict
        them. `play` checks the hashes.
        """
        return self.rig.engine.store.hashed_revisions

    def step(self, count):
        for rig in self.cluster.rigs.values():
            for _ in range(min(count, 3) if rig is not self.rig else 0):
                rig.engine.step_compaction()
        super().step(count)

    def _send(self, request):
        if isinstance(request, api.Defragment):
            self._check_all_members()
        return super()._send(request)

    def _check_all_members(self):
        """Check that all members end with the same data, and retain nothing extra."""
        self._connect()
        for rig in self.cluster.rigs.values():
            self.rig = rig
            self.step(ALL)
            self.check_retained()
        self.cluster.settle()
        self._connect()


class _CatchingUp(EngineStream):
    """A watch stream that reconnects its member before it waits for a response."""

    def __init__(self, engine, connect):
        super().__init__(engine)
        self.connect = connect

    def send(self, request):
        if request.HasField("create_request"):
            self.connect()
        super().send(request)

    def receive(self, *, is_creating):
        self.connect()
        return super().receive(is_creating=is_creating)
