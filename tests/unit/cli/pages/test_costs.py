import pytest

from miniet.memory.predict.prediction import Band
from miniet.report.sheet import error_text

MIB = 1 << 20
BAND = Band(90 * MIB, 103 * MIB, 130 * MIB)


@pytest.mark.parametrize(
    ("measured", "band", "text"),
    [
        (100 * MIB, BAND, "+3 %"),
        (206 * MIB, BAND, "-50 %"),
        (None, BAND, "-"),
        (100 * MIB, None, "-"),
        (MIB - 1, BAND, "-"),
    ],
)
def test_prediction_error_is_relative_to_the_most_likely_estimate(
    measured: int | None, band: Band | None, text: str
) -> None:
    assert error_text(measured, band) == text
