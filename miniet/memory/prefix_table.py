"""`PrefixTable`: the counts of a `PrefixTally` as report rows, largest first.

    /registry/events/     all keys in a directory and below it
    /registry/*           only the keys directly in a directory; the directories below
                          it have their own rows
    user:*                keys without directories that have the same first word
    *                     all keys, or all other keys without directories

How far a prefix is divided depends on the keys. For Kubernetes' keys, each row is a
resource. For other keys, a prefix with more than half of the bytes is divided as long
as a few of its sub-prefixes hold most of its bytes. A prefix with many small
sub-prefixes is not divided, because their names are IDs.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from miniet.common.terminal import escape
from miniet.memory.prefixes import PrefixCounts, PrefixNode, PrefixTally

ROWS_MAX = 1000
"""Maximum rows in a table. The remaining, smallest prefixes are summed in `other`."""
KUBERNETES = (b"/registry/", b"/kubernetes.io/", b"/openshift.io/")
"""Values of kube-apiserver's --etcd-prefix: the default, and those of OpenShift."""
_NESTED = b"services/"
"""The only built-in Kubernetes resource whose keys have an extra directory level, one
directory for each kind."""
_FEW = 10
_MOST = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class PrefixRow:
    """The counts of one prefix's keys."""

    prefix: str
    """The prefix in the notation of the module docstring. Unprintable bytes are
    escaped, as in `\\x00`."""
    counts: PrefixCounts
    main_part: str = ""
    """The directory directly below the prefix that holds more than half of its bytes;
    empty if there is none. In Kubernetes this is a namespace, such as
    `/registry/events/prod/`."""
    main_part_bytes: int = 0
    """Total bytes of keys, values, old revisions and raft log entries in the directory
    `main_part`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PrefixTable:
    """Counts by key prefix. The rows and `other` add up to `total`."""

    rows: tuple[PrefixRow, ...]
    """Largest first, by the bytes of keys, values, history and log."""
    total: PrefixCounts
    other: PrefixCounts = field(default_factory=PrefixCounts)
    """Sum of the smallest prefixes, if there are more than `ROWS_MAX`."""
    other_count: int = 0
    """Number of prefixes in `other`."""
    recreated_bytes_max: int = 0
    """The most that etcd's keyIndex can hold for the compacted generations of keys that
    were created again. No record shows which prefixes these keys have."""
    unseen: tuple[str, ...] = ()
    """Fields of `PrefixCounts` that are unavailable. They are 0, whatever the true
    value is."""
    estimated: Mapping[str, str] = field(default_factory=dict)
    """Fields that were estimated, each with the source of its estimate."""


def table_of(
    tally: PrefixTally,
    *,
    is_divided: bool = False,
    unseen: Sequence[str] = (),
    estimated: Mapping[str, str] | None = None,
) -> PrefixTable:
    """Return the counts of a `PrefixTally` as a table.

    Args:
        is_divided: if true, give every prefix its own row, down to the deepest level.
            Otherwise, choose the rows by the rules in the module docstring.
    """
    root = _Part(tally.root)
    parts = [*root.leaves()] if is_divided else _divided(root)
    parts = [part for part in parts if part.counts != PrefixCounts()]
    parts.sort(key=lambda part: (-part.weight, part.prefix))
    other = PrefixCounts()
    for part in parts[ROWS_MAX:]:
        other.add(part.counts)
    return PrefixTable(
        rows=tuple(part.row() for part in parts[:ROWS_MAX]),
        total=root.counts,
        other=other,
        other_count=len(parts[ROWS_MAX:]),
        recreated_bytes_max=tally.recreated_bytes_max,
        unseen=tuple(unseen),
        estimated=estimated or {},
    )


class _Part:
    """A candidate row: a node's whole subtree, or only the keys directly in it."""

    def __init__(self, node: PrefixNode, *, is_whole: bool = True) -> None:
        self.node = node
        self._is_whole = is_whole
        self.counts = node.total() if is_whole else node.counts
        # If no sizes are known, sort by the number of keys.
        self.weight = self.counts.payload_bytes or self.counts.key_count

    @property
    def prefix(self) -> str:
        node = self.node
        is_directory = len(node.prefix) > 1 and node.prefix.endswith(b"/")
        return _text(node.prefix) + ("" if is_directory and self._is_whole else "*")

    def parts(self) -> list[_Part]:
        """Return a candidate row per subdirectory, or [] if there is none.

        Keys directly in the directory get a candidate row of their own.
        """
        if not self._is_whole or not self.node.below:
            return []
        parts = [_Part(node) for node in self.node.below.values()]
        if self.node.counts != PrefixCounts():
            parts.append(_Part(self.node, is_whole=False))
        return parts

    def leaves(self) -> Iterator[_Part]:
        """Yield the candidate rows that result from splitting to the full depth."""
        parts = self.parts()
        if not parts:
            yield self
        for part in parts:
            yield from part.leaves()

    def row(self) -> PrefixRow:
        below = (part for part in self.parts() if part.prefix.endswith("/"))
        main = max(below, key=lambda part: part.weight, default=None)
        if main is None or main.weight <= _MOST * self.weight:
            return PrefixRow(prefix=self.prefix, counts=self.counts)
        return PrefixRow(
            prefix=self.prefix,
            counts=self.counts,
            main_part=main.prefix,
            main_part_bytes=main.counts.payload_bytes,
        )


def _divided(root: _Part) -> list[_Part]:
    """Split the tree into table rows, by the rules in the module docstring."""
    done: list[_Part] = []
    parts = [root]
    while parts:
        part = parts.pop()
        below = part.parts()
        is_large = part is root or part.weight > _MOST * root.weight
        if part.node.prefix in KUBERNETES:
            done += _resources(part)
        elif len(below) == 1 or (is_large and _is_telling(part, below)):
            parts += below
        else:
            done.append(part)
    return done


def _is_telling(part: _Part, below: Sequence[_Part]) -> bool:
    """Return whether dividing `part` into its sub-prefixes would be informative.

    It is if the 10 largest sub-prefixes hold at least half of its bytes.
    """
    weights = sorted((each.weight for each in below), reverse=True)
    return bool(below) and sum(weights[:_FEW]) >= _MOST * part.weight


def _resources(part: _Part) -> Iterator[_Part]:
    """Split Kubernetes keys into one row per resource.

    The resources of an API group are one directory level deeper than the others.
    """
    for resource in part.parts():
        name = resource.node.prefix.removeprefix(part.node.prefix)
        has_group = b"." in name or name == _NESTED
        yield from (resource.parts() if has_group else []) or [resource]


def _text(prefix: bytes) -> str:
    """Return bytes as one line of text, with escapes such as `\\x00` if unprintable."""
    return escape(prefix.decode("utf-8", "backslashreplace"))
