from miniet.cli.pages.held import held_sheet
from miniet.memory.counts import Counts
from tests.support.report_records import MIB, capture, process


def test_table_shows_the_data_that_a_leader_is_still_sending_to_its_peers() -> None:
    held = Counts(
        raft_entry_count=1,
        raft_inflight_bytes=3 * MIB,
        peer_queued_count=12,
        peer_snapshot_count=1,
    )
    rows = held_sheet(capture("", held, process(1, 0))).rows
    told = {row[0]: str(row[2]) for row in rows}
    assert "3.0 MiB sent to followers but not yet acknowledged" in told["raft log"]
    sent = told["connections, requests"]
    assert sent == "12 messages queued for peers, 1 snapshot being sent to peers"
