"""The real `KeyIndex` behaves as the plain one that `docs/internals.md` prints."""

from hypothesis import given
from hypothesis import strategies as st

from miniet.mvcc import KeyIndex
from miniet.mvcc.revision import revision_key
from tests.docs.examples import class_of_tour
from tests.property.machines import effort

STEPS = st.lists(
    st.tuples(
        st.sampled_from(["put", "put", "tombstone", "tombstone", "compact", "burst"]),
        st.integers(0, 4),
    ),
    max_size=25,
)
"""A change comes that many revisions after the last (0: in the same transaction); a
compaction is that many revisions before it."""


PlainKeyIndex = class_of_tour("PlainKeyIndex")


@effort(150)
@given(STEPS)
def test_key_index_agrees_with_the_tour(steps):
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
            for _ in range(32 if step == "burst" else 1):  # past the switch of packing
                gap = distance or int(main == compacted)
                main, sub = (main + gap, 0) if gap else (main, sub + 1)
                getattr(real, change)(main, sub)
                getattr(plain, change)(main, sub)
        assert [each.pairs() for each in real.generations()] == plain.generations
    for at in range(compacted, main + 2):
        found = real.get(at)
        assert (found and found[:2]) == plain.get(at)
