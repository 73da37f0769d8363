"""Rows that people can read, whatever the keys are."""

import json
import random
from collections.abc import Iterable

import pytest

from miniet.memory.prefix_table import ROWS_MAX, PrefixRow, PrefixTable, table_of
from miniet.memory.prefixes import PrefixCounts, PrefixTally
from miniet.memory.records import from_json, to_json


def _table(keys: Iterable[bytes], depth: int | None = None) -> PrefixTable:
    tally = PrefixTally(depth or 8)
    for key in keys:
        row = tally.row(key)
        row.key_count += 1
        row.key_bytes += len(key)
    table = table_of(tally, is_divided=depth is not None)
    total = PrefixCounts()
    for counts in (table.other, *(row.counts for row in table.rows)):
        total.add(counts)
    assert total == table.total
    weights = [row.counts.payload_bytes for row in table.rows]
    assert weights == sorted(weights, reverse=True)
    return table


def _rows(table: PrefixTable) -> dict[str, int]:
    return {row.prefix: row.counts.key_count for row in table.rows}


_CLUSTER = [
    *(
        b"/registry/events/%s/e%05d" % (b"prod" if n % 5 else b"dev", n)
        for n in range(500)
    ),
    *(b"/registry/leases/kube-node-lease/n%d" % n for n in range(30)),
    *(b"/registry/secrets/ns%d/s" % n for n in range(25)),
    *(b"/registry/cilium.io/ciliumidentities/%d" % n for n in range(12)),
    *(b"/registry/services/endpoints/ns%d/e" % n for n in range(9)),
    *(b"/registry/services/specs/ns%d/e" % n for n in range(8)),
    b"/registry/health",
    b"compact_rev_key",
]


def test_table_of_kubernetes_keys_has_one_row_per_resource_type() -> None:
    table = _table(_CLUSTER)
    assert _rows(table) == {
        "/registry/events/": 500,
        "/registry/leases/": 30,
        "/registry/secrets/": 25,
        "/registry/cilium.io/ciliumidentities/": 12,
        "/registry/services/endpoints/": 9,
        "/registry/services/specs/": 8,
        "/registry/*": 1,
        "compact_*": 1,
    }
    assert table.rows[0].main_part == "/registry/events/prod/"
    assert table.rows[0].main_part_bytes == 400 * len(_CLUSTER[1])


def test_explicit_depth_splits_every_prefix_at_that_depth() -> None:
    assert _rows(_table(_CLUSTER, 1)) == {"/registry/": 585, "compact_*": 1}
    rows = _rows(_table(_CLUSTER, 3))
    assert rows["/registry/events/prod/"] == 400
    assert rows["/registry/events/dev/"] == 100
    assert rows["/registry/secrets/ns7/"] == 1


@pytest.mark.parametrize(
    ("keys", "rows"),
    [
        ([], {}),
        ([b"config"], {"config*": 1}),
        ([b"/a/b/c/d"], {"/a/b/c/": 1}),
        ([b"user:%d" % n for n in range(99)], {"user:*": 99}),
        ([b"%032x" % (n << 100) for n in range(99)], {"*": 99}),
        ([b"%d/state" % n for n in range(99)], {"*": 99}),
        ([b"\x00\x01%c" % n for n in range(40)], {"\\x00*": 40}),
        ([b"\xff\n/x"], {"\\xff\\n/": 1}),
        (
            [b"/apisix/%s/%d" % ([b"nodes", b"routes"][n % 2], n) for n in range(99)],
            {"/apisix/nodes/": 50, "/apisix/routes/": 49},
        ),
        (
            [b"/tenants/%d/state" % n for n in range(99)] + [b"leader", b"/x/y"],
            {"/tenants/": 99, "leader*": 1, "/x/": 1},
        ),
    ],
    ids=[
        "none", "one", "one in directories", "first words", "hashes", "ids", "binary",
        "no text", "few kinds", "ids below a directory",
    ],
)  # fmt: skip
def test_table_groups_keys_by_common_prefix_instead_of_listing_each_id(
    keys: list[bytes], rows: dict[str, int]
) -> None:
    assert _rows(_table(keys)) == rows


def test_rows_beyond_the_maximum_are_merged_into_other() -> None:
    rng = random.Random(3)
    keys = [b"%d/%d" % (n, rng.randrange(9)) for n in range(ROWS_MAX + 7)]
    table = _table(keys, 1)
    assert (len(table.rows), table.other_count) == (ROWS_MAX, 7)
    assert table.other.key_count == 7


def test_table_round_trips_through_json() -> None:
    row = PrefixRow(prefix="/a/", counts=PrefixCounts(key_count=2), main_part="/a/b/")
    table = PrefixTable(
        rows=(row,), total=row.counts, unseen=("log_bytes",), estimated={"a": "b"}
    )
    document = json.loads(json.dumps(to_json(table)))
    assert from_json(PrefixTable, document) == table
