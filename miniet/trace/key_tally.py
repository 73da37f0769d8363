"""`KeyTally`: find the keys or prefixes behind an amount, in bounded memory."""

from dataclasses import dataclass

from miniet.memory.prefixes import PREFIX_BYTES_MAX, PrefixNode, PrefixTally

_KEYS_MAX, _PREFIXES_MAX = 512, 1000
_NAMES_MAX = 3
_NAMED_SHARE = 0.15
"""A key or prefix with less of the total is not named."""


@dataclass(frozen=True, slots=True)
class Source:
    """A key, or all keys with a prefix, and what was added for it."""

    name: bytes
    is_prefix: bool
    count: int
    amount: int
    is_complete: bool = True
    """False if earlier additions may have been dropped."""


class KeyTally:
    """Counts every prefix, and the keys that have had the largest amounts.

    It keeps only its own copies of keys, so it is in no row of a trace.
    """

    def __init__(self, *, counts_keys: bool = True) -> None:
        self._prefixes = PrefixTally(prefixes_max=_PREFIXES_MAX)
        self._counts_keys, self._is_complete = counts_keys, True
        self._keys: dict[bytes, tuple[int, int, bool]] = {}

    def add(self, key: bytes, amount: int = 1) -> None:
        """Count one use of a key."""
        row = self._prefixes.row(key)
        row.log_entry_count += 1
        row.log_bytes += amount
        if self._counts_keys:
            key = key[:PREFIX_BYTES_MAX] + b"."  # a copy
            total, count, is_complete = self._keys.get(key, (0, 0, self._is_complete))
            self._keys[key] = total + amount, count + 1, is_complete
            if len(self._keys) > _KEYS_MAX:
                self._drop_smaller_half()

    @property
    def total(self) -> int:
        """The sum of all amounts."""
        return self._prefixes.root.total().log_bytes

    def sources(self) -> list[Source]:
        """Return the few longest names that have most of the total, largest first."""
        least = max(_NAMED_SHARE * self.total, 1)
        keys = [
            # Longer keys with the same start were counted together.
            Source(key[:-1], len(key) > PREFIX_BYTES_MAX, count, amount, is_complete)
            for key, (amount, count, is_complete) in self._keys.items()
            if amount >= least
        ]
        return self._narrow(self._prefixes.root, keys, least)

    def _narrow(
        self, node: PrefixNode, keys: list[Source], least: float
    ) -> list[Source]:
        """Return a prefix, or the parts of it that stand out."""
        total = node.total()
        if total.log_bytes < least:
            return []
        parts = [key for key in keys if self._prefixes.row(key.name) is node.counts]
        for below in [*(node.below or {}).values()]:
            parts += self._narrow(below, keys, least)
        parts.sort(key=lambda part: -part.amount)
        if node.prefix in (b"", b"/"):
            is_even = len(parts) > _NAMES_MAX and parts[0].amount < 2 * parts[-1].amount
            return [] if is_even else parts[:_NAMES_MAX]
        if (
            len(parts) <= _NAMES_MAX
            and sum(p.amount for p in parts) > total.log_bytes / 2
        ):
            return parts
        return [Source(node.prefix, True, total.log_entry_count, total.log_bytes)]

    def _drop_smaller_half(self) -> None:
        for key in sorted(self._keys, key=self._keys.__getitem__)[: _KEYS_MAX // 2]:
            del self._keys[key]
        self._is_complete = False
