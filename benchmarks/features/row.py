"""A row of the table, and what its work receives: a size, inputs and a timer."""

from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from itertools import batched
from pathlib import Path
from random import Random
from typing import Any

PREFIX = "/app/"
KEYS_PER_TXN = 100

type Work = Callable[[Run], None]
"""Sets up, runs one block under `Run.timed()`, and asserts that the block worked.

It is pickled, so it must be a module's function or a `partial` of one.
"""


@dataclass(frozen=True, slots=True)
class Run:
    """One measurement of a row.

    directory: empty, and removed after this measurement.
    shared: a directory that lasts for the whole table, for inputs that take long.
    """

    size: int
    seed: int
    directory: Path
    shared: Path
    timed: Callable[[], AbstractContextManager[None]]

    def pairs(self, count: int | None = None) -> dict[str, bytes]:
        """Draw `count` or `size` keys in random order, under 100 prefixes.

        The values' sizes are log-normal, with a median of 150 bytes.
        """
        draw = Random(self.seed)
        return {
            f"{PREFIX}{draw.randrange(100):02}/{number:x}": draw.randbytes(
                1 + int(draw.lognormvariate(5, 1))
            )
            for number in draw.sample(range(2**32), count or self.size)
        }


@dataclass(frozen=True, slots=True)
class Alternative:
    """The same job without miniet's feature.

    size: the row's size at which the two are compared; by default, the tenfold one.
    is_sampled: estimate the time from a line through a tenth and a hundredth of that
        size, because the whole job would take minutes.
    """

    name: str
    work: Work
    size: int | None = None
    is_sampled: bool = False


@dataclass(frozen=True, slots=True)
class Row:
    """A job that is measured at `size` and at ten times that.

    unit: what `size` counts.
    note: why the row is slow, or grows faster than its size.
    """

    name: str
    work: Work
    size: int
    unit: str
    alternative: Alternative | None = None
    note: str = ""

    def at_size(self, size: int) -> Row:
        """Return this row with another usual size."""
        other = self.alternative and replace(self.alternative, size=None)
        return replace(self, size=size, alternative=other)


def put_in_txns(client: Any, pairs: Iterable[tuple[str, bytes]]) -> None:
    """Write key-value pairs through a client or a toy node."""
    for batch in batched(pairs, KEYS_PER_TXN, strict=False):
        client.txn(success=dict(batch))


def key_count(client: Any) -> int:
    """Return the number of live keys under `PREFIX`."""
    return client.range(PREFIX, prefix=True, count_only=True).count
