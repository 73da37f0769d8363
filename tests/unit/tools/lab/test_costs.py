"""A component's growth between two stages, measured and predicted."""

import pytest

from miniet.memory.components import Component
from miniet.memory.traced import Traced
from miniet.tools.lab.costs import Cost, cost_columns, cost_of
from tests.unit.tools.lab.records import MIB, capture, live_heap, variant

KEYS = 10_000


def traced(size: int) -> Traced:
    sizes = {Component.MVCC: size, Component.RAFT: 99}
    return Traced(
        since_s=0.0,
        frame_count=8,
        bytes_by_component=sizes,
        blocks_by_component={},
        other_bytes=0,
        other_blocks=0,
        peak_bytes=0,
        tracer_bytes=0,
        lines={},
    )


def index(**fields: object) -> dict[str, object]:
    return {
        "key_count": KEYS,
        "index_key_count": KEYS,
        "index_generation_count": KEYS,
        "index_revision_count": KEYS,
        "index_key_bytes": 16 * KEYS,
        **fields,
    }


def test_predicted_cost_covers_only_the_given_component() -> None:
    log = {"raft_entry_count": 5, "raft_payload_bytes": 5 * MIB}
    grown = variant("v", {"started": capture(), "loaded": capture(**index(), **log)})
    cost = cost_of(grown, "loaded", [Component.MVCC]).per(KEYS)
    assert cost.predicted == pytest.approx(169, abs=5)
    assert cost.measured is None


def test_measured_cost_is_the_traced_growth_of_the_component() -> None:
    stages = {
        "started": capture(traced=traced(500)),
        "loaded": capture(traced=traced(2_500)),
    }
    assert cost_of(variant("v", stages), "loaded", [Component.MVCC]).measured == 2_000


def test_cost_is_not_measured_if_tracemalloc_was_off_at_the_start() -> None:
    stages = {"started": capture(), "loaded": capture(traced=traced(2_500))}
    assert cost_of(variant("v", stages), "loaded", [Component.MVCC]).measured is None


def test_measured_cost_excludes_the_predicted_growth_of_other_components() -> None:
    log = {"raft_entry_count": 8, "raft_payload_bytes": 8 * MIB}
    stages = {
        "started": capture(go=live_heap(4)),
        "loaded": capture(**index(**log), go=live_heap(14)),
    }
    grown = variant("v", stages)
    measured = cost_of(grown, "loaded", [Component.MVCC]).measured
    log_bytes = cost_of(grown, "loaded", [Component.RAFT]).predicted
    assert measured is not None
    assert log_bytes is not None
    assert measured == 10 * MIB - log_bytes


def test_per_method_divides_the_cost_and_keeps_unknown_values_unknown() -> None:
    assert Cost(1_000, 501).per(10) == Cost(100, 50)
    assert Cost(7).per(0) == Cost(7)


@pytest.mark.parametrize(
    ("cost", "text", "cell"),
    [
        (Cost(371, 330), "330 B (measured on miniet)", 330),
        (Cost(371, 0, "etcd"), "0 B (measured on etcd)", 0),
        (Cost(371), "about 370 B (predicted for etcd)", None),
        (
            Cost(371, 900, "etcd").without_noise(),
            "about 370 B (predicted for etcd)",
            "too small to measure",
        ),
    ],
)
def test_cost_is_labelled_as_measured_or_predicted(cost, text, cell):
    assert str(cost) == text
    assert [*cost_columns([cost]).items()] == [
        (f"{cost.server}, measured", [cell]),
        ("etcd, predicted", [371]),
    ]


def test_negative_predicted_cost_is_reported_as_unknown():
    shrunk = variant("v", {"started": capture(**index()), "end": capture()})
    assert cost_of(shrunk, "end", [Component.MVCC]).predicted is None


@pytest.mark.parametrize("cost", [Cost(0, 2 * MIB), Cost(2 * MIB, 0)])
def test_noise_filter_keeps_a_cost_if_its_prediction_or_its_measurement_is_large(cost):
    assert cost.without_noise() == cost
