"""The verdict of `backend` follows its figures."""

from dataclasses import replace

from miniet.memory.process import ProcessMemory
from miniet.tools.lab.run import Variant
from miniet.tools.lab.scenarios import backend
from tests.unit.tools.lab.records import MIB, capture, column, variant

# Stage, file, file when opened, in use, mapped, resident, peak, all in MiB: as of
# etcd 3.4.23.
ETCD = (
    ("started", 0, 0, 0, 0, 25, 25),
    ("loaded", 118, 0, 117, 2, 244, 244),
    ("read", 118, 0, 117, 118, 436, 436),
    ("restarted", 118, 118, 117, 118, 409, 409),
    ("half deleted", 118, 118, 118, 118, 410, 410),
    ("compacted", 118, 118, 59, 118, 410, 410),
    ("defragmented", 59, 59, 59, 59, 456, 514),
    ("restarted again", 59, 59, 59, 59, 332, 332),
)


def run(product: str = "etcd 3.4.23", **mapped_mib: int) -> Variant:
    """Make the stages, with other pages mapped where that is said."""
    stages = {}
    for name, file, opened, in_use, mapped, resident, peak in ETCD:
        mapped = mapped_mib.get(name.replace(" ", "_"), mapped)
        process = ProcessMemory(
            resident_bytes=resident * MIB,
            mapped_bytes=mapped * MIB,
            peak_resident_bytes=peak * MIB,
        )
        stages[name] = capture(
            product=product,
            process=process,
            backend_size_bytes=file * MIB,
            backend_in_use_bytes=in_use * MIB,
            backend_opened_bytes=opened * MIB,
        )
    return variant("default", stages)


def without(found: Variant, *names: str) -> Variant:
    kept = [stage for stage in found.stages if stage.name not in names]
    return replace(found, stages=kept)


def verdict(found: Variant) -> str:
    return "\n".join(backend.explain([found]).verdict)


def test_verdict_reports_the_measured_resident_percentages():
    assert "2% of the file resident, and reading them 100% (measured)" in verdict(run())
    assert "leaves 100% of the file resident" in verdict(run(loaded=118))


def test_verdict_reports_that_a_restart_makes_the_db_resident_only_if_measured():
    assert "A restart makes the backend resident" in verdict(run())
    assert "restart" not in verdict(run(restarted=3))
    assert "restart" not in verdict(without(run(), "restarted", "restarted again"))


def test_verdict_reports_the_defragmentation_peak():
    assert "raised RSS by up to 104.0 MiB (measured)" in verdict(run())


def test_measured_column_precedes_the_predicted_column():
    (table,) = backend.explain([run(defragmented=1)]).tables
    assert table.columns[3:] == ("resident, measured", "resident, predicted")
    assert table.rows[4:6] == (
        ("compacted", 118, 59, 118, 118),
        ("defragmented", 59, 59, 1, 59),
    )


def test_resident_size_is_reported_as_not_measured_without_a_pid() -> None:
    found = run()
    blind = replace(
        found,
        stages=[
            replace(stage, capture=replace(stage.capture, process=None))
            for stage in found.stages
        ],
    )
    findings = backend.explain([blind])
    assert "see --pid" in findings.verdict[0]
    assert "(measured)" not in findings.verdict[0]
    assert set(column(findings, "resident, measured")) == {"not measured"}
