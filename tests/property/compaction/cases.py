"""A history with a compaction (`Case`), played on a `Store` and the model (`Run`)."""

import shutil
from collections import deque
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from pathlib import Path

import pytest
from hypothesis import strategies as st

from miniet.backend import Backend
from miniet.common.directories import TemporaryDirectory
from miniet.mvcc import Store
from miniet.releases import Release
from miniet.testing.api import DeleteRange, Put, Txn
from miniet.testing.model import Model
from tests.property.reports import TRACE
from tests.support.invariants import check_invariants
from tests.support.model_bridge import key_value
from tests.support.small_steps import small_steps
from tests.support.stores import (
    ETCD_3_4,
    ETCD_3_6,
    decoded,
    everything,
    new_store,
    stored_revisions,
)
from tests.support.strategies import BURSTS, HISTORY, LIVES, MANY_KEYS


class Files:
    """Keeps the LMDB backends of the latest runs open, and deletes older ones."""

    def __init__(self):
        self._new, self._crashed = deque(), deque()

    def open(self, crashing=None):
        """Return an empty backend, or a copy of the committed data of `crashing`."""
        latest = self._new if crashing is None else self._crashed
        if len(latest) == 3:
            latest.popleft().close()
        latest.append(stack := ExitStack())
        path = Path(stack.enter_context(TemporaryDirectory(1 << 24)), "db")
        if crashing is not None:
            shutil.copyfile(crashing.path, path)
        backend = Backend(path, quota_bytes=1 << 20, durable=False)
        backend.open()
        stack.callback(backend.close, commit=False)
        return backend

    def close(self):
        for latest in (self._new, self._crashed):
            while latest:
                latest.pop().close()


FILES = Files()


@dataclass(frozen=True)
class Case:
    """A history of transactions, compacted `back` revisions before its end."""

    history: list[list[Put | DeleteRange]]
    back: int = 0
    batch_limit: int = 1
    release: Release = ETCD_3_6
    on_lmdb: bool = False

    def __repr__(self):
        fields = f"{self.history}, {self.back}, {self.batch_limit}"
        minor = 4 if self.release is ETCD_3_4 else 6
        return f"Case({fields}, ETCD_3_{minor}, {self.on_lmdb})"

    def written(self):
        """Return a `Run` whose store has the history and is not compacted yet."""
        TRACE.begin(f"the rules of {self.release.line}" + ", on LMDB" * self.on_lmdb)
        backend = FILES.open() if self.on_lmdb else None
        run = Run(self, new_store(backend, release=self.release), Model())
        for changes in self.history:
            run.write(changes)
        run.revision = max(run.model.revision - self.back, 0)
        return run

    def compacting(self):
        """Return a `Run` whose store has just accepted the compaction."""
        run = self.written()
        run.compact(run.revision)
        return run


@dataclass
class Run:
    """A store and its model."""

    case: Case
    store: Store
    model: Model
    revision: int = 0

    def write(self, changes):
        self.model.txn(Txn(success=tuple(changes)))
        TRACE.write(changes, self.model.revision)
        with self.store.write() as txn:
            for change in changes:
                if isinstance(change, Put):
                    txn.put(change.key, change.value)
                else:
                    txn.delete_range(change.key, change.range_end)

    def compact(self, revision):
        TRACE.compact(revision)
        self.revision = revision
        self.model.compact(revision)
        self.store.compact(revision)

    def steps(self):
        """Run the compaction; yield before its first step and after each step."""
        yield
        # Each step visits at least one key or record, which bounds the step count.
        for _ in range(2 * len(self.model.changes()) + 2):
            TRACE.note(f"Run a compaction step (batch limit {self.case.batch_limit}).")
            with small_steps(1):
                is_more = self.store.step_compaction(self.case.batch_limit)
            yield
            if not is_more:
                return
        pytest.fail("the compaction does not end")

    def finished(self):
        for _ in self.steps():
            pass
        check_invariants(self.store)
        return self

    def crashed(self):
        """Simulate a crash: return a new `Run` that has only the committed data."""
        TRACE.note("Start a second store on what a crash would leave now.")
        backend = self.store.backend
        backend = FILES.open(backend) if self.case.on_lmdb else backend.crashed()
        return replace(self, store=new_store(backend, release=self.case.release))

    def crashes(self):
        """For each point in the compaction, yield a `Run` that crashed there."""
        for _ in self.steps():
            yield self.crashed()
        self.store.backend.commit()
        yield self.crashed()

    @property
    def rule(self):
        """The arguments for the functions in `tests.support.retained`."""
        return self.model, self.revision, self.store.keeps_deletes

    def read_store(self, revision):
        """Return all key-value pairs at a revision."""
        return decoded(self.store.read().range(everything(revision)).kvs)

    def read_model(self, revision):
        return [key_value(pair) for pair in self.model.pairs(revision)]

    def check_reads(self):
        """Compare each revision that is not compacted with the model."""
        for at in range(max(self.revision, 1), self.model.revision + 1):
            assert self.read_store(at) == self.read_model(at)

    def contents(self):
        """Return the state that a compaction affects, as a dict for comparisons."""
        store = self.store
        return {
            "index": {
                entry.key: [
                    (life.created_main, life.dropped_count, life.pairs())
                    for life in entry.generations()
                ]
                for entry in store.index.entries()
            },
            "bucket": stored_revisions(store),
            "marks": [
                (bytes(key), bytes(value))
                for key, value in store.batch_tx.range(b"meta", b"")
            ],
            "revisions": (
                store.current_revision,
                store.compact_revision,
                store.finished_compact_revision,
            ),
            # Skip the hash after a compaction at revision 0. As in etcd, the argument 0
            # may then select that compaction instead of the current revision.
            "hash": store.compact_revision and store.hash_by_revision(0),
        }


HISTORIES = st.lists(
    st.one_of(HISTORY, HISTORY, HISTORY, LIVES, BURSTS, MANY_KEYS),
    min_size=1,
    max_size=4,
).map(lambda parts: [*chain(*parts)])
CASES = st.builds(
    Case,
    HISTORIES,
    back=st.sampled_from([0, 0, 0, 1, 1, 2, 3, 4, 5, 33]),
    batch_limit=st.sampled_from([1, 2, 3, 5, 20]),
    release=st.sampled_from((ETCD_3_6, ETCD_3_4)),
)
ON_LMDB = CASES.map(partial(replace, on_lmdb=True))

# Boundaries that every run must try, whatever else Hypothesis generates.
ENDS_IN_A_DELETION = Case([[Put(b"a")], [Put(b"b")], [DeleteRange(b"a")]])
DELETES_AND_PUTS_AGAIN = Case([[Put(b"a")], [DeleteRange(b"a"), Put(b"a")]])
THEN_DELETES_AGAIN = Case([*DELETES_AND_PUTS_AGAIN.history, [DeleteRange(b"a")]], 1)
THEN_LIVES_AGAIN = Case(
    [*THEN_DELETES_AGAIN.history, [Put(b"a")], [DeleteRange(b"a")]], 3
)
LONG_HISTORY = Case([[Put(b"a", b"%d" % n)] for n in range(33)], batch_limit=20)
