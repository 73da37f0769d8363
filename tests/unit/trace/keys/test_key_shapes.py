"""Each point of a row's shape is the true number of its new keys at that time."""

import pickle
from collections import Counter, defaultdict
from itertools import count, pairwise
from random import Random

import pytest
from rich.cells import cell_len

from miniet.mvcc.key_index import KeyIndex
from miniet.trace.keys.key_count import KeyCount
from miniet.trace.keys.new_keys import NewKeys
from miniet.trace.output import layout
from tests.integration.memory.key_loads import IDS, LAYOUTS, WORDS
from tests.unit.trace.data.test_key_table import Recorder, series

ROUNDS = 200


def shapes_of(recorder, end_s=1):
    return [row for row in recorder.rows(end_s) if row.points]


def run_load(seed, key_count, has_older):
    """Return the recorder, each time's changes by key, and the leak's prefix.

    The load mixes a bulk load, a leak, sessions, a queue, rewrites and rare prefixes.
    """
    rng, recorder, numbers = Random(seed), Recorder(), count()
    pattern, new_id = rng.choice(LAYOUTS["paths"]), rng.choice(IDS[:-2])
    prefixes = [pattern % word for word in rng.sample(WORDS, 5)]
    bulk, leak, sessions, queue, nodes = prefixes
    rare = [pattern % (b"%crare" % c) for c in b"bcdefghijklmno"[: rng.choice([0, 14])]]
    sizes = {prefix: rng.choice([1, 200, 9000]) for prefix in prefixes}
    live, older, changes = defaultdict(list), [], Counter()

    def create(prefix, count):
        keys = [prefix + new_id(rng, next(numbers)) + b";" for _ in range(count)]
        recorder.put_each(keys, rng.randrange(sizes.get(prefix, 50)))
        live[prefix] += keys
        changes.update(keys)

    def delete(keys, count):
        for _ in range(count):
            recorder.delete(key := keys.pop(rng.randrange(len(keys))), prefix=True)
            changes[key] -= keys is not older

    if has_older:
        for prefix in (leak, sessions, nodes):
            create(prefix, 300)
            older += live.pop(prefix)
        recorder.begin_trace()
    rate = max(key_count // ROUNDS // 3, 1)
    leak_rate, leak_start = rng.choice([1, rate]), rng.choice([0, ROUNDS // 2])
    session_count, period = rng.choice([20, 20 * rate]), rng.randint(7, 60)
    truth, time_s, step_s = {0.0: Counter()}, 0.0, rng.choice([0.001, 0.3, 500])
    for n in range(ROUNDS):
        time_s += step_s * rng.choice([1] * 30 + [25])
        recorder.usage.new_keys.advance(time_s)
        changes = truth[time_s] = Counter()
        create(bulk, key_count // 10 * (n < 10))
        create(leak, leak_rate * (n >= leak_start))
        create(sessions, session_count // 20)
        delete(live[sessions], max(len(live[sessions]) - session_count, 0))
        create(queue, rate)
        delete(live[queue], len(live[queue]) * (n % period == 0))
        create(nodes, 12 * (n == 0))
        for prefix in rare * (n == 3):
            create(prefix, 1)
        for keys in filter(None, (live[nodes], live[bulk], older)):
            recorder.put_each(rng.choices(keys, k=3))
        delete(older, has_older)
        if n % 70 == 0:
            recorder.compact_all()
    return recorder, truth, leak


def errors_of(seed, key_count, has_older):
    """Yield what is wrong; a shape with `~` may be off by less than one of its bars."""
    recorder, truth, leak = run_load(seed, key_count, has_older)
    end_s = max(truth)
    rows = {
        None if row.label == "other" else row.label.partition("*")[0].encode(): row
        for row in recorder.rows(end_s)
    }
    names = {name: row for name, row in rows.items() if row.points}
    prefixes = sorted(filter(None, rows), key=len, reverse=True)
    totals, counts = Counter(), {}
    for time_s, changes in truth.items():
        for key, change in changes.items():
            totals[next(filter(key.startswith, prefixes), None)] += change
        counts[time_s] = totals.copy()
    for name in {leak, *(row for row in rows if totals[row] >= 5)} - {*names}:
        yield f"{name} has no shape among {[*names]}"
    for name, shape in names.items():
        expected = [counts[t][name] for t, _ in shape.points]
        found = [number for _, number in shape.points]
        error = max(expected) / 8 * shape.figures["New keys"].startswith("~")
        if found != pytest.approx(expected, abs=error):
            yield f"{shape.label}: {found} instead of {expected}"
        for time_s in truth:
            if min(t for t, _ in shape.points if t >= time_s) - time_s > end_s / 20:
                yield f"{shape.label} has no point soon after {time_s} s"


@pytest.mark.parametrize("has_older", [False, True])
@pytest.mark.parametrize(
    ("seed", "key_count"),
    [
        *enumerate([50, 50, 400, 400, 3000, 3000]),
        *(pytest.param(n, 30_000, marks=pytest.mark.extended) for n in (6, 7)),
    ],
)
def test_sparkline_points_match_the_true_counts_of_new_keys(seed, key_count, has_older):
    assert [*errors_of(seed, key_count, has_older)] == []


@pytest.mark.parametrize(("gained", "labels"), [(4, []), (5, ["/new/*"])])
def test_prefix_needs_five_new_keys_to_get_a_sparkline(gained, labels):
    recorder = Recorder().put_each(series(b"/old/%d"))
    recorder.begin_trace()
    recorder.put_each(series(b"/old/%d") + series(b"/new/%d", gained), size=1)
    assert [shape.label for shape in shapes_of(recorder)] == labels


@pytest.mark.parametrize("older_count", [30, 3000])
def test_new_keys_column_also_shows_the_net_change_if_older_keys_were_deleted(
    older_count,
):
    pods = series(b"/pods/a%d;", older_count)
    recorder = Recorder().put_each(pods + series(b"/jobs/a%d", older_count))
    recorder.begin_trace()
    for n, pod in enumerate(pods):
        recorder.delete(pod, prefix=True)
        recorder.put_each([pod, b"/logs/%d" % n])
    recorder.delete(b"/jobs/", prefix=True)
    recorder.put_each(series(b"/jobs/a%d", 2 * older_count - 7)[older_count:])
    assert {row.label[:5]: row.figures["New keys"] for row in recorder.rows()} == {
        "/pods": f"+{older_count:,} (net 0)",
        "/jobs": f"+{older_count - 7:,} (net -7)",
        "/logs": f"+{older_count:,}",
    }


def test_new_key_count_equals_the_live_key_count_after_most_keys_are_deleted():
    recorder = Recorder().put_each(keys := series(b"/jobs/%d;", 3000))
    for key in Random(0).sample(keys, 2983):
        recorder.delete(key, prefix=True)
    assert [shape.figures["New keys"] for shape in shapes_of(recorder)] == ["+17"]
    assert recorder.table()["/jobs/*"]["Live keys"] == "17"


@pytest.mark.parametrize("period_s", [1, 1.01, 1.02, 0.51])
def test_sparkline_of_a_periodic_load_shows_its_drops(period_s):
    keys, queue = NewKeys(), series(b"/queue/%d", 50)
    for period in range(int(60 / period_s)):
        for n, key in enumerate(queue):
            keys.advance((period + n / 50) * period_s)
            keys.on_create(key, 2, 10)
        keys.on_delete([KeyIndex(key, 2, 0, 2, 1) for key in queue])
    keys.finish()
    counts = [n for _, n in keys.points((name for name, _ in keys.counts()), 60)]
    assert sum(a - b > 10 for a, b in pairwise(counts)) >= 8


@pytest.mark.parametrize("size_bytes", [10, 10_000])
def test_key_count_tracking_uses_bounded_memory(size_bytes):
    rng, new, total = Random(0), NewKeys(), KeyCount()
    for n in range(30_000):
        new.advance(n * 100)
        new.on_create(bytes(rng.choices(b"abc/", k=32)), 2, size_bytes)
        total.add(n, n)
    assert len(pickle.dumps(new)) < 100_000
    assert len(pickle.dumps(total)) < 10_000


@pytest.mark.parametrize("filler", ["x", "用", "\x1b"])
@pytest.mark.parametrize("length", [5, 17, 100])
def test_long_key_names_stay_distinct_and_sparklines_stay_aligned(filler, length):
    recorder, part = Recorder(), (filler * length).encode()[:99]
    for word in (b"orders", b"users"):
        recorder.put_each(series(b"/%b/%b/%b/%%d" % (part, word, part), 20))
    lines = layout.key_lines(recorder.rows())
    text = "".join(lines)
    assert all(word in "".join(text.split()) for word in ("orders", "users"))
    assert all(cell_len(line) <= 80 and line.isprintable() for line in lines)
    first, second = (cell_len(line) for line in lines if line.endswith("█" * 10))
    assert first == second


def test_sparkline_is_shortened_so_that_wide_values_fit_80_columns():
    (row,) = Recorder().put_each(series(b"/jobs/%d")).rows()
    row.figures.update(dict.fromkeys(row.figures, "~ 160 KiB"))
    row.figures["New keys"] = "~ +100,000 (net ~ -100,000)"
    assert max(map(len, layout.key_lines([row]))) == 80
