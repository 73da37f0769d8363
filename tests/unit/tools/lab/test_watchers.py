"""The verdict of `watchers` follows its figures."""

from dataclasses import replace
from typing import Any

from miniet.memory.capture import Capture
from miniet.tools.lab.run import Variant
from miniet.tools.lab.scenarios import watchers
from miniet.tools.lab.scenarios.watchers import BACKLOG, IDLE, TRACED
from tests.unit.tools.lab.records import (
    MIB,
    capture,
    column,
    live_heap,
    process,
    variant,
)
from tests.unit.tools.lab.test_costs import traced

# Connections, streams and watchers in all, after each step.
STEPS = ((1, 0, 0), (101, 0, 0), (121, 200, 0), (123, 210, 5_000), (173, 260, 5_050))
EVENTS = 20_000


def idle(
    name: str = IDLE,
    *,
    steps=STEPS,
    traced_bytes: tuple[int, int, int] | None = None,
    live: tuple[int, int, int] | None = None,
) -> Variant:
    """Make a server that takes so much of each thing, by what it shows."""
    stages: dict[str, Capture] = {}
    for step, counts in enumerate(steps):

        def total(costs: tuple[int, int, int], held: tuple[int, ...] = counts) -> int:
            return 4 * MIB + sum(n * cost for n, cost in zip(held, costs, strict=True))

        found = capture(
            connection_count=counts[0],
            stream_count=counts[1],
            watcher_count=counts[2],
            watched_key_count=counts[2],
        )
        if traced_bytes is not None:
            found = replace(
                found, traced=replace(traced(0), other_bytes=total(traced_bytes))
            )
        if live is not None:
            found = replace(found, go=live_heap(total(live) / MIB))
        stages["started" if step == 0 else f"step {step}"] = found
    return variant(name, stages)


def backlog(
    *, peak_mib: float = 220, slow: int = 10, late: int = 14_000, **fields: Any
) -> Variant:
    """Follow watchers that lag and then read."""
    watching = {"connection_count": 11, "stream_count": 10, "watcher_count": 10}
    waiting = {
        "slow_watcher_count": slow,
        "pending_event_count": 1_280,
        "pending_response_count": 1_280,
        "held_event_count": 128,
        "held_event_bytes": 128 * 1_030,
        "put_total": EVENTS,
    }
    from_the_start = {
        "pending_event_count": late,
        "pending_response_count": late // 1_000,
        "held_event_count": late,
        "held_event_bytes": late * 1_030,
        "put_total": EVENTS,
    }
    return variant(
        BACKLOG,
        {
            "watching": capture(**watching, **fields),
            "lagging": capture(**watching, **waiting, process=process(85), **fields),
            "caught up": capture(
                **watching, process=process(135, peak_mib), put_total=EVENTS, **fields
            ),
            "from the start": capture(**watching, **from_the_start, **fields),
        },
    )


def explain(*idle_variants, **lag):
    return watchers.explain([*(idle_variants or [idle()]), backlog(**lag)])


def test_per_watcher_costs_of_miniet_are_fitted_to_tracemalloc_sizes():
    findings = explain(idle(), idle(TRACED, traced_bytes=(2_000, 8_000, 490)))
    assert column(findings, "miniet, measured") == [2_000, 8_000, 490]
    assert column(findings, "etcd's documentation") == [17_000, 18_000, 350]
    assert "watcher 490 B (measured on miniet)" in findings.verdict[0]


def test_per_watcher_costs_of_real_etcd_are_fitted_to_its_live_heap():
    findings = explain(idle(live=(34_000, 18_000, 700)))
    assert column(findings, "etcd, measured") == [34_000, 18_000, 700]
    assert column(findings, "etcd, predicted")[0] > 100_000
    assert "measurement by up to 0%" in findings.tables[0].note


def test_poor_fit_is_reported_as_too_small_to_measure():
    found = idle(traced_bytes=(2_000, 8_000, 490))
    first, *later = found.stages
    traced = replace(first.capture.traced, other_bytes=-5_000_000)
    first = replace(first, capture=replace(first.capture, traced=traced))
    findings = explain(replace(found, stages=[first, *later]))
    assert set(column(findings, "miniet, measured")) == {"too small to measure"}
    assert "Use a larger --scale" in findings.tables[0].note


def test_cost_per_watcher_is_too_small_to_measure_with_few_watchers():
    few = [(connections, streams, n // 50) for connections, streams, n in STEPS]
    findings = explain(idle(steps=few, traced_bytes=(2_000, 8_000, 490)))
    assert column(findings, "miniet, measured") == [
        2_000,
        8_000,
        "too small to measure",
    ]
    assert "B (predicted for etcd)" in findings.verdict[0]


def test_verdict_reports_the_responses_queued_per_stream_and_the_rss_increase():
    (answer,) = explain().verdict
    assert "20,000 events unread, each stream queues 128 responses" in answer
    assert "raises RSS by up to 135.0 MiB (measured)" in answer


def test_watchers_that_kept_up_are_not_reported_as_slow():
    (answer,) = explain(slow=0).verdict
    assert answer.endswith("No watcher became slow, even after 20,000 unread events.")
