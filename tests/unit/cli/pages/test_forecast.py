from dataclasses import replace

import pytest

from miniet.cli.pages.forecast import Forecast, dominant, forecast_page, remainder
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.predict import Band, Prediction
from miniet.report import text

MIB = 2**20


def band(mib: float) -> Band:
    return Band(round(0.5 * mib * MIB), round(mib * MIB), round(2 * mib * MIB))


def forecast(largest: GoComponent, mib: float = 100) -> Forecast:
    parts: dict[str, Band] = {key: band(1) for key in GoComponent}
    parts[largest] = band(mib)
    return Forecast(
        name="loaded",
        counts=Counts(raft_entry_count=2, raft_payload_bytes=3 * MIB, key_count=1),
        prediction=Prediction(
            profile="3.4",
            components=parts,
            live_heap=sum(parts.values(), Band(0, 0, 0)),
            heap_in_use=band(150),
            mapped=band(10),
            resident=band(300),
        ),
    )


@pytest.mark.parametrize("key", GoComponent)
def test_prediction_text_names_the_largest_heap_component_and_its_share(
    key: GoComponent,
) -> None:
    said = dominant(forecast(key))
    assert said.startswith(
        f"Largest part of the live heap at the end: {key.label}, about 100 MiB (93%). "
    )
    assert said.endswith(".")


def test_raft_log_explanation_states_the_entry_count_and_mean_size() -> None:
    said = dominant(forecast(GoComponent.RAFT))
    assert "2 entries of 1.5 MiB on average" in said
    assert "--snapshot-count" in said


def test_prediction_text_itemizes_the_rss_outside_the_live_heap() -> None:
    assert remainder(forecast(GoComponent.RAFT)) == (
        "Predicted RSS is about 300 MiB (range 150 MiB to 600 MiB): 110 MiB of live "
        "heap, 10 MiB for the mapped backend, and 180 MiB for Go garbage, Go "
        "freed heap, the program and its runtime."
    )


def test_small_components_are_grouped_and_columns_sum_to_the_total() -> None:
    page = text.write(forecast_page("title", [forecast(GoComponent.RAFT, 992)]))
    table = page.partition("The process")[0]
    assert "raft log" in table
    assert "leases" not in table
    row = next(line for line in table.splitlines() if line.startswith("loaded"))
    *cells, total = (float(cell.replace(",", "")) for cell in row.split()[1:])
    assert sum(cells) == pytest.approx(total)


def test_prediction_notes_appear_on_the_page() -> None:
    one = forecast(GoComponent.RAFT)
    noted = replace(one, prediction=replace(one.prediction, notes=("not measured",)))
    assert "Note: not measured" in text.write(forecast_page("title", [noted]))
