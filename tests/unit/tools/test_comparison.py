"""The table of `compare_memory`."""

from dataclasses import replace

import pytest

from miniet.common.units import MIB
from miniet.tools.comparison.result import (
    EtcdReading,
    MemoryComparison,
    NodeReading,
    Stage,
)

NODE = NodeReading(200 * MIB, 201 * MIB, 13 * MIB // 10, MIB, MIB)
ETCD = EtcdReading(212 * MIB, 77 * MIB, 213 * MIB, 0, MIB, 12 * MIB)
TABLE = """\
             |       heap       |traced| etcd's RSS |    file    |  resident
MiB          | node  est.  etcd | peak |start  peak | node  etcd | node  etcd
defragmented |  200   201   212 | 1.30*| 77.0   213 | 1.00  1.00 | 1.00* 12.0

heap: measured in the node; estimated (est.) for etcd 3.6.14; live in etcd.
traced peak: the highest rise of the node's Python heap in the stage.
etcd's RSS: its whole process. Compare peak - start to the traced peak.
* Differs from etcd by over 1.5 times and at least 1 MiB. Trust etcd's figure."""


def table(*stages):
    return str(MemoryComparison("3.6.14", stages))


def test_table_matches_the_expected_text():
    assert table(Stage("defragmented", NODE, ETCD)) == TABLE


@pytest.mark.parametrize(
    ("node_bytes", "etcd_bytes", "is_marked"),
    [
        (15 * MIB, 10 * MIB, False),
        (15 * MIB + 1, 10 * MIB, True),
        (10 * MIB, 15 * MIB + 1, True),
        (0, MIB - 1, False),
        (0, MIB, True),
    ],
)
def test_table_flags_a_difference_only_if_its_ratio_is_large_and_it_exceeds_1_mib(
    node_bytes, etcd_bytes, is_marked
):
    node = replace(NODE, traced_peak_bytes=136 * MIB, file_bytes=node_bytes)
    etcd = replace(ETCD, resident_bytes=MIB, file_bytes=etcd_bytes)
    text = table(Stage("one", node, etcd))
    assert text.count("*") == 2 * is_marked
    assert ("Trust etcd's" in text) == is_marked


@pytest.mark.parametrize(
    ("peak_mib", "is_marked"), [(6, True), (10, False), (100, False), (170, True)]
)
def test_peak_memory_is_flagged_only_if_far_from_both_etcds_rss_and_its_rss_growth(
    peak_mib, is_marked
):
    node = replace(NODE, traced_peak_bytes=peak_mib * MIB, resident_bytes=12 * MIB)
    etcd = replace(ETCD, start_rss_bytes=100 * MIB, peak_rss_bytes=110 * MIB)
    assert ("*" in table(Stage("one", node, etcd))) == is_marked


@pytest.mark.parametrize("name", ["", "x" * 15, "x" * 200, "a b " * 50, "a\n\x1b[2J"])
def test_table_stays_printable_within_80_columns_for_any_stage_name(name):
    large = replace(NODE, heap_bytes=20_000 * MIB)
    lines = table(Stage(name, large, ETCD), Stage("b", NODE, ETCD)).split("\n")
    assert all(len(line) <= 80 and line.isprintable() for line in lines)
    assert len({line.rfind("|") for line in lines if "|" in line}) == 1
