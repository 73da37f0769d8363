"""Describes how a member's state differs from the model."""

from miniet.common.schema import KEY_BUCKET
from miniet.mvcc.kv import KeyValue
from miniet.mvcc.revision import parse_revision_key
from tests.support.retained import retained_by_key
from tests.support.stores import decoded, everything

_EXAMPLES = 3


def differences(engine, model):
    """Return one line for each kind of difference; no compaction may be running."""
    store = engine.store
    lines = [
        f"the {name} is {found}, but should be {expected}"
        for name, found, expected in (
            ("revision", store.current_revision, model.revision),
            ("compaction revision", store.compact_revision, model.compact_revision),
        )
        if found != expected
    ]
    live = decoded(store.read().range(everything()).kvs)
    lines += _compare(
        "keys",
        "were deleted or never written, but exist",
        {kv.key.decode(): _put(kv, kv.mod_revision) for kv in live},
        {c.key.decode(): _put(c, c.revision) for c in model.pairs(model.revision)},
    )
    lines += _compare(
        "leases",
        "were revoked or never granted, but exist",
        {x.id: _lease(x, x.sorted_keys()) for x in engine.lessor.leases()},
        {n: _lease(x, model.keys_of(n)) for n, x in model.leases.items()},
    )
    retained = retained_by_key(model, model.compact_revision, store.keeps_deletes)
    lines += _compare(
        "records in the database file",
        "were compacted or never written, but exist",
        dict(
            _record(KeyValue.decode(value), *parse_revision_key(key))
            for key, value in store.batch_tx.range(KEY_BUCKET, b"")
        ),
        dict(
            _record(change, change.revision, change.sub, change.is_deletion)
            for changes in retained.values()
            for change in changes
        ),
    )
    return lines


def _put(pair, revision):
    return {
        "value": pair.value,
        "mod_revision": revision,
        "create_revision": pair.create_revision,
        "version": pair.version,
        "lease": pair.lease,
    }


def _lease(lease, keys):
    return {"TTL": lease.ttl_s, "keys": keys}


def _record(pair, main, sub, is_deletion):
    name = f"of {pair.key.decode()} at revision {main}.{sub}"
    return (
        (f"deletion {name}", {}) if is_deletion else (f"put {name}", _put(pair, main))
    )


def _compare(subject, unexpected, found, expected):
    groups = {
        unexpected: [str(name) for name in found if name not in expected],
        "are missing": [str(name) for name in expected if name not in found],
        "differ": [
            f"{name} has {_fields(fields, expected[name])}"
            for name, fields in found.items()
            if fields != expected.get(name, fields)
        ],
    }
    return [
        f"{subject} that {problem} ({len(names)}): {'; '.join(names[:_EXAMPLES])}"
        + "; ..." * (len(names) > _EXAMPLES)
        for problem, names in groups.items()
        if names
    ]


def _fields(found, expected):
    return ", ".join(
        f"{name} {value!r:.60} instead of {expected[name]!r:.60}"
        for name, value in found.items()
        if value != expected[name]
    )
