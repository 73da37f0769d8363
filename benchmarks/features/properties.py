"""Property tests: Hypothesis on a member, `histories`, and the two checks."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import Any

from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

from features.interfaces import Start, client_of, node, process, thread
from features.row import PREFIX, Row, Run
from miniet import Server
from miniet.client import ClientError, CompactedError
from miniet.testing import check_cache, check_history, histories
from miniet.testing.api import Compact, DeleteRange, Put, Range, Watch

PLAYED = 3
_WRITES = st.lists(
    st.tuples(st.sampled_from("abcd"), st.none() | st.binary(max_size=8)), min_size=1
)


def for_examples(
    strategy: st.SearchStrategy[Any], count: int, run: Run, test: Callable[[Any], None]
) -> None:
    """Call `test` with `count` examples."""
    tested = []

    @seed(run.seed)
    @settings(
        deadline=None,
        database=None,
        max_examples=count,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(strategy)
    def check(example: Any) -> None:
        test(example)
        tested.append(None)

    check()
    assert len(tested) == count


def own_property(start: Start, run: Run) -> None:
    """Check, on a new member each time, that a compaction changes no later read."""

    def holds(writes: list[tuple[str, bytes | None]]) -> None:
        with start() as member:
            etcd = client_of(member)
            for key, value in writes:
                etcd.delete(key) if value is None else etcd.put(key, value)
            last = etcd.put("last")
            revisions = range(1 + last // 2, last + 1)
            before = [etcd.range("", prefix=True, revision=n) for n in revisions]
            etcd.compact(revisions[0])
            assert [
                etcd.range("", prefix=True, revision=n) for n in revisions
            ] == before

    for_examples(_WRITES, 5, run, holds)  # Hypothesis scans new modules once
    with run.timed():
        for_examples(_WRITES, run.size, run, holds)


def draw_many(run: Run) -> None:
    for_examples(histories(), 5, run, len)
    with run.timed():
        for_examples(histories(), run.size, run, len)


def draw_long(run: Run) -> None:
    drawn: list[Any] = []
    for_examples(histories(), 5, run, len)
    strategy = histories(min_steps=run.size, max_steps=run.size)
    with run.timed():
        for_examples(strategy, 10, run, drawn.append)
    assert max(map(len, drawn)) >= run.size


def play_many(start: Start, run: Run) -> None:
    """Play the same histories in each pass, because their lengths vary widely."""
    drawn: list[Any] = []
    for_examples(histories(), 1 + PLAYED, run, drawn.append)

    def play(history: Any) -> int:
        with start() as member:
            check_history(history, member)
            return client_of(member).revision()

    play(drawn.pop(0))  # imports the modules
    with run.timed():
        revisions = [play(history) for history in drawn * run.size]
    assert max(revisions) > 1


def written_history(run: Run) -> list[Any]:
    """Return puts, deletes and reads of a tenth as many keys, and two compactions."""
    draw, keys = Random(run.seed), list(run.pairs(1 + run.size // 10))
    history: list[Any] = []
    put_count = 0
    for number in range(run.size):
        key = draw.choice(keys)
        other = draw.choice([DeleteRange(key), Range(key)])
        is_put = draw.random() < 0.7
        history.append(Put(key, f"v{number}") if is_put else other)
        put_count += is_put
        if number in (run.size // 2, run.size - 1) and put_count:
            history.append(Compact(put_count))
    return history


def watched_history(run: Run) -> list[Any]:
    """Return puts of new keys, each with a watch that replays it, and a compaction."""
    history: list[Any] = []
    for revision, (key, value) in enumerate(run.pairs().items(), 2):
        history += Put(key, value), Watch(key, start_revision=revision)
    return [*history, Compact(run.size)]


def play_long(start: Start, write: Callable[[Run], list[Any]], run: Run) -> None:
    history = write(run)
    with start() as member:
        check_history([Put("warm-up")], member)
    with start() as member:
        with run.timed():
            check_history(history, member)
        assert client_of(member).revision() > history[-1].revision


@contextmanager
def cache_of(client: Any) -> Iterator[dict[bytes, bytes]]:
    """Keep a dict equal to the keys under `PREFIX`, by a list and a watch."""
    data: dict[bytes, bytes] = {}
    is_done = threading.Event()

    def follow() -> None:
        revision = 0
        while not is_done.is_set():
            try:
                if not revision:
                    found = client.range(PREFIX, prefix=True)
                    data.clear()
                    data.update((kv.key, kv.value) for kv in found.kvs)
                    revision = found.header.revision
                for event in client.watch(
                    PREFIX, prefix=True, start_revision=revision + 1
                ):
                    data[event.key], revision = event.value, event.revision
                    if event.type == "DELETE":
                        del data[event.key]
            except CompactedError:
                revision = 0
            except ClientError:
                is_done.wait(0.01)

    threading.Thread(target=follow, daemon=True).start()
    try:
        yield data
    finally:
        is_done.set()


def cache(run: Run) -> None:
    history = written_history(run)
    with (
        Server() as etcd,
        etcd.second_endpoint() as second,
        cache_of(second.client()) as data,
    ):
        with run.timed():
            check_cache(history, etcd, second, data.copy)
        assert data == etcd.dump(PREFIX.encode())
        assert etcd.client().revision() > run.size // 2


_MEMBERS = {"ToyNode": node, "Server": thread}

ROWS = [
    *(
        Row(
            f"Hypothesis property: {kind}", partial(own_property, start), 10, "examples"
        )
        for kind, start in _MEMBERS.items()
    ),
    Row("`histories`: draw", draw_many, 10, "histories"),
    Row("`histories`: draw 10 long ones", draw_long, 20, "steps"),
    *(
        Row(
            f"`check_history`: {PLAYED} drawn histories, {kind}",
            partial(play_many, start),
            1,
            "passes",
        )
        for kind, start in _MEMBERS.items()
    ),
    *(
        Row(
            f"`check_history`: a long history, {kind}",
            partial(play_long, start, written_history),
            100,
            "requests",
        )
        for kind, start in {**_MEMBERS, "Server process": process}.items()
    ),
    Row(
        "`check_history`: a watch for each key, ToyNode",
        partial(play_long, node, watched_history),
        200,
        "keys",
    ),
    Row(
        "`check_cache`",
        cache,
        20,
        "requests",
        note="Waits for the cache to reconnect after about every fifth request",
    ),
]
