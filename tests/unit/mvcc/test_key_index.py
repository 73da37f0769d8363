import pytest

from miniet.errors import InvariantError
from miniet.mvcc import KeyIndex
from miniet.mvcc.packed import COPIED_BYTES_MAX
from miniet.mvcc.revision import parse_revision_key
from tests.support.invariants import check_invariants


def worked_example() -> KeyIndex:
    """Put 3.0, put 5.0, deleted 8.0, put 10.0, put 12.1, deleted 15.0."""
    entry = KeyIndex(b"k", 3, 0, created_main=3, version=1)
    entry.put(5, 0)
    entry.tombstone(8, 0)
    entry.put(10, 0)
    entry.put(12, 1)
    entry.tombstone(15, 0)
    check_invariants(entry)
    return entry


def live_example() -> KeyIndex:
    entry = KeyIndex(b"k", 4, 0, created_main=4, version=1)
    entry.put(7, 0)
    entry.put(9, 0)
    check_invariants(entry)
    return entry


def show(entry: KeyIndex) -> str:
    """Return the generations as in the tables: `5.0 8.0 | 10.0 12.1 15.0 |`."""
    return " | ".join(
        " ".join(f"{main}.{sub}" for main, sub in generation.pairs())
        for generation in entry.generations()
    ).strip()


def kept(keep: set[bytes]) -> str:
    revisions = sorted(parse_revision_key(key) for key in keep)
    assert not any(is_tombstone for _, _, is_tombstone in revisions)
    return " ".join(f"{main}.{sub}" for main, sub, _ in revisions)


WHOLE = "3.0 5.0 8.0 | 10.0 12.1 15.0 |"


@pytest.mark.parametrize(
    ("at", "found"),
    [
        (1, None),
        (2, None),
        (3, (3, 0, 3, 1)),
        (4, (3, 0, 3, 1)),
        (5, (5, 0, 3, 2)),
        (7, (5, 0, 3, 2)),
        (8, None),
        (9, None),
        (10, (10, 0, 10, 1)),
        (11, (10, 0, 10, 1)),
        (12, (12, 1, 10, 2)),
        (14, (12, 1, 10, 2)),
        (15, None),
        (99, None),
    ],
)
def test_get_returns_the_newest_put_at_the_revision(
    at: int, found: tuple[int, int, int, int] | None
) -> None:
    assert worked_example().get(at) == found


COMPACTIONS = [
    # at, kept, index afterwards
    (2, "", WHOLE),
    (3, "3.0", WHOLE),
    (4, "3.0", WHOLE),
    (5, "5.0", "5.0 8.0 | 10.0 12.1 15.0 |"),
    (7, "5.0", "5.0 8.0 | 10.0 12.1 15.0 |"),
    (8, "", "10.0 12.1 15.0 |"),
    (9, "", "10.0 12.1 15.0 |"),
    (10, "10.0", "10.0 12.1 15.0 |"),
    (11, "10.0", "10.0 12.1 15.0 |"),
    (12, "12.1", "12.1 15.0 |"),
    (14, "12.1", "12.1 15.0 |"),
    (15, "", ""),
    (16, "", ""),
]


@pytest.mark.parametrize(("at", "keeps", "left"), COMPACTIONS)
def test_compact_retains_the_expected_revisions(at: int, keeps: str, left: str) -> None:
    entry, keep = worked_example(), set[bytes]()
    generations, revisions = entry.generation_count, entry.revision_count
    dropped = entry.compact(at, keep)
    assert (show(entry), kept(keep)) == (left, keeps)
    assert entry.is_empty == (at >= 15)
    assert dropped == (
        generations - entry.generation_count,
        revisions - entry.revision_count,
    )
    if not entry.is_empty:
        check_invariants(entry)


@pytest.mark.parametrize(("at", "keeps", "left"), COMPACTIONS)
def test_keep_method_selects_the_same_revisions_as_compact_but_changes_nothing(
    at: int, keeps: str, left: str
) -> None:
    entry, keep = worked_example(), set[bytes]()
    entry.keep(at, keep)
    assert (kept(keep), show(entry)) == (keeps, WHOLE)


@pytest.mark.parametrize(
    ("at", "keeps", "left"),
    [
        (3, "", "4.0 7.0 9.0"),
        (4, "4.0", "4.0 7.0 9.0"),
        (6, "4.0", "4.0 7.0 9.0"),
        (7, "7.0", "7.0 9.0"),
        (8, "7.0", "7.0 9.0"),
        (9, "9.0", "9.0"),
        (12, "9.0", "9.0"),
    ],
)
def test_compacted_live_key_keeps_its_version_and_create_revision(
    at: int, keeps: str, left: str
) -> None:
    entry, keep = live_example(), set[bytes]()
    entry.compact(at, keep)
    check_invariants(entry)
    assert (show(entry), kept(keep)) == (left, keeps)
    assert entry.get(99) == (9, 0, 4, 3)


def test_successive_compactions_do_not_change_reads() -> None:
    entry, untouched = worked_example(), worked_example()
    for compacted in range(2, 15):
        entry.compact(compacted, set())
        check_invariants(entry)
        for at in range(compacted, 20):
            assert entry.get(at) == untouched.get(at)


def test_version_restarts_with_each_generation() -> None:
    entry = worked_example()
    entry.put(20, 0)
    assert (entry.created_main, entry.version) == (20, 1)
    assert entry.get(20) == (20, 0, 20, 1)


def test_restored_key_keeps_its_create_revision_and_version() -> None:
    entry = KeyIndex(b"k", 9, 2, created_main=4, version=3)
    check_invariants(entry)
    assert entry.get(9) == (9, 2, 4, 3)
    entry.put(11, 0)
    check_invariants(entry)
    assert entry.get(11) == (11, 0, 4, 4)
    assert entry.get(10) == (9, 2, 4, 3)


def test_put_and_delete_in_one_transaction_leave_no_key_at_that_revision() -> None:
    entry = KeyIndex(b"k", 5, 0, created_main=5, version=1)
    entry.tombstone(5, 1)
    assert entry.get(5) is None
    entry.compact(5, set())
    assert entry.is_empty


def test_delete_and_put_in_one_transaction_start_a_generation() -> None:
    entry, keep = live_example(), set[bytes]()
    entry.tombstone(12, 0)
    entry.put(12, 1)
    check_invariants(entry)
    assert entry.get(12) == (12, 1, 12, 1)
    entry.compact(12, keep)
    assert (show(entry), kept(keep)) == ("12.1", "12.1")


@pytest.mark.parametrize(("main", "sub"), [(9, 0), (8, 5), (1, 0)])
def test_put_below_the_newest_revision_raises_invariant_error(
    main: int, sub: int
) -> None:
    with pytest.raises(InvariantError):
        live_example().put(main, sub)


@pytest.mark.parametrize(("main", "sub"), [(15, 0), (14, 9)])
def test_put_below_the_tombstone_raises_invariant_error(main: int, sub: int) -> None:
    with pytest.raises(InvariantError):
        worked_example().put(main, sub)


def test_deleting_a_deleted_key_raises_invariant_error() -> None:
    entry = worked_example()
    with pytest.raises(InvariantError):
        entry.tombstone(16, 0)
    assert show(entry) == WHOLE


def test_get_finds_each_of_many_generations():
    entry = KeyIndex(b"lock", 2, 0, created_main=2, version=1)
    entry.tombstone(4, 0)
    for created in range(6, 400, 4):
        entry.put(created, 0)
        entry.tombstone(created + 2, 0)
    for at in range(405):
        created = at - (at - 2) % 4
        is_live = 2 <= at < 400 and at - created < 2
        assert entry.get(at) == ((created, 0, created, 1) if is_live else None)


def long_example(last_main: int) -> KeyIndex:
    """Put 2.0, 3.0, ..."""
    entry = KeyIndex(b"k", 2, 0, created_main=2, version=1)
    for main in range(3, last_main + 1):
        entry.put(main, 0)
        check_invariants(entry)
    return entry


COPIED_MAX = COPIED_BYTES_MAX // 16


@pytest.mark.parametrize("count", [COPIED_MAX - 1, COPIED_MAX, COPIED_MAX + 1, 100])
def test_get_finds_every_revision_in_short_and_long_histories(count: int) -> None:
    entry = long_example(count + 1)
    assert entry.revision_count == count
    assert [entry.get(at) for at in range(1, count + 2)] == [
        None,
        *((at, 0, 2, at - 1) for at in range(2, count + 2)),
    ]
    entry.tombstone(count + 2, 0)
    check_invariants(entry)
    assert (entry.get(count + 1), entry.get(count + 2)) == (
        (count + 1, 0, 2, count),
        None,
    )


def test_long_history_is_not_copied_by_a_put() -> None:
    entry = long_example(100)
    revisions = entry.revisions
    entry.put(101, 0)
    assert entry.revisions is revisions


def test_compaction_frees_the_memory_of_dropped_revisions() -> None:
    entry = long_example(1002)
    before = entry.revisions.__sizeof__()
    entry.compact(1002, set())
    assert entry.revisions.__sizeof__() < before // 10
    assert entry.get(1002) == (1002, 0, 2, 1001)
    check_invariants(entry)


def test_repr_shows_the_key_and_its_generations() -> None:
    text = "<KeyIndex k [3 5 8(tombstone)] [10 12.1 15(tombstone)] []>"
    assert repr(worked_example()) == text
