"""`python -m tests.unit.cli.pages.pages`: write the golden pages anew.

Read the diff before it is committed.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path

from miniet.cli.pages.memory import capture_page
from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.doctor.ledger import ledger_of
from miniet.diagnosis.evidence import Evidence
from miniet.diagnosis.pages.doctor_page import doctor_page
from miniet.diagnosis.pages.prefixes import keys_page
from miniet.memory.capture import Capture
from miniet.report import text
from miniet.report.growth import growth_page
from miniet.tools.lab.run import Stage
from tests.support import report_records as records
from tests.support.lab_pages import run_text
from tests.unit.diagnosis.doctor.members import on_host

GOLDEN = Path(__file__).parent / "golden"


def _capture_text(capture: Capture, stage: Stage) -> str:
    assert stage.prediction is not None
    ledger = ledger_of(Evidence(capture=capture))
    return text.write(capture_page(capture, stage.prediction, ledger))


def _capture() -> str:
    stage = records.run().variants[0].stages[1]
    return _capture_text(stage.capture, stage)


def _traced() -> str:
    stage = records.run().variants[0].stages[1]
    capture = replace(stage.capture, traced=records.traced())
    return _capture_text(capture, stage)


def _capture_of_etcd() -> str:
    stage = records.real_run().variants[0].stages[1]
    return _capture_text(stage.capture, stage)


def _growth() -> str:
    loaded, compacted = records.run().variants[0].stages[1:3]
    before = replace(loaded.capture, traced=records.traced())
    after = replace(compacted.capture, traced=records.traced(log_mib=300))
    return text.write(growth_page(before, after))


def _growth_of_etcd() -> str:
    started, loaded = records.real_run().variants[0].stages
    return text.write(growth_page(started.capture, loaded.capture))


def _no_growth() -> str:
    loaded = records.run().variants[0].stages[1].capture
    return text.write(growth_page(loaded, loaded))


def _doctor() -> str:
    return _diagnosed(records.run().variants[0].stages[2], is_on_host=True)


def _doctor_of_etcd() -> str:
    return _diagnosed(records.real_run().variants[0].stages[1], "10.0.0.7:2379")


def _doctor_without_findings() -> str:
    return _diagnosed(records.run().variants[0].stages[0])


def _diagnosed(
    stage: Stage, endpoint: str = "127.0.0.1:2379", *, is_on_host: bool = False
) -> str:
    evidence = Evidence(capture=stage.capture)
    evidence = on_host(evidence) if is_on_host else evidence
    found = diagnose(evidence, endpoint=endpoint, access=f"--endpoints={endpoint}")
    return text.write(doctor_page(stage.capture, found, where=endpoint))


def _keys() -> str:
    page = keys_page(
        records.prefix_table(), records.capture_of_files("3.5"), "Keys of etcd 3.5"
    )
    return text.write(page)


def _keys_of_running_etcd() -> str:
    table = records.prefix_table(
        is_divided=True,
        unseen=("log_bytes",),
    )
    notes = ["For the raft log, run this command on the server's data directory."]
    page = keys_page(
        table, records.capture_of_files("3.7.1"), "Keys of etcd 3.7.1", notes=notes
    )
    return text.write(page)


PAGES: Mapping[str, Callable[[], str]] = {
    "run": lambda: run_text(records.run()),
    "run_of_etcd": lambda: run_text(records.real_run()),
    "capture": _capture,
    "capture_traced": _traced,
    "capture_of_etcd": _capture_of_etcd,
    "growth": _growth,
    "growth_of_etcd": _growth_of_etcd,
    "growth_none": _no_growth,
    "doctor": _doctor,
    "doctor_of_etcd": _doctor_of_etcd,
    "doctor_without_findings": _doctor_without_findings,
    "keys": _keys,
    "keys_of_running_etcd": _keys_of_running_etcd,
}
"""Name of the golden file, and what writes its text."""


if __name__ == "__main__":
    for name, make in PAGES.items():
        (GOLDEN / f"{name}.txt").write_text(make(), "utf-8")
