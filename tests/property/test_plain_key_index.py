"""The real `KeyIndex` behaves like the simplified version in `docs/internals.md`."""

from hypothesis import given
from hypothesis import strategies as st

from miniet.mvcc import KeyIndex
from miniet.mvcc.revision import revision_key
from tests.property.machines import effort
from tests.repository.docs.examples import class_of_tour

STEPS = st.lists(
    st.tuples(
        st.sampled_from(["put", "put", "tombstone", "tombstone", "compact", "burst"]),
        st.integers(0, 4),
    ),
    max_size=25,
)
"""Lists of (operation, distance in revisions from the previous change).

A put or tombstone comes `distance` revisions later; 0 means in the same transaction. A
compaction is at the revision `distance` before the previous change.
"""


PlainKeyIndex = class_of_tour("PlainKeyIndex")


@effort(150)
@given(STEPS)
def test_key_index_matches_the_simplified_version_in_the_docs(steps):
    main, sub, compacted = 2, 0, 0
    real, plain = KeyIndex(b"k", main, sub, main, 1), PlainKeyIndex()
    plain.put(main, sub)
    for step, distance in steps:
        if step == "compact":
            compacted = max(compacted, main - distance)
            real.compact(compacted, keep := set())
            plain.compact(compacted)
            seen = plain.get(compacted)
            assert keep == ({revision_key(*seen)} if seen else set())
        elif step != "tombstone" or plain.generations[-1]:
            change = "put" if step == "burst" else step
            # A burst is long enough to switch the key's storage to a bytearray.
            for _ in range(32 if step == "burst" else 1):
                gap = distance or int(main == compacted)
                main, sub = (main + gap, 0) if gap else (main, sub + 1)
                getattr(real, change)(main, sub)
                getattr(plain, change)(main, sub)
        assert [each.pairs() for each in real.generations()] == plain.generations
    for at in range(compacted, main + 2):
        found = real.get(at)
        assert (found and found[:2]) == plain.get(at)
