"""`histories`: the generator as a Hypothesis strategy."""

from functools import partial
from typing import Any

from hypothesis import strategies as st
from hypothesis.errors import InvalidArgument

from miniet.common.keys import to_bytes
from miniet.testing.api import History
from miniet.testing.generator import Generator

_KEYS_MAX = 4
_COMPACTIONS_MAX = 4


@st.composite
def histories(
    draw: st.DrawFn,
    *,
    min_steps: int = 1,
    max_steps: int = 40,
    restarts: bool = True,
    watchers: bool = False,
    prefix: str | bytes = b"",
    double_writes: bool = True,
    all_fields: bool = False,
    keys: st.SearchStrategy[str | bytes] | None = None,
    values: st.SearchStrategy[str | bytes] | None = None,
) -> History:
    """Draw a list of requests for an empty server.

    Most histories have a compaction that discards a revision. If `max_steps` allows
    it, the random steps are usually followed by txns that create and delete the keys
    several times, and by compactions among those generations. The last revision is
    never compacted, so your test can compact it.

    Args:
        min_steps, max_steps: bounds on the number of steps. A step is one request plus
            the reads that check its effect.
        restarts: include restarts and kills.
        watchers: include watchers that stay open, and values that fill their stream.
        prefix: the prefix of every key that is written.
        double_writes: include txns that write one key twice. Both events have the same
            revision. Turn this off if the bugs that such txns trigger hide other bugs.
        all_fields: also use the other fields of the requests, such as sorting, filters,
            `ignore_value`, every kind of comparison, and nested txns.
        keys: a strategy for keys, to which `prefix` is prepended. A history uses two to
            four keys. With `keys` or `values`, it begins with three puts.
        values: a strategy for the values. By default, they are `v1`, `v2` and so on.
    """
    for name, given in (("keys", keys), ("values", values)):
        if not isinstance(given, st.SearchStrategy | None):
            raise TypeError(
                f"{name} must be a Hypothesis strategy of str or bytes, such as "
                f"st.sampled_from([...]), not {given!r:.80}"
            )
    if min_steps > max_steps:
        raise ValueError(f"min_steps is above max_steps={max_steps}; raise that too")
    own: dict[str, Any] = {}
    if keys is not None:
        own["keys"] = _distinct(draw, keys, _KEYS_MAX)
        if not (prefix or all(own["keys"])):
            raise ValueError(
                "keys drew an empty key, which etcd rejects; set min_size=1"
            )
    if values is not None:
        first = _distinct(draw, values, 2)
        own["new_value"] = lambda: first.pop(0) if first else to_bytes(draw(values))
    generator = Generator(
        restarts=restarts,
        watchers=watchers,
        prefix=to_bytes(prefix),
        double_writes=double_writes,
        all_fields=all_fields,
        **own,
    )
    if own:
        # `check_cache` needs two values and two keys, and a cache may reject others.
        for key_index in 0, 0, -1:
            generator.put(key_index)
    # Usually end with compactions. Hypothesis shrinks this choice to fewer, or none.
    ending = _choose(draw, 16)
    # Usually the ending writes all keys, not just one. Decide that before the steps:
    # when Hypothesis mutates them, it often resets the later draws to zero.
    all_keys = draw(st.sampled_from(range(16))) > 0
    # Draw the steps as a list, so that Hypothesis can shrink by deleting whole steps.
    steps = draw(st.lists(_step(generator), min_size=min_steps, max_size=max_steps))
    if ending:
        choose, left = partial(_choose, draw), max_steps - len(steps)
        count = min(ending - 1, _COMPACTIONS_MAX)
        left -= generator.cycle_keys(choose, all_keys, count, left)
        generator.discard_a_revision(choose, left)
    generator.finish()
    if generator.is_compacted:
        generator.put()
    return generator.history


def _distinct(
    draw: st.DrawFn, strategy: st.SearchStrategy[str | bytes], count_max: int
) -> list[bytes]:
    """Draw at least two different items, or the only one of `st.just`."""
    items = strategy.map(to_bytes)
    try:
        return draw(st.lists(items, min_size=2, max_size=count_max, unique=True))
    except InvalidArgument:
        return [draw(items)]


@st.composite
def _step(draw: st.DrawFn, generator: Generator) -> None:
    """Draw one step, and append it to the generator's history.

    This avoids `st.builds`, whose target Hypothesis may call again while shrinking.
    """
    generator.step(partial(_choose, draw))


def _choose(draw: st.DrawFn, count: int) -> int:
    return draw(st.integers(0, count - 1))
