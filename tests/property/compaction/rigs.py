"""Engines and servers for these tests."""

from miniet.testing.model import Model
from tests.property.engine_target import EngineTarget
from tests.property.reports import TRACE
from tests.support.engine_rig import EngineRig
from tests.support.stores import ETCD_3_6

PATIENCE_S = 15
"""For a server in this process, on a busy machine."""


def model_after(history):
    model = Model()
    for request in history:
        model.apply(request)
    return model


def on_engine(setup):
    return lambda history: EngineTarget(setup).violations(history)


def engine_with_writes(count, **config):
    rig = EngineRig(release=ETCD_3_6, compaction_batch_limit=1, **config).started()
    TRACE.begin(f"an engine around it, and {count} puts of one key")
    for _ in range(count):
        rig.put(b"a")
    return rig


def has_compacted(server):
    store = server.statistics().store
    return store.finished_compact_revision == store.compact_revision
