"""Engines and servers for these tests."""

from miniet.testing import histories
from miniet.testing.api import Put
from miniet.testing.model import Model
from tests.property.engine_target import EngineTarget
from tests.property.reports import TRACE
from tests.support.engine_rig import EngineRig
from tests.support.stores import ETCD_3_6

PATIENCE_S = 15
"""How long to wait for an in-process server, allowing for a busy machine."""


def model_after(history):
    model = Model()
    for request in history:
        model.apply(request)
    return model


def any_histories(**options):
    """Like `histories`, but a history may also end fully compacted."""
    return histories(**options).map(_without_put_after_compaction)


def _without_put_after_compaction(history):
    model = model_after(history[:-1])
    is_compacted = model.compact_revision == model.revision
    return history[:-1] if is_compacted and isinstance(history[-1], Put) else history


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
