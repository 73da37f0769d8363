"""The verdict of `slow-follower` follows its figures."""

from dataclasses import replace

from miniet.tools.lab.run import Stage, Variant
from miniet.tools.lab.scenarios import slow_follower
from tests.unit.tools.lab.records import MIB, capture, live_heap, process, variant

MISSED = (1_000, 10_000)


def pair(setup: str, kept: int, outage_s=0, **fields) -> list[Variant]:
    """Make leader and follower of a cluster whose log keeps so many entries."""
    last = 10
    leader = {"all run": capture(raft_last_index=last)}
    follower = dict(leader)
    stages = (("short absence", "back"), ("long absence", "back again"))
    for (away, back), missed in zip(stages, MISSED, strict=True):
        last += missed
        entries = min(last, kept)
        log = {
            "raft_first_index": last - entries + 1,
            "raft_last_index": last,
            "flags": {"snapshot-catchup-entries": str(kept)},
            "raft_entry_count": entries,
            "raft_payload_bytes": entries << 10,
        }
        leader[away] = capture(**log, **fields, time_s=outage_s, process=process(100))
        sent = replace(process(170, peak_mib=190), mapped_bytes=60 * MIB)
        leader[back] = capture(**log, process=sent)
        follower[back] = capture(
            raft_last_index=last,
            peer_received_bytes_total=missed << 10,
            process=process(50, peak_mib=60),
        )
    return [
        replace(variant(f"{setup}, {name}", stages), member=name)
        for name, stages in (("infra2", leader), ("infra1", follower))
    ]


def verdict(*variants: Variant) -> str:
    return "\n".join(slow_follower.explain(variants).verdict)


def test_verdict_reports_whether_a_snapshot_was_needed():
    assert verdict(*pair("default", 20_000)).startswith("No snapshot was needed")
    assert "is sent the whole backend" in verdict(*pair("default", 5_000))


def test_table_has_a_row_for_each_outage_of_each_setup() -> None:
    variants = [
        *pair("default", 20_000),
        *pair("--emulate=3.6", 5_000),
    ]
    (table,) = slow_follower.explain(variants).tables
    assert [row[:4] for row in table.rows] == [
        ("100,000 / 20,000", 1_000, 1_010, "entries"),
        ("100,000 / 20,000", 10_000, 11_010, "entries"),
        ("100,000 / 5,000", 1_000, 1_010, "entries"),
        ("100,000 / 5,000", 10_000, 5_000, "backend"),
    ]
    assert table.rows[3][4:] == (round((10_000 << 10) / MIB, 2), 30)


def with_hold(leader_capture, follower_capture, kept: int = 5_000) -> list[Variant]:
    """Add the stage after the writes that follow the follower's return."""
    captures = (leader_capture, follower_capture)
    return [
        replace(each, stages=[*each.stages, Stage(name="snapshot sent", capture=found)])
        for each, found in zip(pair("default", kept), captures, strict=True)
    ]


def test_verdict_compares_the_leaders_untruncated_log_with_the_followers_log() -> None:
    logs = (capture(raft_payload_bytes=mib * MIB) for mib in (130, 50))
    assert (
        "stops truncating: its raft log grew to 130.0 MiB, against 50.0 MiB on the "
        "follower" in verdict(*with_hold(*logs))
    )


def test_verdict_for_real_etcd_reports_heap_growth_while_truncation_pauses() -> None:
    heaps = (capture(go=live_heap(mib), raft_payload_bytes=MIB) for mib in (140, 60))
    assert "its live heap grew to 140.0 MiB" in verdict(*with_hold(*heaps))


def test_paused_truncation_is_reported_only_if_the_log_grew_during_a_snapshot() -> None:
    large, small = (capture(raft_payload_bytes=mib * MIB) for mib in (130, 50))
    assert "stops truncating" not in verdict(*with_hold(small, small))
    assert "stops truncating" not in verdict(*with_hold(large, small, kept=20_000))


def test_table_cannot_tell_how_a_real_follower_caught_up_after_an_outage_under_30_s():
    def sent(outage_s, **fields):
        (table,) = slow_follower.explain(pair("few", 500, outage_s, **fields)).tables
        return [row[3] for row in table.rows]

    assert sent(29, go=live_heap(9)) == ["backend", "unknown"]
    assert sent(31, go=live_heap(9)) == sent(29) == ["backend", "backend"]
