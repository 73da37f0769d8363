"""The verdict of `expensive-range` follows its figures."""

from dataclasses import replace

from miniet.tools.lab.scenarios import expensive_range
from tests.unit.tools.lab.records import MIB, capture, column, process, variant

WHOLE = {"1 at once": 360, "2 at once": 560, "4 at once": 960, "8 at once": 1760}
LESS = {
    "4 at once, keys_only": 310,
    "4 at once, limit 10": 150,
    "4 at once, count_only": 110,
}


def explain(**fields):
    """Explain ranges over 100 MiB on a server that had written and read before."""
    stages = {"loaded": process(200), "restarted": process(110)}
    stages |= {name: process(120, peak) for name, peak in (WHOLE | LESS).items()}
    captures = {
        name: capture(
            time_s=step,
            backend_read_bytes=step * 100 * MIB,
            **{"process": memory, "put_bytes_total": 130 * MIB} | fields,
        )
        for step, (name, memory) in enumerate(stages.items(), 1)
    }
    idle = capture(put_bytes_total=30 * MIB)
    return expensive_range.explain([replace(variant("v", captures), timeline=[idle])])


def test_verdict_compares_peak_rss_growth_with_the_size_of_the_responses():
    findings = explain()
    assert column(findings, "peak RSS growth, measured")[:5] == [
        250,
        450,
        850,
        1650,
        200,
    ]
    assert column(findings, "peak RSS growth, predicted")[:5] == [
        200,
        400,
        800,
        1600,
        "-",
    ]
    assert "2.1 times the size of their responses (measured)" in findings.verdict[0]


def test_table_shows_the_values_read_in_each_phase_instead_of_a_running_total():
    assert set(column(explain(), "values read, measured")) == {100}


def test_missing_measurements_are_shown_as_not_measured():
    findings = explain(process=None, unseen=("backend_read_bytes",))
    assert "values read, measured" not in findings.tables[0].columns
    assert set(column(findings, "peak RSS growth, measured")) == {"not measured"}
    assert "see --pid" in findings.verdict[0]


def test_verdict_falls_back_to_the_response_size_metric_if_put_bytes_are_too_low():
    unchanged = explain(put_bytes_total=30 * MIB, range_response_bytes_max=100 * MIB)
    assert unchanged.verdict == explain().verdict
