import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from miniet.auth import Permission
from miniet.auth.permissions import KeyRanges, PermissionType
from tests.support.invariants import check_invariants

READ = PermissionType.READ


@pytest.mark.parametrize(
    ("key", "range_end", "is_valid"),
    [
        (b"a", b"", True),
        (b"a", b"b", True),
        (b"a", b"\0", True),
        (b"\0", b"\0", True),
        (b"a", b"a", False),
        (b"b", b"a", False),
        (b"", b"", False),
        (b"", b"\0", False),
    ],
)
def test_valid_permission_needs_a_key_and_a_range_end_above_the_key(
    key: bytes, range_end: bytes, is_valid: bool
) -> None:
    assert Permission(READ, key, range_end).is_valid is is_valid


@pytest.mark.parametrize(
    ("key", "range_end", "is_covered"),
    [
        (b"b", b"", True),
        (b"a", b"", False),
        (b"b", b"d", True),  # two permissions that touch add up
        (b"b", b"d\0", False),
        (b"a", b"c", False),
        (b"x", b"", True),
        (b"x\0", b"", False),  # the permission is for one key
        (b"x", b"\0", False),
        (b"y", b"\0", True),
        (b"z", b"\0", True),
        (b"y", b"\xff", True),
        (b"y", b"a", True),  # it ends before it begins, so the first key decides
    ],
)
def test_range_is_covered_only_if_permissions_span_the_whole_range(
    key: bytes, range_end: bytes, is_covered: bool
) -> None:
    ranges = KeyRanges(
        [
            Permission(READ, b"y", b"\0"),
            Permission(READ, b"c", b"d"),
            Permission(READ, b"b", b"c"),
            Permission(READ, b"x"),
        ]
    )
    check_invariants(ranges)
    assert ranges.covers(key, range_end) is is_covered


def test_without_permissions_no_key_is_covered() -> None:
    assert not KeyRanges([]).covers(b"a", b"")


# Keys of up to two letters, and a key right after each. A range between two of these
# keys is covered if and only if all of them in it are.
LETTERS = b"\0ab"
KEYS = [
    *(bytes([first]) for first in LETTERS),
    *(bytes([first, second]) for first in LETTERS for second in LETTERS),
]
PROBES = sorted({*KEYS, *(key + b"\0" for key in KEYS), b"\xff"})
ASKED = [Permission(READ, key, end) for key in KEYS for end in (b"", b"\0", *KEYS)]


def has(permission: Permission, key: bytes) -> bool:
    """The definition of a permission, for one key."""
    begin, end = permission.key, permission.range_end
    if not end:
        return key == begin
    return key >= begin and (end == b"\0" or key < end)


@given(st.lists(st.sampled_from(ASKED), max_size=5))
@example([Permission(READ, b"b", b"a")])
def test_range_coverage_matches_a_key_by_key_check(granted: list[Permission]) -> None:
    ranges = KeyRanges(granted)
    check_invariants(ranges)
    allowed = {key for key in PROBES if any(has(each, key) for each in granted)}
    for asked in ASKED:
        wanted = {key for key in PROBES if has(asked, key)}
        if wanted:  # a range with no keys in it shows nothing
            is_covered = ranges.covers(asked.key, asked.range_end)
            assert is_covered is (wanted <= allowed), asked
