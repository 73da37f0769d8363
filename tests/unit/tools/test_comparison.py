"""The table of `compare_memory`, and the notes below it."""

import pickle
import re
from dataclasses import asdict, replace
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from miniet.common.units import MIB
from miniet.memory.structures import ON_HEAP, EtcdSizes, NodeSizes, Sizes
from miniet.releases import release_of
from miniet.tools.comparison.notes import note_texts, row_notes
from miniet.tools.comparison.result import (
    EtcdReading,
    MemoryComparison,
    NodeReading,
    Stage,
)

PARTS = (*ON_HEAP, "other live objects", "garbage and runtime", "mapped backend")
NAMES = dict(
    zip(
        ("log", "index", "leases", "watchers", "other", "garbage", "mapped"),
        PARTS,
        strict=True,
    )
)
TABLE = """\
etcd 3.6.14, MiB             200 puts  defragmented
Memory
  raft log                      201.0         201.0
  watchers                        6.0           0.0
  other live objects              4.3           4.3
  garbage and runtime           150.0         160.0
  mapped backend                 90.0           1.0
  total (RSS)                   451.3         366.3
  peak in this stage            461.3         376.3
Disk
  backend                        50.0          50.0
    of which in use              48.0          48.0
  WAL                           122.0         122.0
The toy node, measured
  raft log                      200.0         200.0
  watchers                        0.4           0.0
  mapped backend                 80.0           1.0
  peak of temporary objects       2.0           2.0
  backend on disk                50.0          50.0
    of which in use              48.0          48.0"""
FACTS_TABLE = """\
etcd 3.6.14, MiB       stage      stage
Memory
  raft log               0.0        0.0
  other live objects     4.0        4.0
  garbage and runtime   25.0       25.0
    of which stacks     16.0        1.0
  mapped backend         0.0        0.0
  total (RSS)           29.0       29.0
  peak in this stage    39.0       39.0
Disk
  backend               50.0       50.0
    of which in use     48.0        0.5
  WAL                  122.0      122.0
Counts
  live keys               20  1,000,000
  watchers             1,000          ?"""


def in_bytes(**mib):
    return {name: int(mib.get(short, 0) * MIB) for short, name in NAMES.items()}


def etcd(**mib):
    sizes = Sizes(in_bytes(**{"other": 4, "garbage": 25, **mib}))
    rss = sum(sizes.values())
    sizes |= {"RSS": rss, "peak in this stage": rss + 10 * MIB}
    sizes |= {"backend": 50 * MIB, "WAL": 122 * MIB}
    files = (50 * MIB, sizes["mapped backend"])
    return EtcdReading(
        0, rss, rss, 0, *files, sizes, False, 0, 48 * MIB, 0, 0, 0, 0, ()
    )


def node(temporary=2, **mib):
    sizes = in_bytes(**mib)
    heap = {name: sizes[name] for name in ON_HEAP}
    files = {"backend": 50 * MIB, "mapped backend": sizes["mapped backend"]}
    measured = NodeSizes(heap | files, EtcdSizes(heap, "3.6.14"))
    return NodeReading(
        0, 0, 0, *files.values(), measured, temporary * MIB, 48 * MIB, 0, 0, 0, 0
    )


def table(*stages):
    return str(MemoryComparison("3.6.14", stages))


def explained(*stages, flags=""):
    """Return the names of the rows that get a note, in order."""
    empty = etcd().sizes if stages[0].etcd else {}
    notes = row_notes(stages, empty, texts("3.6", flags))
    return [note.partition(":")[0] for note in notes]


def on_etcd(*readings):
    return [Stage("stage", None, each) for each in readings]


def texts(version, flags="", variables=(), **settings):
    release = release_of(version)
    rule = release.truncation(**settings)
    return note_texts(release, rule, flags.split(), dict(variables))


def with_counts(reading, keys=0, leases=0, watchers=0, **fields):
    counts = {"key_count": keys, "lease_count": leases, "watcher_count": watchers}
    return replace(reading, **counts, **fields)


def test_table_matches_the_expected_text():
    first = Stage(
        "200 puts",
        node(log=200, watchers=0.4, mapped=80),
        etcd(log=201, index=0.3, watchers=6, garbage=150, mapped=90),
    )
    second = Stage(
        "defragmented",
        node(log=200, mapped=1),
        etcd(log=201, index=0.3, garbage=160, mapped=1),
    )
    assert table(first, second) == TABLE


@given(st.fixed_dictionaries(dict.fromkeys(NAMES, st.floats(0, 3))))
def test_printed_rows_add_up_to_the_printed_rss(mib):
    text = table(Stage("one", None, etcd(**mib | {"garbage": mib["garbage"] + 20})))
    memory = text[text.index("Memory") : text.index("  peak in")]
    *parts, total = map(Decimal, re.findall(r"[\d.]+", memory))
    assert sum(parts) == total


@pytest.mark.parametrize("name", ["", "x" * 15, "x" * 200, "a b " * 50, "a\n\x1b[2J"])
def test_stages_wrap_within_80_printable_columns_and_keep_their_order(name):
    stages = [Stage(name, node(), etcd(log=20_000 + n)) for n in range(9)]
    text = table(*stages)
    assert all(len(line) <= 80 and line.isprintable() for line in text.split("\n"))
    rows = re.findall(r"Memory\n  raft log(.*)", text)
    assert " ".join(rows).split() == [f"{20_000 + n}.0" for n in range(9)]


def test_only_sizes_from_a_coarse_profile_are_marked():
    noisy = etcd(log=9, watchers=1.5)
    text = table(Stage("one", node(), replace(noisy, is_coarse=True)))
    assert re.findall(r"(?m)^  (.*?) +~", text) == ["raft log", "other live objects"]


def test_without_etcd_the_estimate_replaces_its_rows():
    text = table(Stage("one", node(index=7)))
    assert re.search(
        r"no etcd was measured\)\n  raft log +0.0\n  keyIndex +7.0\nThe", text
    )


def test_readings_can_be_hashed_and_copied():
    stage = Stage("one", node(log=1), etcd(log=1))
    assert {stage} == {pickle.loads(pickle.dumps(stage))}
    assert asdict(stage)["etcd"]["sizes"]["raft log"] == MIB


def test_sub_rows_and_counts_follow_their_rows():
    facts = {"in_use_bytes": 48 * MIB, "stack_bytes": 16 * MIB}
    first = with_counts(etcd(), keys=20, watchers=1000, **facts)
    second = with_counts(etcd(), keys=1_000_000, watchers=None, **facts)
    second = replace(second, in_use_bytes=MIB // 2, stack_bytes=MIB)
    assert table(*on_etcd(first, second)) == FACTS_TABLE


def test_small_stacks_and_counts_that_are_always_zero_get_no_row():
    text = table(*on_etcd(with_counts(etcd(), stack_bytes=3 * MIB)))
    assert "stacks" not in text
    assert "Counts" not in text


def test_without_etcd_the_counts_are_the_nodes():
    on_node = with_counts(node(), leases=7, in_use_bytes=3 * MIB, revision_count=9)
    assert re.search(
        r"disk +50.0\n    of which in use +3.0\nCounts\n  revisions +9\n  leases +7$",
        table(Stage("one", on_node)),
    )


def count_rows(*stages):
    section = table(*stages).partition("Counts\n")[2].partition("\nThe toy")[0]
    return [" ".join(line.split()) for line in section.splitlines()]


def test_only_a_count_on_which_the_sides_differ_gets_a_row_for_each():
    on_node = with_counts(node(), keys=5, leases=7)
    same = Stage("one", on_node, with_counts(etcd(), keys=5, leases=7))
    other = Stage("two", on_node, with_counts(etcd(), keys=5, watchers=1))
    assert count_rows(same) == ["live keys 5", "leases 7"]
    assert count_rows(same, other) == [
        "live keys 5 5",
        "leases (etcd) 7 0",
        "leases (toy node) 7 7",
        "watchers (etcd) 0 1",
        "watchers (toy node) 0 0",
    ]


def test_unknown_count_gets_a_row_and_does_not_hide_the_nodes():
    unknown = with_counts(etcd(), leases=None)
    assert count_rows(*on_etcd(unknown)) == ["leases ?"]
    rows = count_rows(Stage("one", with_counts(node(), leases=5), unknown))
    assert rows == ["leases (etcd) ?", "leases (toy node) 5"]


def test_alarm_gets_a_row_and_a_note():
    full = replace(etcd(), alarms=("NOSPACE",))
    assert re.search(r"\nAlarm +none +NOSPACE$", table(*on_etcd(etcd(), full)))
    assert explained(*on_etcd(full, etcd())) == ["NOSPACE", "WAL"]


def test_stage_that_one_side_did_not_reach_has_blank_cells_there():
    both = Stage("one", with_counts(node(log=1), 5), with_counts(etcd(log=2), 5))
    alone = Stage("two", with_counts(node(log=3), 6))
    rows = re.findall("raft log(.*)", table(both, alone))
    assert [row.split() for row in rows] == [["2.0"], ["1.0", "3.0"]]
    assert rows[0].index("2.0") == rows[1].index("1.0")
    assert count_rows(both, alone) == ["live keys (etcd) 5", "live keys (toy node) 5 6"]


@pytest.mark.parametrize(
    "row", ["log", "index", "leases", "watchers", "other", "mapped"]
)
def test_row_that_grew_gets_a_note_even_if_it_fell_again(row):
    assert explained(*on_etcd(etcd(**{row: 90}), etcd())) == [NAMES[row], "WAL"]


def test_notes_are_ordered_by_growth_and_omit_rows_below_a_fifth_of_the_largest():
    reading = etcd(log=19, index=21, watchers=100, other=23, mapped=60)
    reading.sizes["backend"] += 70 * MIB
    assert explained(*on_etcd(reading)) == [
        "watchers",
        "backend",
        "mapped backend",
        "keyIndex",
        "WAL",
    ]


def test_spare_pages_that_a_restart_maps_displace_no_note():
    rows = explained(*on_etcd(etcd(leases=1.1), etcd(leases=1.1, mapped=16)))
    assert rows == ["mapped backend", "lease heap", "WAL"]


def test_temporary_objects_displace_no_note():
    rows = explained(Stage("one", node(log=20, temporary=900)))
    assert rows == ["backend", "raft log", "peak of temporary objects"]


def test_garbage_and_the_wal_come_last_and_displace_no_other_note():
    reading = replace(etcd(index=3, garbage=900), stack_bytes=30 * MIB)
    reading.sizes["WAL"] *= 20
    expected = ["keyIndex", "garbage and runtime", "stacks", "WAL"]
    assert explained(*on_etcd(reading)) == expected


@pytest.mark.parametrize(("growth", "has_note"), [(15, False), (16, True)])
def test_garbage_gets_a_note_from_a_growth_of_16_mib(growth, has_note):
    rows = explained(*on_etcd(etcd(garbage=25 + growth)))
    assert ("garbage and runtime" in rows) == has_note


def test_garbage_of_unknown_size_gets_its_note():
    reading = etcd()
    del reading.sizes["garbage and runtime"]
    assert explained(*on_etcd(etcd(), reading)) == ["garbage and runtime", "WAL"]


def test_row_that_barely_grew_or_that_the_table_omits_gets_no_note():
    assert explained(*on_etcd(etcd(log=0.9))) == ["WAL"]
    assert explained(*on_etcd(replace(etcd(index=1.5), is_coarse=True))) == ["WAL"]


def test_without_etcd_the_estimates_and_the_nodes_other_rows_get_notes():
    reading = node(log=90, temporary=40)
    reading.sizes.etcd["watchers"] = 60 * MIB
    assert explained(Stage("one", reading)) == [
        "raft log",
        "watchers",
        "backend",
        "peak of temporary objects",
    ]


@pytest.mark.parametrize(
    ("version", "snapshot_count", "words"),
    [
        ("3.6", None, "up to 5,100 recent requests"),
        ("3.6", None, "any size (--snapshot-catchup-entries)"),
        ("3.7", 10, "up to 5,010 recent requests"),
        ("3.7", 10, "so it can shrink or grow"),
        ("3.5", None, "Every 100,000 requests (--snapshot-count), a snapshot"),
        ("3.5", 10, "Every 10 requests, a snapshot drops all but 5,000 (--experiment"),
        ("3.4", 10, "(--snapshot-count), a snapshot drops all but 5,000."),
    ],
)
def test_raft_log_note_follows_release_and_flags(version, snapshot_count, words):
    assert words in texts(version, snapshot_count=snapshot_count)["raft log"]


@pytest.mark.parametrize(
    ("row", "words", "version_with", "version_without"),
    [
        ("keyIndex", "at a later revision", "3.4.34", "3.4.33"),
        ("watchers", "1,024 responses", "3.4.9", "3.4.10"),
        ("garbage and runtime", "keys_only", "3.6", "3.7"),
        ("peak of temporary objects", "keys_only", "3.6", "3.7"),
        ("mapped backend", "by 16 MiB", "3.5.8", "3.5.7"),
    ],
)
def test_note_has_only_facts_of_its_release(row, words, version_with, version_without):
    assert words in texts(version_with)[row]
    assert words not in texts(version_without)[row]


PERIODIC = "--auto-compaction-retention="
BY_REVISION = "--auto-compaction-mode=revision --auto-compaction-retention="


@pytest.mark.parametrize(
    ("flags", "first", "interval", "history"),
    [
        (f"{PERIODIC}5", "5h", "1h", "5h"),
        (f"{PERIODIC}1h30m", "90m", "1h", "90m"),
        (f"{PERIODIC}150s", "150s", "150s", "150s"),
        (f"--auto-compaction-mode= {PERIODIC}500ms", "0.5s", "0.5s", "0.5s"),
        (f"{BY_REVISION}1000", "5m", "5m", "1,000 revisions"),
        (f"{BY_REVISION}1s", "5m", "5m", "1,000,000,000 revisions"),
    ],
)
def test_auto_compaction_gets_a_note_on_its_schedule(flags, first, interval, history):
    notes = texts("3.5", flags)
    assert notes["auto-compaction"].startswith(
        f"It first runs {first} after each startup, and then every {interval}. "
        f"Each run keeps the history of the last {history}"
    )
    assert "off by default" not in notes["backend"]
    assert explained(*on_etcd(etcd()), flags=flags) == ["auto-compaction", "WAL"]


@pytest.mark.parametrize(
    "flags", ["", f"{PERIODIC}0", f"{BY_REVISION}0", "--auto-compaction-mode=revision"]
)
def test_without_a_retention_auto_compaction_is_off(flags):
    assert "off by default" in texts("3.6", flags)["backend"]
    assert explained(*on_etcd(etcd()), flags=flags) == ["WAL"]


@pytest.mark.parametrize(
    ("flag", "row", "default", "words"),
    [
        ("--max-wals=2", "WAL", "--max-wals=5", "beyond --max-wals=2"),
        ("--max-wals=0", "WAL", "are deleted", "no file is ever deleted"),
        ("--memory-mlock=True", "mapped backend", "can reclaim", "cannot reclaim"),
        ("--quota-backend-bytes=-1", "mapped backend", "-bytes bounds", "No quota"),
    ],
)
def test_note_follows_the_flags(flag, row, default, words):
    plain, flagged = texts("3.6")[row], texts("3.6", flag)[row]
    assert (default in plain, words in plain) == (True, False)
    assert (default in flagged, words in flagged) == (False, True)


@pytest.mark.parametrize("variables", [{}, {"GOGC": "10"}, {"GOMEMLIMIT": "90MiB"}])
def test_garbage_matches_the_live_heap_only_with_gos_defaults(variables):
    note = texts("3.6", variables=variables)["garbage and runtime"]
    assert ("as much as is live" in note) == (not variables)


def test_any_lease_on_either_side_gets_the_note_on_renewal():
    assert explained(*on_etcd(with_counts(etcd(), leases=1), etcd())) == [
        "leases",
        "WAL",
    ]
    assert "leases" in explained(Stage("one", with_counts(node(), leases=1), etcd()))


@pytest.mark.parametrize("version", ["3.4.9", "3.4", "3.5.7", "3.5", "3.6", "3.7"])
@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"snapshot_count": 10, "flags": f"{PERIODIC}100000s --memory-mlock=true"},
        {"snapshot_count": 1_000_000, "flags": f"{BY_REVISION}1h --max-wals=100"},
        {"variables": {"GOGC": "off"}},
    ],
)
def test_each_note_prints_in_three_lines_of_80_columns(version, settings):
    for row, text in texts(version, **settings).items():
        result = MemoryComparison(version, tuple(on_etcd(etcd())), f"{row}: {text}")
        lines = str(result).rpartition("\n\n")[2].splitlines()
        assert " ".join(lines).split() == result.summary.split()
        assert len(lines) <= 3, lines
        assert max(map(len, lines)) <= 80
