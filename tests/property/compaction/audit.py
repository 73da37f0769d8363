"""Requests that read back everything that a history has left."""

from miniet.testing.api import (
    Compare,
    CompareTarget,
    DeleteRange,
    HashKV,
    Put,
    Range,
    ReadEvents,
    Revoke,
    SortOrder,
    SortTarget,
    Txn,
    Watch,
)
from miniet.testing.model import Model


def audit(history):
    """Return requests that read all that is left of a history, and just beyond."""
    model = model_after(history)
    oldest = max(model.compact_revision, 1)
    edges = sorted({oldest - 1, oldest, oldest + 1, model.revision, model.revision + 1})
    keys = sorted(model.histories)
    shapes = [
        {"count_only": True},
        {"keys_only": True},
        {"limit": 1},
        {"sort_order": SortOrder.DESCEND, "sort_target": SortTarget.CREATE},
        {"max_mod_revision": oldest, "min_create_revision": 3},
    ]
    return [
        *(Range(b"a", b"\0", revision=at) for at in edges),
        *(
            Range(b"a", b"\0", revision=at, **shape)
            for at in (max(oldest - 1, 1), oldest)
            for shape in shapes
        ),
        *(Range(key, revision=at) for key in keys for at in (oldest - 1, oldest)),
        *(Txn(success=(Range(b"a", b"\0", revision=at),)) for at in edges),
        *(HashKV(at) for at in sorted({*edges, *model.compactions})),
        *(
            Txn(success=(Put(b"a"), Txn(success=(Range(b"a", revision=at),))))
            for at in (max(oldest - 1, 1), model.revision + 9)
        ),
        *(Txn(tuple(comparisons(pair))) for pair in model.pairs(model.revision)),
        *(Put(key, b"again", prev_kv=True) for key in keys[::2]),
        *(Put(key, ignore_value=True, ignore_lease=True) for key in keys[1:2]),
        *map(Revoke, model.leases),
        Put(b"z"),
        DeleteRange(b"a", b"\0", prev_kv=True),
        Watch(b"a", b"\0", oldest, prev_kv=True),
        Watch(b"a", b"\0", oldest + 1, no_put=True, prev_kv=True),
        Watch(b"a", b"\0", max(oldest - 1, 1), no_delete=True),
        ReadEvents(),
    ]


def model_after(history):
    model = Model()
    for request in history:
        model.apply(request)
    return model


def comparisons(pair):
    """Yield what a txn can ask about the past of a key; all of it holds."""
    yield Compare(pair.key, target=CompareTarget.VERSION, operand=pair.version)
    yield Compare(pair.key, target=CompareTarget.CREATE, operand=pair.create_revision)
    yield Compare(pair.key, target=CompareTarget.MOD, operand=pair.revision)
    yield Compare(pair.key, target=CompareTarget.LEASE, operand=pair.lease)
