"""The histories of `miniet check compaction`, on an engine and on a server."""

from contextlib import nullcontext
from functools import partial
from itertools import islice
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st

import miniet
from miniet.common.directories import TemporaryDirectory
from miniet.pb import rpc_pb2
from miniet.releases import release_of
from miniet.testing import histories, remote, search
from miniet.testing.api import (
    Compact,
    DeleteRange,
    Done,
    Grant,
    HashKV,
    Put,
    Range,
    Restart,
    Revoke,
)
from miniet.testing.embedded_host import EmbeddedHost
from miniet.testing.generator import read_back
from miniet.testing.properties import UndecidedError, play
from miniet.testing.remote import Remote
from miniet.testing.wide import is_wide
from tests.property import server_views as views
from tests.property.compaction.rigs import (
    PATIENCE_S,
    any_histories,
    has_compacted,
    model_after,
    on_engine,
)
from tests.property.engine_target import KINDS, SETUPS
from tests.property.machines import effort
from tests.property.reports import TRACE, require
from tests.support.retained import retained_names
from tests.support.served import eventually

MOVES = st.lists(
    st.builds(Put, st.sampled_from([b"a", b"b"]), lease=st.sampled_from([0, 8, 9])),
    min_size=2,
    max_size=12,  # a startup reads 8 or more consecutive puts in bulk
)


@st.composite
def lease_changes(draw):
    """Generate requests that move keys between leases, and then restart.

    The requests end by revoking each lease, which shows the keys attached to it.
    """
    restart = Restart(kill=draw(st.booleans()))
    end = [Revoke(8), Range(b"a", b"c"), Revoke(9), Range(b"a", b"c")]
    return [Grant(8), Grant(9), *draw(MOVES), restart, *end]


@effort(120, shrink=False)
@given(
    any_histories(min_steps=8, watchers=True, all_fields=True), lease_changes(), SETUPS
)
def test_engine_satisfies_all_compaction_properties(history, ending, setup):
    require(history + read_back(history) + ending, on_engine(setup), setup)


class Settled(Remote):
    """A `Remote` that also checks that compactions finish without further requests."""

    def __init__(self, server):
        super().__init__(EmbeddedHost(server))
        self.server = server

    def send(self, request):
        try:
            outcome = super().send(request)
        except UndecidedError as error:
            return str(error)
        is_physical = isinstance(request, Compact) and request.physical
        if is_physical and isinstance(outcome, Done) and self.is_compacting():
            return "it responded before the compaction was finished"
        waits = isinstance(request, Restart) or request == HashKV()
        if waits and not eventually(lambda: not self.is_compacting()):
            return "the compaction does not finish"
        return outcome

    def is_compacting(self):
        return self.server.statistics().store.compaction_count > 0


def require_on_server(history, release):
    batch_limit = 1000 if is_wide(history) else 2
    settings = {"emulate": release, "compaction_batch_limit": batch_limit}

    def violations(history):
        with (
            patch.object(remote, "TIMEOUT_S", PATIENCE_S),
            TemporaryDirectory(1 << 28) as directory,
            miniet.Server(
                directory, compaction_sleep_interval_s=0.001, **settings
            ) as s,
        ):
            found = next(play(history, Settled(s), release=release_of(release)), None)
        return iter([found] if found else [])

    require(history, violations, settings)


@pytest.mark.extended
@effort(12, shrink=False)
@given(
    any_histories(min_steps=20, watchers=True, all_fields=True),
    st.sampled_from(["3.6", "3.5", "3.7"]),
)
def test_server_satisfies_all_compaction_properties(history, release):
    require_on_server([*history, *read_back(history), HashKV()], release)


SEARCHED_COUNT = 10
"""How many histories of `miniet check compaction` it takes to cover each kind."""


def searched(seed, count=SEARCHED_COUNT):
    return islice(search._histories(seed), count)


@pytest.mark.extended
@effort(1, shrink=False)
@given(st.integers(min_value=0), st.sampled_from(["3.6", "3.5", "3.7"]))
def test_server_passes_the_histories_of_check_compaction(seed, release):
    """Only these histories have many keys, measure freed space or idle a watcher."""
    for history in searched(seed):
        require_on_server(history, release)


@pytest.mark.extended
def test_later_histories_of_check_compaction_add_no_new_kind_of_request():
    def kinds(count):
        found = set()
        for history in searched(0, count):
            width = is_wide(history)
            found |= {(width, type(request)) for request in history}
        return found

    assert kinds(SEARCHED_COUNT) == kinds(search.HISTORIES_MAX)


@pytest.mark.extended
@effort(6, shrink=False)
@given(histories(min_steps=10, restarts=False), st.integers(0, 3))
def test_every_way_of_reading_a_server_agrees_with_the_model(
    tmp_path_factory, history, back
):
    """Also check a server restored from a snapshot taken during the last compaction."""
    history = [request for request in history if type(request) in KINDS]
    history += [Grant(9), Put(b"a", b"1", 9), Put(b"b"), Put(b"b"), DeleteRange(b"b")]
    model, path = model_after(history), tmp_path_factory.mktemp("views") / "snapshot"
    settings = {"compaction_batch_limit": 1, "compaction_sleep_interval_s": 0.002}
    with miniet.Server(emulate="3.7", clock="frozen", **settings) as etcd:
        TRACE.begin("a server around it")
        for request in history:
            TRACE.write([request], None)
            Remote(EmbeddedHost(etcd)).send(request)
        whole_hash = partial(
            etcd.client().call,
            "Maintenance/Hash",
            rpc_pb2.HashRequest(),
            rpc_pb2.HashResponse,
        )
        before = whole_hash().hash
        model.compact(model.revision - back)
        TRACE.compact(model.compact_revision)
        views.post(etcd, "kv/compaction", {"revision": model.compact_revision})
        copy = views.restored(etcd, path)
        etcd.client().defragment()
        left = retained_names(model, model.compact_revision, True)
        for server in (etcd, copy):
            with nullcontext() if server is etcd else copy:
                views.check_read_methods(server, model)
                assert eventually(partial(has_compacted, server))
                views.check_reads(server, model)
                views.check_gateway(server, model)
                assert server.statistics().store.index_revision_count == len(left)
        views.check_reports(etcd, model, len(model.changes()) - len(left))
        assert whole_hash().hash != before
        TRACE.note("Restart, and let the leases expire.")
        etcd.restart()
        views.check_read_methods(etcd, model)
        etcd.advance(4000)
        unleased = [p for p in model.pairs(model.revision) if not p.lease]
        assert etcd.dump(b"") == {pair.key: pair.value for pair in unleased}
        etcd.reset()
        assert etcd.statistics().store.compact_revision == -1
