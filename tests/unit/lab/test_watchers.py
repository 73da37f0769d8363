"""The verdict of `watchers` follows its figures."""

from dataclasses import replace
from typing import Any

from miniet.lab.scenarios import watchers
from miniet.lab.scenarios.watchers import BACKLOG, IDLE, TRACED
from miniet.memory.capture import Capture
from miniet.report.run import Table, Variant
from tests.unit.lab.records import MIB, capture, live_heap, process, variant
from tests.unit.lab.test_costs import traced

# Connections, streams and watchers in all, after each step.
STEPS = ((1, 0, 0), (101, 0, 0), (121, 200, 0), (123, 210, 5_000), (173, 260, 5_050))
EVENTS = 20_000


def idle(
    name: str = IDLE,
    *,
    resident: tuple[int, int, int] = (22_000, 20_000, 500),
    traced_bytes: tuple[int, int, int] | None = None,
    live: tuple[int, int, int] | None = None,
) -> Variant:
    """Make a server that takes so much of each thing, by what it shows."""
    stages: dict[str, Capture] = {}
    for step, counts in enumerate(STEPS):

        def total(costs: tuple[int, int, int], held: tuple[int, ...] = counts) -> int:
            return 4 * MIB + sum(n * cost for n, cost in zip(held, costs, strict=True))

        found = capture(
            connection_count=counts[0],
            stream_count=counts[1],
            watcher_count=counts[2],
            watched_key_count=counts[2],
            process=process(total(resident) / MIB),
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


def verdict(*variants: Variant) -> str:
    return "\n".join(watchers.explain(variants).verdict)


def table(*variants: Variant) -> Table:
    (found,) = watchers.explain(variants).tables
    return found


def test_prediction_is_held_against_the_documented_costs() -> None:
    text = verdict(idle())
    assert "In etcd 3.4.23 a connection costs" in text
    assert "(predicted)" in text
    assert "times the 17 KB, 18 KB and 350 B" in text
    assert "These costs are 7." in text


def test_measured_costs_of_a_real_etcd_come_before_the_prediction() -> None:
    text = verdict(idle(live=(34_000, 18_000, 700)))
    assert (
        "a connection costs about 34,000 B, a watch stream about 18,000 B and a "
        "watcher about 700 B"
    ) in text
    assert "(measured)" in text
    assert "are 2.0, 1.0 and 2.0 times the" in text


def test_growth_of_the_process_is_said() -> None:
    text = verdict(idle(), idle(TRACED, traced_bytes=(2_000, 8_000, 490)))
    assert "RSS grew by 22,000 B per connection, 20,000 B per stream and 500 B" in text


def test_table_has_the_documented_costs_the_measured_and_each_witness() -> None:
    found = table(idle(), idle(TRACED, traced_bytes=(2_000, 8_000, 490)))
    assert [row[1:4] for row in found.rows[:2]] == [
        (17_000, 18_000, 350),
        (119_000, 28_000, 470),
    ]
    assert [row[0] for row in found.rows[2:]] == [
        watchers.PREDICTED,
        watchers.RSS,
        watchers.TRACED_ROW,
    ]
    assert found.rows[-1][1:4] == (2_000, 8_000, 490)


def test_process_that_is_not_known_has_no_row() -> None:
    found = idle()
    stages = [
        replace(stage, capture=replace(stage.capture, process=None))
        for stage in found.stages
    ]
    assert watchers.RSS not in [
        row[0] for row in table(replace(found, stages=stages)).rows
    ]


def test_slow_watcher_costs_when_it_catches_up_not_while_it_lags() -> None:
    text = verdict(backlog())
    assert "10 watchers whose clients stopped reading fell 20,000 events behind" in text
    assert (
        "1,280 events are queued in their streams. The queues share 128 distinct events"
        in text
    )
    assert "memory when it catches up, not while it lags" in text
    assert "rose by 135.0 MiB, from 85.0 MiB to a peak of 220.0 MiB" in text


def test_catching_up_that_took_little_is_not_said_to_cost() -> None:
    text = verdict(backlog(peak_mib=86))
    assert "not while it lags" not in text
    assert "rose by 1.0 MiB, from 85.0 MiB to a peak of 86.0 MiB" in text


def test_watchers_that_kept_up_are_not_called_slow() -> None:
    text = verdict(backlog(slow=0))
    assert text == "No watcher became slow, even after 20,000 unread events."


def test_watcher_from_the_start_is_named_if_more_waits_for_it() -> None:
    assert "14,000 events, up to 1,000 in each response" in verdict(backlog())
    assert "oldest revision" not in verdict(backlog(late=900))
