"""The table of `compare_memory`, and the sentences below it."""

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
from miniet.tools.comparison.explanations import Activity
from miniet.tools.comparison.result import (
    EtcdReading,
    MemoryComparison,
    NodeReading,
    Stage,
)
from miniet.tools.comparison.summary import Summary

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
  WAL                           122.0         122.0
The toy node, measured
  raft log                      200.0         200.0
  watchers                        0.4           0.0
  mapped backend                 80.0           1.0
  peak of temporary objects       2.0           2.0
  backend on disk                50.0          50.0"""


def in_bytes(**mib):
    return {name: int(mib.get(short, 0) * MIB) for short, name in NAMES.items()}


def etcd(**mib):
    sizes = Sizes(in_bytes(**{"other": 4, "garbage": 25, **mib}))
    rss = sum(sizes.values())
    sizes |= {"RSS": rss, "peak in this stage": rss + 10 * MIB}
    sizes |= {"backend": 50 * MIB, "WAL": 122 * MIB}
    return EtcdReading(0, rss, rss, 0, 50 * MIB, sizes["mapped backend"], sizes)


def node(temporary=2, **mib):
    sizes = in_bytes(**mib)
    heap = {name: sizes[name] for name in ON_HEAP}
    files = {"backend": 50 * MIB, "mapped backend": sizes["mapped backend"]}
    measured = NodeSizes(heap | files, EtcdSizes(heap, "3.6.14"))
    return NodeReading(0, 0, 0, *files.values(), measured, temporary * MIB)


def table(*stages):
    return str(MemoryComparison("3.6.14", stages))


def summary(*readings, version="3.6", notes=(), on_node=None, last=None, **settings):
    """Return the summary of these stages; `last` is the activity of the last one."""
    release = release_of(version)
    stages = [Stage("stage", on_node, each) for each in readings]
    rule = release.truncation(**settings)
    empty = etcd().sizes if readings[0] else {}
    activities = [*[Activity()] * (len(stages) - 1), last or Activity()]
    return Summary(release, rule, stages, empty, activities).text(notes)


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
    assert re.search(r"no etcd ran\)\n  raft log +0.0\n  keyIndex +7.0\nThe", text)


def test_readings_can_be_hashed_copied_and_built_without_sizes():
    stage = Stage("one", node(log=1), etcd(log=1))
    assert {stage} == {pickle.loads(pickle.dumps(stage))}
    assert asdict(stage)["etcd"]["sizes"]["raft log"] == MIB
    plain = Stage("one", NodeReading(1, 2, 3, MIB, 5), EtcdReading(1, 2, 3, 4, 5, 6))
    assert re.search(r"backend on disk +1.0", table(plain))


def test_reading_that_0_16_pickled_gets_the_defaults_of_the_new_fields():
    reading = object.__new__(EtcdReading)
    reading.__setstate__([1, 2, 3, 4, 5, 6])
    assert reading == EtcdReading(1, 2, 3, 4, 5, 6)


@pytest.mark.parametrize(
    ("row", "expected"),
    [
        ("log", r"The raft log grew most, to 90 MiB:.* Compaction does not free"),
        ("index", r"The keyIndex grew most.*--auto-compaction-retention"),
        ("leases", r"The lease heap grew most.*expires or is revoked"),
        ("watchers", r"The watchers grew most.*Reading frees the events"),
        ("mapped", r"The mapped backend grew most.*--quota-backend-bytes.*defrag"),
        ("other", r"Other live objects grew most, to 90 MiB \(an empty etcd has 4\)"),
        (
            "garbage",
            r"Garbage .* to 90 MiB .*: requests leave.*reuses.*separate exp",
        ),
    ],
)
def test_summary_explains_the_row_that_grew_most_even_if_it_fell_again(row, expected):
    assert re.match(expected, summary(etcd(**{row: 90}), etcd()))


@pytest.mark.parametrize(
    ("version", "settings", "bound"),
    [
        ("3.6", {}, "5,100 entries of any size (--snapshot-catchup-entries)"),
        ("3.5", {}, "105,000 entries of any size (--snapshot-count, plus 5,000)"),
        ("3.5", {"snapshot_count": 10}, "(--experimental-snapshot-catchup-entries)"),
        ("3.4", {"snapshot_count": 10}, "(--snapshot-count, plus a fixed 5,000)"),
    ],
)
def test_summary_names_the_flag_that_bounds_the_raft_log(version, settings, bound):
    assert bound in summary(etcd(log=90), version=version, **settings)


def test_summary_names_the_wal_only_for_a_raft_log_that_a_restart_has_reloaded():
    before = etcd(log=5, garbage=90, mapped=200)
    restart = Activity(
        "restart", has_restart=True, reloaded_bytes=60 * MIB, raft_index=9000
    )
    assert "from the WAL" in summary(before, etcd(log=15, mapped=200), last=restart)
    kept = summary(etcd(log=60), etcd(log=60), last=restart)
    assert re.search("bounded at .* a restart reloads it from the WAL", kept)
    assert "WAL" not in summary(etcd(log=60), etcd(log=1), last=restart)
    assert "WAL" not in summary(etcd(log=60), last=Activity(has_restart=True))


@pytest.mark.parametrize(
    ("cause", "reason"),
    [
        ("restart", "from the WAL"),
        ("ranges", "even with keys_only"),
        ("delete", "a tombstone for each"),
        ("defragment", "a defragmentation copies"),
    ],
)
def test_summary_names_the_request_only_if_its_stage_left_the_garbage(cause, reason):
    loaded, last = etcd(log=50, garbage=80), Activity(cause)
    text = summary(loaded, etcd(log=50, garbage=200), last=last)
    assert re.match(f"Garbage .*{reason}.*reuses.*separate experiments", text)
    assert reason not in summary(loaded, loaded, last=last)


@pytest.mark.parametrize(("log", "garbage"), [(50, 70), (1, 120)])
def test_restart_is_not_blamed_for_earlier_garbage_or_without_a_large_log(log, garbage):
    stages = etcd(log=log, garbage=100), etcd(log=log, garbage=garbage)
    text = summary(*stages, last=Activity("restart", has_restart=True))
    assert "requests leave garbage" in text


@pytest.mark.parametrize("peak", [{"mapped": 100}, {"garbage": 125}])
def test_notes_do_not_displace_the_row_that_grew_most(peak):
    stages = etcd(log=90, **peak), etcd(log=90)
    assert "grew most" in summary(*stages, notes=["One.", "Two."])


def test_summary_does_not_claim_that_3_7_loads_values_for_keys_only():
    text = summary(etcd(garbage=200), version="3.7", last=Activity("ranges"))
    assert "each range request holds its keys and values at once and" in text


def test_ordinary_garbage_is_explained_after_the_structure_that_it_follows():
    text = summary(etcd(log=200, garbage=250, mapped=210))
    assert re.match("The raft log grew to .* Garbage and runtime grew most, ", text)


@pytest.mark.parametrize(
    ("log", "mapped_at_end", "first"),
    [(90, 1, "raft log"), (90, 100, "mapped backend"), (30, 1, "mapped backend")],
)
def test_summary_starts_with_what_remains_if_a_similar_peak_was_freed(
    log, mapped_at_end, first
):
    text = summary(etcd(log=log, mapped=100), etcd(log=log, mapped=mapped_at_end))
    assert text.startswith(f"The {first} grew")
    assert "The mapped backend grew most, to 100 MiB" in text


def test_summary_does_not_advise_a_compaction_for_preallocated_pages():
    reading = etcd(mapped=16)
    reading.sizes["backend"] = 20_000
    assert summary(reading).endswith("etcd extends the file in steps of 16 MiB.")


def test_summary_prefers_a_row_that_remains_to_one_that_was_freed():
    stages = etcd(log=44, garbage=100, mapped=40), etcd(garbage=30, mapped=40)
    text = summary(*stages, last=Activity(free_bytes=35 * MIB))
    assert re.match("The mapped backend grew to .* 35.0 MiB of free pages", text)


@pytest.mark.parametrize(("index", "is_named"), [(4, True), (4.9, True), (5, False)])
def test_summary_names_a_difference_of_over_1_5_times(index, is_named):
    text = summary(etcd(index=7.5), on_node=node(index=index))
    assert ("differs from etcd in the keyIndex" in text) == is_named


def test_summary_ignores_a_difference_within_the_sampling_error():
    assert "differs" not in summary(etcd(index=0.9), on_node=node())
    coarse = replace(etcd(index=3), is_coarse=True)
    assert "differs" not in summary(coarse, on_node=node())


@pytest.mark.parametrize("notes", [[], ["One."], ["One.", "Two."]])
def test_summary_has_at_most_four_sentences_and_keeps_its_notes(notes):
    text = summary(etcd(log=90, index=80, garbage=70), on_node=node(), notes=notes)
    sentences = re.findall(r".+?\.(?: |$)", text)
    assert len(sentences) == 4
    assert text.startswith("The raft log grew most")
    assert text.endswith(" ".join(notes))


def test_summary_without_etcd_explains_a_range_and_says_how_to_run_an_etcd():
    assert "range" not in summary(None, on_node=node(log=10, temporary=40))
    text = summary(None, on_node=node(log=10, temporary=40), last=Activity("ranges"))
    assert re.match(r"Temporary objects grew most.*A range.*etcd=", text)
