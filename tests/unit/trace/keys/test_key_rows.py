"""Similar siblings share one row, and a sibling that differs gets its own."""

from random import Random

import pytest

from miniet.common.units import KIB, MIB
from miniet.trace.keys.key_rows import choose_names, table_names
from miniet.trace.keys.key_tally import Kind
from tests.unit.trace.data.test_key_table import Recorder, series

TEAMS = b"auth batch ci docs etl mail ops pay render search video web".split()


def tenants_load(seed, difference):
    """Tenants create and delete jobs; return the rows and the one that may differ."""
    rng, recorder = Random(seed), Recorder()
    pool = rng.choice([TEAMS, series(b"%d", 40)])
    tenants = [b"/t/%b/" % n for n in rng.sample(pool, rng.randint(7, len(pool)))]
    all_leak, interval = rng.random() < 0.5, rng.choice([70, 190, 1000])
    for n in range(400):
        recorder.usage.new_keys.advance(n)
        tenant = rng.choice(tenants)
        recorder.put_each([tenant + b"jobs/%d" % n], rng.randrange(8000))
        recorder.delete(tenant + b"jobs/%d" % n, prefix=False)
        recorder.put_each([tenant + b"secrets/%d" % n] * all_leak, rng.randrange(2000))
        if difference == "hot key":
            recorder.put_each([tenants[0] + b"state"], 6000)
        elif difference == "leak" and (all_leak or n % 10 == 0):
            recorder.put_each([tenants[0] + b"marks/%d" % n], 0)
        if n % interval == 0:
            recorder.compact_all()
    return [*recorder.table()], tenants[0].decode()


@pytest.mark.parametrize("seed", range(4))
def test_many_similar_tenants_are_listed_under_one_prefix(seed):
    assert tenants_load(seed, None)[0] == ["/t/*"]


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize(("kind", "name"), [("hot key", "state"), ("leak", "marks/*")])
def test_prefix_with_a_different_load_than_its_siblings_gets_its_own_row(
    seed, kind, name
):
    rows, tenant = tenants_load(seed, kind)
    assert sorted(rows) == ["/t/* (rest)", tenant + name]


@pytest.mark.parametrize("seed", range(4))
def test_table_lists_a_queue_under_one_prefix_without_rows_for_its_newest_items(seed):
    rng, recorder = Random(seed), Recorder()
    length, waiting = rng.choice([1, 8, 30]), rng.randint(1, 4)
    for n in range(rng.randint(12, 60)):
        recorder.usage.new_keys.advance(n)
        recorder.put_each(series(b"/queue/%d/%%d" % (n + waiting), length))
        recorder.delete(b"/queue/%d/" % n, prefix=True)
    assert [*recorder.table()] == ["/queue/*"]


def test_late_starting_leak_is_listed_separately_from_older_siblings():
    recorder = Recorder()
    for team in TEAMS[:7]:
        recorder.put_each(series(b"/app/%b/%%d" % team, 20))
    for n in range(100):
        recorder.usage.new_keys.advance(n)
        recorder.put_each([b"/app/leak/%d" % n] * (n >= 30), 0)
    assert [*recorder.table()] == ["/app/* (rest)", "/app/leak/*"]


def test_table_has_six_rows_at_most_and_orders_them_by_bytes():
    recorder = Recorder()
    for n, team in enumerate(TEAMS[:6]):
        recorder.put_each(series(b"/%b/%%d" % team, 30 - n), 100 + 20 * n)
    names = [f"/{team.decode()}/*" for team in reversed(TEAMS[:6])]
    assert [*recorder.table()] == names
    table = recorder.put_each([b"/hot"] * 35, 500).table()
    assert (len(table), [*table][::5]) == (6, ["/hot", "other"])
    assert sum(int(row["Writes"]) for row in table.values()) == 200


@pytest.mark.parametrize(
    ("large", "small", "count"),
    [(MIB, KIB, 1), (MIB, 20 * KIB, 2), (999 * MIB, 3 * MIB, 2)],
)
def test_only_written_key_is_not_listed_if_writes_are_tiny_compared_with_reads(
    large, small, count
):
    columns = [((b"/read", Kind.KEY), large)], [((b"/written", Kind.KEY), small)]
    assert len(choose_names(columns)) == count


def application_load(seed):
    """One of four to six kinds of keys leaks; return the rows and that kind's name."""
    rng, recorder = Random(seed), Recorder()
    layout = rng.choice([b"/app/%b/", b"/com/shop/prod/%b/", b"app:%b:", b"app.%b."])
    leak, *steady = (layout % kind for kind in rng.sample(TEAMS, rng.randint(4, 6)))
    for prefix in steady:
        keys = series(prefix + b"%d", rng.randint(40, 100))
        recorder.put_each(keys * 2, rng.randint(300, 900))
    recorder.put_each([b"health"] * rng.randint(0, 1), 1)
    for n in range(rng.randint(200, 250)):
        recorder.usage.new_keys.advance(n)
        recorder.put_each([leak + b"%d" % n], 500)
    return [*recorder.table()], f"{leak.decode()}*"


@pytest.mark.parametrize("seed", range(8))
def test_leaking_prefix_under_an_applications_common_prefix_is_listed(seed):
    rows, leak = application_load(seed)
    assert leak in rows


@pytest.mark.parametrize("count", [4, 5, 7])
def test_up_to_five_tenant_prefixes_of_equal_size_are_listed_separately(count):
    recorder = Recorder()
    for team in TEAMS[:count]:
        recorder.put_each(series(b"/t/%b/%%d" % team, 20))
    each = [f"/t/{team.decode()}/*" for team in TEAMS[:count]]
    assert sorted(recorder.table()) == (each if count <= 5 else ["/t/*"])


@pytest.mark.parametrize("count", range(2, 9))
def test_common_prefix_is_listed_if_a_range_request_reads_it(count):
    listed = b"/app/", Kind.PREFIX
    keys = [key for team in TEAMS[:count] for key in series(b"/app/%b/%%d" % team, 10)]
    written = [((key, Kind.KEY), 10 * KIB) for key in keys]
    names = table_names([written, [(listed, 5 * MIB)]], [], [])
    assert listed in names
    assert len(names) == (min(count + 1, 6) if count <= 6 else 1)
