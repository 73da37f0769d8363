"""The table of keys, from the tracer's tallies and a keyIndex, without a server."""

import pickle
from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from miniet.common.keys import prefix_range
from miniet.mvcc import TreeIndex
from miniet.trace.data.key_table import key_table, labels
from miniet.trace.data.usage import Usage
from miniet.trace.keys.key_tally import range_name
from miniet.trace.output import layout
from miniet.trace.tracer.stored import StoredPuts
from tests.integration.memory.key_loads import IDS, LAYOUTS, KeyLoad, is_close


class Recorder:
    def __init__(self):
        self.index, self.current_revision = TreeIndex(), 1
        self.put_total = self.compact_revision = 0
        self.begin_trace()

    def begin_trace(self):
        self.usage = Usage({})
        engine = SimpleNamespace(store=self)
        self.stored = StoredPuts(SimpleNamespace(engine=engine, backend=None))
        self.stored._record_bytes = self.record_bytes

    def record_bytes(self, key, at):
        return 100 if self.index.get(key, at) else 0  # there is no backend

    def put_together(self, pairs):
        self.stored.confirm()
        self.current_revision += 1
        for sub, (key, value) in enumerate(pairs):
            self.usage.written.add(range_name(key), len(key) + len(value))
            self.stored.add(range_name(key), key, len(key) + len(value))
            if self.index.put(key, self.current_revision, sub).version == 1:
                size = len(key) + len(value)
                self.usage.new_keys.on_create(key, self.current_revision, size)
            self.put_total += 1

    def put_each(self, keys, size=100):
        for key in keys:
            self.put_together([(key, bytes(size))])
        return self

    def delete(self, key, prefix):
        self.stored.confirm()
        self.current_revision += 1
        interval = prefix_range(key) if prefix else (key, key + b"\0")
        self.usage.written.add(range_name(*interval), 2 * len(key))
        live = [e for e in self.index.walk(*interval) if e.revisions]
        self.usage.new_keys.on_delete(live)
        self.stored.on_delete(live)
        self.index.tombstone_all(live, self.current_revision, 0)

    def compact_all(self):
        self.compact_revision = self.current_revision
        self.index.compact(self.current_revision, set())

    def list_bytes(self, prefix):
        self.usage.sent.add(range_name(*prefix_range(prefix)), 5000)
        return 5000

    def rows(self, end_s=1):
        self.usage.stored = self.stored.split()
        self.usage.new_keys.finish()
        return key_table(self.usage, end_s)

    def table(self):
        return {row.label: row.figures for row in self.rows()}


def errors_of(seed):
    rng, recorder = Random(seed), Recorder()
    load = KeyLoad(rng, [*LAYOUTS][seed % 3], recorder)
    load.run(rng.choice([20, 100, 700]))
    return [*load.errors(table := recorder.table())], table


@pytest.mark.parametrize("seed", range(30))
def test_key_table_values_match_the_true_values_for_random_workloads(seed):
    errors, table = errors_of(seed)
    assert errors == [], table


def series(pattern, count=300):
    return [pattern % n for n in range(count)]


def random_keys(prefix, count=300):
    rng = Random(prefix)
    return [prefix + rng.randbytes(12) for _ in range(count)]


@pytest.mark.parametrize(
    ("keys", "names"),
    [
        ([], []),
        (series(b"k%d"), ["k*"]),
        (series(b"/a/node-%d/status", 7) * 9, ["/a/node-*"]),
        (series(b"/hosts/10.0.0.%d", 200), ["/hosts/10.0.0.*"]),
        (series(b"/t/%d/x") + series(b"/t/7/%d"), ["/t/* (rest)", "/t/7/*"]),
        (series(b"/jobs/%d") + [b"/jobs/1"] * 300, ["/jobs/* (rest)", "/jobs/1"]),
        (series(b"/app/%d") + [b"/app/"] * 300, ["/app/* (rest)", "/app/"]),
        (
            series(b"/app/job-%d", 20) + series(b"/app/rules/%d"),
            ["/app/job-*", "/app/rules/*"],
        ),
        (random_keys(b"\1") + random_keys(b"\2"), [r"\x01*", r"\x02*"]),
        (random_keys(b"", 2000) + series(b"job%d"), ["job*", "other"]),
        (random_keys(b""), ["various keys"]),
        (
            [k for tag in b"AAAAABCDEFGHIJ" for k in random_keys(bytes([tag]))],
            ["A*", "other"],
        ),
        (series("/用户/名%d".encode()), ["/用户/名*"]),
        ([f"/用户{chr(0x4E00 + n)}".encode() for n in range(60)], ["/用户*"]),
        (
            series(b"/a/%d") + [b"/a/*", b"other"] * 200,
            ["/a/* (rest)", r"/a/\x2a", '"other"'],
        ),
    ],
)
def test_rows_are_named_after_their_keys_or_prefixes(keys, names):
    assert sorted(Recorder().put_each(keys).table()) == sorted(names)


def test_prefix_that_is_read_and_written_has_one_row():
    recorder = Recorder().put_each(series(b"/pods/pod-%d"))
    recorder.list_bytes(b"/pods/")
    recorder.list_bytes(b"")
    table = recorder.table()
    assert [*table] == ["/pods/*", "all keys"]
    assert (table["/pods/*"]["Writes"], table["/pods/*"]["Sent"]) == ("300", "4.9 KiB")


@pytest.mark.parametrize("new_id", IDS)
def test_key_that_becomes_hot_late_gets_its_own_row_among_thousands_of_keys(new_id):
    rng = Random(0)
    hot, *keys = (b"/jobs/" + new_id(rng, n) for n in range(6001))
    recorder = Recorder().put_each(keys[:4000])
    recorder.put_each(each for key in keys[4000:] for each in (key, hot))
    table = recorder.table()
    assert is_close(table.pop("/jobs/* (rest)")["Writes"], 6000)
    assert is_close(table.pop(labels([name := range_name(hot)])[name])["Writes"], 2000)
    assert table == {}


def test_small_leak_is_listed_after_a_much_larger_prefix_is_deleted():
    recorder = Recorder()
    for n in range(10):
        recorder.put_each(random_keys(b"/queue/%d" % n, 500))
        recorder.put_each([b"/done/%d" % n], size=3)
    recorder.delete(b"/queue/", prefix=True)
    assert recorder.table()["/done/*"]["Live"] == "~ 100 B"


def test_leaking_prefix_of_one_tenant_is_listed_among_many_busy_tenants():
    recorder = Recorder()
    for n in range(3000):
        recorder.put_each([b"/t/%d/job/%d" % (n % 300, n)])
        recorder.delete(b"/t/%d/job/" % (n % 300), prefix=True)
        if n % 100 == 0:
            recorder.put_each([b"/t/7/log/%04d" % n])
    row = recorder.table()["/t/7/log/*"]
    assert is_close(row["Live"], 30 * 113)
    assert row["Writes"] == "?" or is_close(row["Writes"], 30)


def test_sampled_size_of_a_prefix_never_exceeds_its_true_size():
    keys = random_keys(b"/a/", 2000)
    live = Recorder().put_each(keys, size=85).stored.split().live
    assert sum(weight for _, weight in live) == 100 * len(keys)
    for (prefix, _), weight in live:
        assert weight <= 100 * sum(key.startswith(prefix) for key in keys)


def test_large_live_key_is_listed_separately_from_its_siblings():
    recorder = Recorder().put_each(series(b"/nodes/%d", 30) * 20)
    assert "/nodes/7" in recorder.put_each([b"/nodes/7"], size=6000).table()


@pytest.mark.extended
@pytest.mark.parametrize("alphabet", [b"01", b"abc/", range(256)])
def test_memory_is_bounded_for_100_000_random_keys(alphabet):
    rng, recorder = Random(0), Recorder()
    for _ in range(100):
        recorder.put_each(bytes(rng.choices(alphabet, k=32)) for _ in range(1000))
        kept = recorder.usage.written, recorder.stored._puts, recorder.stored._replaced
        assert len(pickle.dumps(kept)) < 120_000
        assert len(pickle.dumps(recorder.usage.new_keys)) < 160_000
    assert recorder.usage.written.total == 100_000 * 132
    assert len(recorder.table()) <= 6


@pytest.mark.parametrize("place", [0, 25, 31, 100, 165, 200])
def test_shortened_key_names_keep_the_part_that_differs(place):
    words = b"orders", b"users"
    keys = [b"/" * place + word + b"/" * (200 - place) for word in words]
    text = "\n".join(layout.key_lines(Recorder().put_each(keys).rows()))
    assert text.count("/") < 2 * 64
    assert all(word.decode() in text for word in words)
    assert max(map(len, text.splitlines())) <= 80


def test_live_key_count_stays_accurate_after_large_keys_in_the_prefix_are_deleted():
    recorder, jobs = Recorder(), random_keys(b"/jobs/", 1000)
    for job in jobs:
        recorder.put_together([(job + b"/input", bytes(9000)), (job + b"/done", b"")])
    for job in jobs:
        recorder.delete(job + b"/input", prefix=True)
    assert is_close(recorder.table()["/jobs/*"]["Live keys"], 1000)


def test_prefix_with_few_bytes_is_listed_if_it_has_enough_keys():
    recorder = Recorder().put_each([b"/hot"] * 700, size=50_000)
    recorder.put_each([*series(b"/marks/%d", 12), b"/owner", b"/version"], size=0)
    assert [*recorder.table()] == ["/hot", "/marks/*", "other"]


def test_combining_and_wide_characters_keep_the_columns_aligned():
    names = "/cafe", "/cafe\u0301", "/用户"  # five cells each
    (row,) = Recorder().put_each([b"key"]).rows()
    lines = layout.key_lines([replace(row, label=name) for name in names])[1:4]
    assert len({*map(str.removeprefix, lines, names)}) == 1


@pytest.mark.parametrize("digit_count", [0, 2, 4])
def test_tracer_keeps_a_bounded_sample_when_preexisting_keys_are_deleted(digit_count):
    keys = series(b"/old/%04d", 10_000)
    recorder = Recorder().put_each(keys)
    recorder.begin_trace()
    for prefix in sorted({key[: len(b"/old/") + digit_count] for key in keys}):
        recorder.delete(prefix, prefix=True)
        assert len(recorder.stored._older_deleted) < 800
    assert is_close(recorder.table()["/old/*"]["History"], 100 * len(keys))
