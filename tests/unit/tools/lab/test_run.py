import json
from pathlib import Path

import pytest

from miniet.tools.lab.run import FORMAT, Run
from tests.support.lab_pages import run_text
from tests.support.report_records import real_run, run


def test_experiment_result_round_trips_through_save_and_load(tmp_path: Path) -> None:
    path = tmp_path / "run.json"
    FORMAT.save(run(), path)
    assert FORMAT.to_json(FORMAT.load(Run, path)) == FORMAT.to_json(run())


def test_saved_and_reloaded_experiment_renders_the_same_report(tmp_path: Path) -> None:
    path = tmp_path / "run.json"
    FORMAT.save(real_run(), path)
    assert run_text(FORMAT.load(Run, path)) == run_text(real_run())


def test_json_keys_are_stable() -> None:
    document = FORMAT.to_json(run())
    stage = document["variants"][0]["stages"][1]
    assert document["version"] == 1
    assert stage["capture"]["counts"]["raft_entry_count"] == 1004
    assert stage["capture"]["process"]["resident_bytes"] == 1120 << 20
    assert set(stage["prediction"]["resident"]) == {"low", "likely", "high"}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("{", "not JSON"),
        ("[]", "this is not a miniet run"),
        ('{"format": "miniet capture"}', "this is not a miniet run"),
        ('{"format": "miniet run", "version": 9}', "version 9; expected version 1"),
        ('{"format": "miniet run", "version": 1}', "missing required field `scenario`"),
    ],
)
def test_invalid_experiment_file_is_rejected_with_a_one_line_error(
    content: str, message: str, tmp_path: Path
) -> None:
    path = tmp_path / "run.json"
    path.write_text(content)
    with pytest.raises(ValueError, match=message) as refused:
        FORMAT.load(Run, path)
    assert str(refused.value).startswith(f"{path}: ")
    assert "\n" not in str(refused.value)


def test_error_names_the_invalid_field() -> None:
    document = json.loads(json.dumps(FORMAT.to_json(run())))
    document["variants"][1]["stages"][0]["capture"]["time_s"] = "now"
    with pytest.raises(ValueError, match=r"variants\[1\].stages\[0\].capture.time_s"):
        FORMAT.from_json(Run, document)
