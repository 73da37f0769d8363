"""The gauges of memory: each is documented, and each reads a field that exists."""

from dataclasses import fields, replace

from miniet.memory.components import Component
from miniet.memory.counts import Counts
from miniet.memory.traced import Traced
from miniet.server.http.memory_metrics import ITEMS, MemoryCollector
from miniet.server.member.memory import MemoryGauges

TRACED = Traced(
    since_s=1.0,
    frame_count=8,
    bytes_by_component=dict.fromkeys(Component, 7),
    blocks_by_component=dict.fromkeys(Component, 1),
    other_bytes=9,
    other_blocks=1,
    peak_bytes=100,
    tracer_bytes=10,
    lines={},
)
# Every field another number.
COUNTS = Counts(**{spec.name: n for n, spec in enumerate(fields(Counts))})
GAUGES = MemoryGauges(COUNTS, 4096, True, TRACED, 1234.5)


def samples(gauges: MemoryGauges) -> dict[tuple[str, ...], float]:
    collector = MemoryCollector(gauges)
    return {
        (sample.name, *sample.labels.values()): sample.value
        for family in collector.collect()
        for sample in family.samples
    }


def test_payload_and_item_gauges_match_the_statistics_of_each_component() -> None:
    shown = samples(GAUGES)
    for component in Component:
        name = ("miniet_memory_payload_bytes", component)
        assert shown[name] == COUNTS.payload_bytes(component)
    for component, kind, field in ITEMS:
        assert shown["miniet_memory_items", component, kind] == getattr(COUNTS, field)


def test_item_count_gauges_export_no_byte_sizes() -> None:
    assert not any("bytes" in field for _, _, field in ITEMS)


def test_every_metric_family_has_help_text_and_the_name_prefix() -> None:
    collector = MemoryCollector(GAUGES)
    families = list(collector.collect())
    assert len({family.name for family in families}) == len(families) == 6
    for family in families:
        assert len(family.documentation) > 20
        assert family.documentation.endswith(".")
        assert family.name.startswith("miniet_memory_")


def test_memory_of_each_component_is_exported_with_the_time_it_was_measured() -> None:
    shown = samples(GAUGES)
    assert shown["miniet_memory_booked_bytes", "raft"] == 7
    assert shown["miniet_memory_booked_bytes", "other"] == 9
    assert shown["miniet_memory_booked_timestamp_seconds",] == 1234.5


def test_unknown_values_are_omitted() -> None:
    unknown = replace(GAUGES, mapped_bytes=None, traced=None)
    left_out = {name for name, *_ in samples(GAUGES)}
    left_out -= {name for name, *_ in samples(unknown)}
    assert left_out == {
        "miniet_memory_mapped_bytes",
        "miniet_memory_booked_bytes",
        "miniet_memory_booked_timestamp_seconds",
    }
