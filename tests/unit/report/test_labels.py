from dataclasses import fields

import pytest

from miniet.common.units import MIB
from miniet.memory.counts import Counts
from miniet.memory.go_memory import GoMemory
from miniet.memory.process import ProcessMemory
from miniet.report.labels import field_label
from miniet.report.sheet import Scale
from miniet.tools.lab.labels import stage_label


def test_every_reported_field_has_its_own_label():
    names = [spec.name for kind in (Counts, ProcessMemory) for spec in fields(kind)]
    names += [spec.name for spec in fields(GoMemory) if spec.name.endswith("_bytes")]
    labels = {field_label(name) for name in names}
    assert len(labels) == len(names)
    assert not labels & set(names)


@pytest.mark.parametrize(
    ("name", "label"),
    [
        ("left alone", "idle"),
        ("28 more", "28 more puts"),
        ("4 at once, keys_only", "4 clients, keys_only"),
        ("20 x 0 x 0", "+20 connections"),
        ("4 x 10 x 0", "+40 streams on 4 connections"),
        ("1 x 1 x 400", "+400 watchers on 1 stream"),
        ("loaded", "loaded"),
    ],
)
def test_stage_name_maps_to_its_display_label(name, label):
    assert stage_label(name) == label


@pytest.mark.parametrize(
    ("mib", "cell"), [(0, "0"), (4.26, "4.3"), (385.2, "385"), (2522.9, "2,520")]
)
def test_estimate_has_at_most_three_significant_digits(mib, cell):
    assert Scale("MiB", MIB).estimate(round(mib * MIB)) == cell
