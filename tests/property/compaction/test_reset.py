"""After `reset()`, a server responds as a new one does.

The `etcd` fixture relies on this law. It compares two servers instead of using the
model, which allows several responses, such as a cached hash or a new one.
"""

from dataclasses import asdict

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

import miniet
from miniet.testing import histories
from miniet.testing.api import (
    Compact,
    DeleteRange,
    Grant,
    HashKV,
    Put,
    Range,
    Txn,
    Watch,
)
from miniet.testing.embedded_host import EmbeddedHost
from miniet.testing.remote import Remote
from miniet.testing.responses import describe
from tests.property.compaction.rigs import has_compacted
from tests.property.machines import effort
from tests.support.served import eventually

EVERYTHING = b"\0", b"\0"
STEP_S = 250
"""The time between requests: a long history outlasts its leases and the retention."""
AUTO_COMPACTION = {
    "off": {},
    "periodic": {"auto_compaction_mode": "periodic", "auto_compaction_retention": "9m"},
    "revision": {"auto_compaction_mode": "revision", "auto_compaction_retention": "3"},
}
OVERWRITES = [Grant(1), Put("a", "1", 1), *[Put("b", "1")] * 5, DeleteRange("b")]
COMPACTIONS = [*OVERWRITES, Compact(6), Put("a", "2", 1), Compact(8), *[Put("c")] * 2]
"""It ends between two automatic compactions, so that a reset must restart the timer."""


def responses(etcd, history):
    """Play a history, and return each response and the compact revision after it."""
    remote, log = Remote(EmbeddedHost(etcd)), []
    for request in history:
        if not isinstance(request, Watch):  # `state` watches from every revision
            log.append((request, describe(remote.send(request))))
            etcd.advance(STEP_S)
            # A hash depends on whether the last compaction has finished.
            assert eventually(lambda: has_compacted(etcd))
            log.append(("compacted", etcd.statistics().store.compact_revision))
    return log


def state(etcd, last_revision):
    """Read, hash and watch at each revision, including compacted and future ones."""
    remote, now = Remote(EmbeddedHost(etcd)), etcd.client().revision()
    log = [("leases", sorted(etcd.client().leases())), ("store", store_counts(etcd))]
    for revision in range(-1, max(last_revision, now) + 2):
        read = Range(*EVERYTHING, revision=revision)
        requests = read, Txn(success=(read,)), HashKV(revision)
        log += [(each, describe(remote.send(each))) for each in requests]
    until = etcd.client().put("last")  # its event ends each watch
    for revision in range(1, until + 1):
        watch = Watch(*EVERYTHING, revision, prev_kv=True)
        log.append((watch, describe(remote.watch(watch, until))))
    return log


def store_counts(etcd):
    counts = asdict(etcd.statistics().store)
    return {name: counts[name] for name in counts if not name.endswith("_total")}


def require_law(first, second, release, mode):
    settings = {"emulate": release, "clock": "frozen", **AUTO_COMPACTION[mode]}
    settings |= {"compaction_batch_limit": 2, "compaction_sleep_interval_s": 0.001}
    with miniet.Server(**settings) as used, miniet.Server(**settings) as new:
        responses(used, first)
        last_revision = used.client().revision()
        # Leave a compaction that is usually still running.
        Remote(EmbeddedHost(used)).send(Compact(last_revision))
        used.reset()

        actual, expected = (
            [*responses(etcd, second), *state(etcd, last_revision)]
            for etcd in (used, new)
        )
    for after_reset, on_new_server in zip(actual, expected, strict=True):
        assert after_reset == on_new_server


@pytest.mark.parametrize("mode", AUTO_COMPACTION)
@pytest.mark.parametrize("second", [[], OVERWRITES], ids=["nothing", "overwrites"])
def test_reset_forgets_compactions_and_leases(second, mode):
    require_law(COMPACTIONS, second, "3.6", mode)


@pytest.mark.extended
@pytest.mark.parametrize("mode", AUTO_COMPACTION)
@effort(8)
@given(
    first=histories(min_steps=5, max_steps=20, all_fields=True),
    # A restart would rebuild the state that the reset has left behind.
    second=histories(min_steps=0, max_steps=20, all_fields=True, restarts=False),
    release=st.sampled_from(["3.6", "3.4", "3.5", "3.7"]),
)
@example(first=COMPACTIONS, second=COMPACTIONS, release="3.6")
def test_server_responds_like_a_new_server_after_a_reset(first, second, release, mode):
    require_law(first, second, release, mode)
