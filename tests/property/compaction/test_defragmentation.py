"""A defragmentation keeps every bucket, and removes every free page."""

from hypothesis import example, given
from hypothesis import strategies as st

from miniet.common.schema import BUCKETS, KEY_BUCKET
from tests.property.machines import effort
from tests.property.shortcuts.member import copied, open_backend
from tests.support.invariants.messages import difference
from tests.support.small_steps import small_steps

VALUES = st.binary(max_size=4) | st.just(bytes(5000))  # the latter exceeds a page
RECORDS = st.dictionaries(st.binary(min_size=1, max_size=4), VALUES, max_size=6)


def check_buckets(backend, buckets, moment):
    for bucket, records in buckets.items():
        found = copied(backend.batch_tx.range(bucket, b""))
        expected = sorted(records.items())
        assert found == expected, f"{moment}, {bucket} {difference(found, expected)}"


@effort(20)
@given(st.fixed_dictionaries(dict.fromkeys(BUCKETS, RECORDS)), st.integers(1, 7))
@example({bucket: {b"a": b"", b"b": bucket} for bucket in BUCKETS}, 2)
def test_defragmentation_keeps_every_bucket(buckets, step_items):
    """Empty values count too: an alarm is stored as a key without a value."""
    with small_steps(step_items), open_backend() as backend:
        for bucket, records in buckets.items():
            for key, value in records.items():
                backend.batch_tx.put(bucket, key, value)

        backend.defragment()

        check_buckets(backend, buckets, "after the defragmentation")
        backend.close(commit=False)
        backend.open()
        check_buckets(backend, buckets, "after a restart")


@effort(20)
@given(st.integers(0, 100))
@example(1)
@example(100)
def test_defragmentation_removes_free_pages_however_many_there_are(deleted_percent):
    keys = [number.to_bytes(2) for number in range(100)]
    with open_backend() as backend:
        page_bytes = backend.statistics().page_size_bytes
        for key in keys:
            backend.batch_tx.put(KEY_BUCKET, key, bytes(20 * page_bytes))
        backend.commit()
        for key in keys[:deleted_percent]:
            backend.batch_tx.delete(KEY_BUCKET, key)
        backend.commit()
        used_bytes = backend.size_in_use_bytes

        backend.defragment()

        # The commits during the copy leave a few free pages, but fewer than the 20
        # pages of one record.
        free_pages = (backend.path.stat().st_size - used_bytes) // page_bytes
        assert free_pages < 20, (
            f"with {deleted_percent}% of the records deleted, the defragmented file "
            f"still has {free_pages} free pages"
        )
