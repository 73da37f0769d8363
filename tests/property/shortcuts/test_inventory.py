"""The list of shortcuts. Add a row with each path that has a new threshold."""

import re
from pathlib import Path

TESTS = Path(__file__).parents[2]
SOURCE = TESTS.parent / "miniet"

# Each property is followed by its shortcuts: module, threshold and path. A step is
# 1,024 items or 2 MiB.
INVENTORY = """
test_writes_and_compactions_match_the_model
  mvcc/txn             a step                 range deletion in batches
  mvcc/store           a step                 a lease's keys are deleted in batches
  lease/lease          a step                 a lease's keys are sorted by merging
  lease/lease          1 key                  the set of keys is allocated and freed
  mvcc/compaction      _KEYS_PER_ITEM steps   index compaction resumes
  mvcc/compaction      the batch limit        record deletion resumes
  mvcc/tree_index      2 revisions            keys without history skip compaction
test_restored_store_matches_the_model
  mvcc/restore         _BULK_COUNT_MIN        puts are decoded and indexed in bulk
  mvcc/restore         a step                 records are loaded in batches
  mvcc/tree_index      at startup             all keys are sorted at the end
test_key_with_many_revisions_matches_the_model
  mvcc/packed          COPIED_BYTES_MAX       revisions grow in place
  mvcc/packed          2 revisions            revisions are bisected
test_decoded_is_what_was_encoded
  mvcc/kv              128                    varints of several bytes
test_ranges_match_the_model
  mvcc/tree_index      the limit, or a step   a scan resumes, in either direction
  mvcc/range_query     the limit              the scan ends early; a separate count
  mvcc/range_query     a step                 values are copied in batches
  mvcc/range_query     a step                 keys_only results stay encoded
  mvcc/range_query     a step                 sorted runs are truncated and merged
  mvcc/txn             a step                 a comparison reads in batches
  mvcc/key_index       2 generations          generations are bisected
test_counts_match_the_model
  mvcc/counting        _LOGGED_PER_ITEM       bisection and logs, or a scan
  mvcc/key_log         a step or more         a full log drops its older half
test_hashes_match_the_model
  mvcc/hash            _IN_PLACE_RECORDS_MAX  records are hashed as one copy
  mvcc/records         a step                 a scan of records resumes
  mvcc/compaction      _HASH_SPEEDUP steps    a batch of large values is split
test_hashes_of_the_last_compactions_are_kept
  mvcc/store           _HASHES_KEPT           the oldest hash is dropped

test_appends_match_a_list
  backend/batch_tx     _BULK_COUNT            one call to LMDB
  backend/batch_tx     _KEPT_BYTES_MAX        appends are buffered, or wait for a commit
test_early_commit_stores_all_writes
  backend/backend      the batch limit        early commit of many writes
  backend/committer    _LARGE_BYTES           early commit of large values
  backend/committer    _EARLY_BYTES           early commit of a large batch
test_limited_reads_return_a_prefix_of_the_range
  backend/read_tx      the caller's limits    batch and get_all stop early
test_copies_of_the_file_have_the_same_records
  backend/defragment   a step                 the copy takes several transactions
  backend/lmdb_pages   half a page; 64 KiB    overflow pages; sizes in two fields
  backend/extents      half a page; 64 KiB    the same, to locate a value
  backend/pages        half a page; a page    overflow and branch pages are checked
  backend/bolt         BLOB_SIZE_BYTES        pages are split across blobs
test_records_at_page_boundaries_are_copied
  backend/bolt         _LEAF_FILL_BYTES       another leaf
  backend/bolt         _BRANCH_FILL_BYTES     another branch page or level
  backend/bolt         PAGE_SIZE_BYTES        overflow pages are written unjoined
  backend/bolt_pages   a page                 overflow pages are read
  backend/bolt_import  _BATCH_BYTES           the import takes several transactions
test_long_names_are_exported_like_short_ones
  backend/long_names   512 bytes              a name is stored under its hash

test_role_changes_match_the_model
  lease/promotion      REVOKE_RATE            expiries are postponed
  lease/lessor         a step                 leases are sorted by merging
  lease/lessor         a step                 a demotion leaves timers for later
  lease/lessor         a step                 leases are loaded in batches
test_batches_have_every_due_lease_once
  lease/lessor         CHECKPOINT_BATCH       checkpoints in several batches
  lease/lessor         REVOKE_RATE / 2        expiries in several batches

test_live_watchers_match_the_model
  watch/matching       2 events               a shared batch, or matching in steps
  watch/watcher_group  2 watchers of a key    one watcher, or a set
  watch/outbox         128 responses          victims
  watch/step_costs     16 steps               many small batches are counted late
  watch/watch_stream   a step                 events are encoded in batches
  watch/event_batch    128 bytes              the key follows varints of several bytes
test_watchers_that_catch_up_together_match_the_model
  watch/catch_up       2 equal watchers       a shared batch, copied on write
  watch/passes         16,384 watchers        watchers wait for a later pass
test_pass_ends_with_the_revision_that_reaches_a_limit
  watch/passes         PASS_EVENTS_MAX        a pass ends early
  watch/passes         PASS_BYTES_MAX         a pass ends early
  watch/event_batch    1,000 revisions        a batch is full
test_watchers_created_during_a_transaction_get_all_of_it
  watch/matching       _LATE_WORK_MAX         latecomers read again, or become unsynced
test_control_responses_beyond_the_limit_are_not_lost
  watch/registry       _CONTROLS_MAX          the stream accepts no requests
test_compaction_notices_wait_for_room
  watch/watcher_places 128 responses          compacted watchers are parked
test_very_large_batches_match_the_model
  watch/undelivered    _EVENTS_PER_ITEM steps a batch is counted and freed in steps
  watch/catch_up       16 steps               equal watchers get copies
test_cached_previous_values_match_the_model
  watch/registry       2 watchers             prev_kv is cached
  watch/previous_pairs BYTES_MAX              the cache starts over, or skips a value
test_pieces_stay_below_the_limit_and_join_to_the_whole
  watch/messages       2 MiB                  fragments

No property, because only the timing changes:
  mvcc/tree_index      a step                 a replaced index is freed in batches
  backend/defragment   _BATCHES_PER_SYNC      intermediate syncs
  backend/files        _LARGE_FILE_BYTES      a thread closes the replaced file
  backend/mapped_file  _PRELOAD_CHUNK_BYTES   the file is preloaded in chunks
  backend/tree_file    _GAP_PAGES             read-ahead skips a gap
  watch/outbox         half full              the step of a write ends early
No property, because an error limit has no plain path:
  backend/tree_file    DAMAGES_MAX            further damaged pages are only counted
  backend/tree_file    _RETRIES_MAX           reading a changing file fails
"""


def test_listed_properties_exist():
    files = [
        *Path(__file__).parent.glob("test_*.py"),
        TESTS / "unit/mvcc/test_kv.py",
        TESTS / "unit/watch/test_messages.py",
    ]
    text = "".join(file.read_text("utf-8") for file in files)
    listed = re.findall(r"^test_\w+", INVENTORY, re.MULTILINE)
    assert [name for name in listed if f"def {name}(" not in text] == []


def test_listed_modules_and_constants_exist():
    for module, constant in re.findall(r"^  (\S+) +([A-Z_]*)", INVENTORY, re.MULTILINE):
        assert constant in (SOURCE / f"{module}.py").read_text("utf-8"), module
