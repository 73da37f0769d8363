"""`REACH` maps everything that a compaction affects to the tests that cover it."""

import asyncio
import re
from itertools import chain
from pathlib import Path

import miniet
from miniet.releases import NEWEST_RELEASE

ENGINE = "engine_satisfies_all_compaction_properties"
MEMBER = "lagging_member_satisfies_all_compaction_properties"
SERVER = "server_satisfies_all_compaction_properties"
VIEWS = "every_way_of_reading_a_server_agrees_with_the_model"
SERVERS = "members_agree_after_one_receives_a_snapshot_taken_during_a_compaction"
LONG_READS = "long_read_during_a_compaction_returns_everything_or_fails"
CALLERS = "only_root_may_compact_and_compaction_preserves_users_and_roles"
WAITERS = "waiting_lock_or_campaign_call_succeeds_or_fails_after_a_compaction"
RESUMES = "compaction_resumes_after_a_crash_at_any_step_with_the_same_result"
INTERLEAVED = "any_interleaving_matches_the_model"
LEFTOVERS = "finished_or_failed_workload_leaks_no_memory"
REPEATED = "interrupted_defragmentation_can_be_repeated"
BUCKETS = "defragmentation_keeps_every_bucket"
REACH = {
    # Each RPC that reads revisions, or can request, block or observe a compaction.
    "KV/Range": [ENGINE, SERVER, VIEWS, LONG_READS],
    "KV/RangeStream": [VIEWS, "range_stream_never_mixes_revisions"],
    "KV/Put": [ENGINE, SERVER],
    "KV/DeleteRange": [ENGINE, SERVER],
    "KV/Txn": [ENGINE, SERVER, LONG_READS],
    "KV/Compact": [ENGINE, SERVER, MEMBER, CALLERS],
    "Watch/Watch": [ENGINE, SERVER, MEMBER, LONG_READS],
    "Lease/LeaseGrant": [ENGINE, SERVER],
    "Lease/LeaseRevoke": [ENGINE, SERVER],
    "Lease/LeaseTimeToLive": [VIEWS],
    "Lease/LeaseLeases": [VIEWS],
    "Maintenance/Alarm": ["only_the_corrupt_alarm_stops_a_compaction"],
    "Maintenance/Status": [
        VIEWS,
        "defragmented_file_size_is_bounded_by_the_size_of_the_live_data",
    ],
    "Maintenance/Defragment": [SERVER, VIEWS, INTERLEAVED, REPEATED, BUCKETS],
    "Maintenance/Hash": [VIEWS],
    "Maintenance/HashKV": [ENGINE, SERVER, MEMBER, VIEWS, LONG_READS],
    "Maintenance/Snapshot": [VIEWS],
    "Memory/Capture": [VIEWS],
    "Memory/Inspect": [VIEWS],
    "Lock/Lock": [WAITERS],
    "Election/Campaign": [WAITERS],
    "Election/Observe": ["election_observer_follows_the_leader_across_compactions"],
    # Each kind of stored state.
    "keyIndex": [
        ENGINE,
        "key_keeps_the_put_visible_at_the_compact_revision_and_later_changes",
    ],
    "key logs, for counts": [ENGINE, INTERLEAVED],
    "records in the backend": [ENGINE, RESUMES],
    "compaction marks": [
        RESUMES,
        "compact_revisions_are_stored_in_the_same_format_as_in_etcd",
    ],
    "remembered hashes": [ENGINE, "hashes_of_the_last_ten_compactions_are_kept"],
    "leases and their keys": [ENGINE, MEMBER, VIEWS],
    "users and roles": [CALLERS],
    "members and alarms": [ENGINE, "only_the_corrupt_alarm_stops_a_compaction"],
    "WAL and raft snapshots": [ENGINE, SERVER, LEFTOVERS],
    "raft log": ["compaction_and_defragmentation_do_not_shrink_the_raft_log"],
    "open files and mappings": [LEFTOVERS],
    "snapshot files": [VIEWS],
    "synced, unsynced and victim watchers": [ENGINE, MEMBER, SERVER],
    "open reads": [LONG_READS, "compaction_waits_only_for_reads_that_began_before_it"],
    # Each role of a member.
    "only member": [ENGINE, SERVER],
    "leader": [MEMBER, SERVERS],
    "new leader": ["periodic_compaction_keeps_exactly_the_retention_period"],
    "follower": [MEMBER, SERVERS],
    "learner": [MEMBER],
    "member that is sent the database": [MEMBER, SERVERS],
    "member that restarts": [ENGINE, MEMBER, SERVER],
    "member that stops": [
        "physical_compaction_responds_even_if_a_stop_or_reset_interrupts_it"
    ],
    # Each kind of caller.
    "root, other users and anonymous clients": [CALLERS],
    "JSON gateway": [VIEWS],
    "metrics": [VIEWS],
    "automatic compaction": [CALLERS, "server_applies_the_auto_compaction_flags"],
    "lease expiry": [VIEWS],
    "corruption checks": [SERVERS, "corruption_checks_report_only_a_corrupt_member"],
    "a test's controls": [CALLERS, VIEWS],
    "reset": ["server_responds_like_a_new_server_after_a_reset"],
}
UNCONCERNED = re.compile(
    r"(Auth|Cluster|Health)/|Lease/LeaseKeepAlive|Maintenance/(MoveLeader|Downgrade)"
    r"|Memory/SetTracing|Lock/Unlock|Election/(Proclaim|Leader|Resign)"
)
"""RPCs that take no revision, or only call the RPCs above at the current revision."""


def test_coverage_table_lists_every_rpc_and_only_tests_that_exist():
    async def methods():
        async with miniet.AsyncServer(emulate=NEWEST_RELEASE) as server:
            return {path.rpartition(".")[2] for path in server._calls}

    concerned = {each for each in asyncio.run(methods()) if not UNCONCERNED.match(each)}
    assert concerned == {name for name in REACH if "/" in name}
    source = "".join(map(Path.read_text, Path(__file__).parent.glob("test_*.py")))
    tests = re.findall(r"^def test_(\w+)", source, re.MULTILINE)
    assert set(chain(*REACH.values())) <= set(tests)
