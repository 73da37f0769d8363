"""The lab's predictions follow from the counts, whatever memory it has measured."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from miniet.memory.components import Component
from miniet.tools.lab.costs import cost_of
from miniet.tools.lab.record import Record
from miniet.tools.lab.run import Variant
from miniet.tools.lab.scenarios import case_study
from tests.unit.tools.lab.records import MIB, capture, live_heap, process

PREDICTIONS = {
    "stage": lambda run: run.stages[-1].prediction,
    "cost": lambda run: cost_of(run, "loaded", [Component.RAFT]).predicted,
    "case study": lambda run: case_study._predicted_rss(run.stages[-1]),
}


def recorded(written_mib, measured_mib):
    """Record an etcd whose heap and mapped backend each have the measured size."""
    record = Record(SimpleNamespace(pid=None))
    for label, written, measured in (
        ("started", 0, 1),
        ("loaded", written_mib, measured_mib),
    ):
        found = capture(
            label=label,
            raft_entry_count=written,
            raft_payload_bytes=written * MIB,
            backend_size_bytes=written * MIB,
            go=live_heap(measured, raft_mib=measured),
            process=replace(process(2 * measured), mapped_bytes=measured * MIB),
        )
        record.add(found, known={}, idle_s=0)
    return Variant(name="etcd", stages=record.stages)


@pytest.mark.parametrize("predicted", PREDICTIONS.values(), ids=PREDICTIONS)
def test_prediction_depends_on_the_load_and_not_on_the_measurement(predicted):
    expected = predicted(recorded(written_mib=100, measured_mib=30))
    assert predicted(recorded(written_mib=100, measured_mib=90)) == expected
    assert predicted(recorded(written_mib=200, measured_mib=30)) != expected
