"""Sizes that a Go probe measured; see the module for the releases."""

import pytest

from miniet.memory.go_sizes import (
    GO_1_12,
    GO_1_16,
    GO_1_19,
    GO_1_24,
    Go,
    channel_bytes,
    go_of,
    grown_capacity,
    map_bytes,
    mean_capacity,
    next_capacity,
    size_class,
)


@pytest.mark.parametrize(
    ("size", "go", "taken"),
    [
        (0, GO_1_19, 0),
        (1, GO_1_19, 8),
        (17, GO_1_12, 32),
        (17, GO_1_16, 24),
        (100, GO_1_19, 112),
        (129, GO_1_19, 144),
        (1025, GO_1_19, 1152),
        (32_768, GO_1_19, 32_768),
        (40_000, GO_1_19, 40_960),
        (1_048_610, GO_1_19, 1_056_768),
    ],
)
def test_allocation_is_rounded_up_to_its_size_class(
    size: int, go: Go, taken: int
) -> None:
    assert size_class(size, go) == taken


@pytest.mark.parametrize(
    ("count", "slots"),
    [(100, 135), (1_000, 1_365), (2_000, 2_616), (5_000, 6_030), (10_000, 12_629)],
)
def test_slice_of_log_entries_grows_as_measured(count: int, slots: int) -> None:
    assert grown_capacity(0, count, 72, GO_1_19) == slots


@pytest.mark.parametrize(
    ("count", "go", "slots"),
    [
        (3, GO_1_19, 4),
        (17, GO_1_19, 32),
        (100, GO_1_19, 128),
        (300, GO_1_19, 512),
        (513, GO_1_19, 848),
        (1_000, GO_1_19, 1_280),
        (1_000, GO_1_16, 1_024),
    ],
)
def test_array_of_revisions_grows_as_measured(count: int, go: Go, slots: int) -> None:
    assert grown_capacity(0, count, 16, go) == slots


@pytest.mark.parametrize(
    ("version", "capacities"),
    [
        ("1.21.13", [8, 16, 32, 64, 128, 256, 512, 853, 1365, 2048, 2901, 3925]),
        ("1.22.12", [8, 18, 37, 85, 170, 341, 682, 1194, 1706, 2389, 3242]),
        ("1.26.8", [8, 18, 37, 85, 170, 341, 682, 1194, 1706, 2389, 3242]),
    ],
)
def test_array_of_generations_grows_as_measured(version, capacities):
    go = go_of(version)
    grown = [next_capacity(n, 48, go, has_pointers=True) for n in capacities]
    assert grown[:-1] == capacities[1:]


def test_mean_slice_capacity_is_interpolated_for_a_fractional_length() -> None:
    assert mean_capacity(4.25, 16, GO_1_19) == 5  # three in four 4, one 8


@pytest.mark.parametrize(("count", "taken"), [(0, 48), (1, 192), (9, 336)])
def test_string_map_size_matches_the_measured_size(count: int, taken: int) -> None:
    assert map_bytes(count, 16, 0, GO_1_19) == taken


def test_go_1_24_map_doubles_its_capacity_when_more_than_seven_eighths_full() -> None:
    full, one_more = (map_bytes(n, 8, 8, GO_1_24) for n in (14, 15))
    assert (full, one_more) == (48 + 288, 48 + 576)


@pytest.mark.parametrize(
    ("slots", "item_bytes", "taken"),
    [(0, 48, 96), (16, 8, 224), (128, 48, 6_240), (1_024, 48, 49_248)],
)
def test_channel_allocates_its_whole_buffer_up_front(
    slots: int, item_bytes: int, taken: int
) -> None:
    assert channel_bytes(slots, item_bytes, GO_1_19) == taken
