"""Calls that stay open, and responses that nobody reads."""

import pytest

import miniet
from miniet.common.units import MIB
from miniet.memory.parts import Part
from tests.unit.diagnosis.doctor.members import (
    causes,
    first,
    page,
    profiled,
    read,
    scraped,
)

ENCODED = "etcdserverpb.(*RangeResponse).Marshal"


def calling(method, started, handled=0, **values):
    """A member with 10,000 goroutines, whose stacks take 80 MiB."""
    series = {
        f'grpc_server_started_total{{grpc_method="{method}"}}': started,
        f'grpc_server_handled_total{{grpc_method="{method}"}}': handled,
    }
    values = {"live": 60, "stacks": 80 * MIB, "goroutines": 10_200} | values
    return scraped(series=series, **values)


@pytest.mark.parametrize("method", ["LeaseKeepAlive", "Observe", "Put"])
def test_heap_and_stacks_are_attributed_to_open_calls(method):
    evidence = calling(method, 11_000, 1_000)
    assert causes(evidence) == [("open-calls", "certain")]
    assert f"10,000 {method} calls open" in page(evidence)
    assert miniet.diagnose(evidence).ledger.size(Part.OPEN_CALLS) > 120 * MIB


def test_profiled_memory_of_open_calls_is_not_also_attributed_to_connections():
    frame = "grpc/internal/transport.(*http2Server).operateHeaders"
    evidence = profiled(calling("LeaseKeepAlive", 10_000), 48, frame)
    assert miniet.diagnose(evidence).ledger.size(Part.CONNECTIONS) < 4 * MIB


def test_watchers_created_by_blocked_lock_calls_are_not_reported_as_a_leak():
    evidence = calling("Lock", 3_000, streams=1, watchers=3_000, live=30)
    assert causes(evidence) == [("open-calls", "certain")]
    assert "Find the holder" in page(evidence)


def test_open_call_count_is_capped_by_the_goroutine_count():
    assert not causes(calling("Put", 10**6, live=8, stacks=MIB, goroutines=200))


@pytest.mark.parametrize(("watchers", "is_named"), [(4_000, True), (10, False)])
def test_one_connection_per_watch_is_reported(watchers, is_named):
    evidence = scraped(live=220, files=4_000, streams=watchers, watchers=watchers)
    assert ("/v3/watch" in page(evidence)) == is_named
    assert "close " in first(evidence).steps[-1].text


@pytest.mark.parametrize(
    ("count", "kind"), [(3_000, "unread-responses"), (3, "large-ranges")]
)
def test_many_small_responses_are_not_diagnosed_as_large_ranges(count, kind):
    evidence = scraped(live=300, sent=300 * MIB, ranges=count)
    assert causes(profiled(evidence, 290, ENCODED, count=count)) == [(kind, "certain")]


def test_advice_based_on_pprof_top_output_mentions_pagination_and_stalled_clients():
    table = f"""Showing nodes accounting for 290MB, 99% of 291MB total
      flat  flat%   sum%        cum   cum%
     290MB    99%    99%      290MB    99%  {ENCODED}
    """
    [step] = first(read(table)).steps
    assert "paginate" in step.text
    assert "stopped reading" in step.text


@pytest.mark.parametrize(
    ("pending", "words"), [(0, "from an old revision"), (5_000, "do not read")]
)
def test_history_replay_is_distinguished_from_a_stalled_watch_client(pending, words):
    evidence = profiled(scraped(live=200, pending=pending), 190, "mvcc.kvsToEvents")
    assert words in first(evidence).steps[-1].text


def test_doctor_advises_a_goroutine_profile_for_unexplained_stack_memory():
    evidence = scraped(stacks=300 * MIB, goroutines=40_000)
    assert "/debug/pprof/goroutine" in first(evidence).command
    assert "the stacks of 40,000 goroutines" in page(evidence)
    assert "keep fewer keys" not in page(evidence)
