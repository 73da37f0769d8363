"""Counts the revisions that a real etcd keeps.

No metric has this number: etcd counts a delete of many keys once, and resets its
counters at a restart. So the records in the backend's file are counted.
"""

from contextlib import closing, suppress

from miniet.backend import open_tree_file
from miniet.common.schema import (
    FINISHED_COMPACT_KEY,
    KEY_BUCKET,
    META_BUCKET,
    SCHEDULED_COMPACT_KEY,
)
from miniet.embedded.processes.process import pause
from miniet.errors import DataError
from miniet.mvcc.revision import parse_revision_key, revision_key
from miniet.tools.comparison.etcd_calls import COMMIT_WAIT_S, EtcdCalls


def count_revisions(etcd: EtcdCalls) -> int | None:
    """Return the number of puts and deleted keys that no compaction has dropped.

    Return None if the file still lags behind the keyIndex after a wait for the next
    commit. That happens during a long compaction, or with a long
    --backend-batch-interval.
    """
    revision = etcd.revision()
    for delay_s in (0, COMMIT_WAIT_S):
        pause(delay_s)
        # `DataError` means that etcd commits faster than the file can be read.
        with suppress(DataError), closing(open_tree_file(etcd.backend_path)) as file:
            meta = dict(file.pairs(META_BUCKET))
            compacted = meta.get(FINISHED_COMPACT_KEY)
            if compacted != meta.get(SCHEDULED_COMPACT_KEY):
                continue
            # A compaction can drop the newest record, and revision 1 never has one.
            count, newest = 0, compacted or revision_key(1, 0)
            for key, _ in file.pairs(KEY_BUCKET):
                count, newest = count + 1, max(newest, key)
            if parse_revision_key(newest)[0] >= revision:
                return count
    return None
