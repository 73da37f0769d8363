"""`miniet predict`: what it prints, and what it says of a mistake."""

import gzip
import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from miniet.cli.group import main
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts

CASE_STUDY = (
    "--emulate=3.4",
    "--puts=1000",
    "--value-size=1MiB",
    "--compact",
    "--defragment",
    "--rest",
)
MIB = 2**20


def predict(*words: str) -> Result:
    return CliRunner().invoke(main, ["predict", *words])


def stages(*words: str) -> dict[str, Any]:
    document = json.loads(predict(*words, "--json").output)
    return {stage["name"]: stage["prediction"] for stage in document["stages"]}


@pytest.mark.parametrize("output", [(), ("--limit",), ("--json",)])
@pytest.mark.parametrize(
    ("puts", "is_same"), [((), True), (("--puts=9",), True), (("--puts=500k",), False)]
)
def test_each_key_gets_at_least_one_put(puts, is_same, output):
    one_each = predict("--keys=100k", "--puts=100k", *output)
    assert one_each.exit_code == 0
    assert (predict("--keys=100k", *puts, *output).output == one_each.output) == is_same


def test_single_key_gets_a_put():
    assert stages("--keys=1", "--value-size=1MiB") == stages(
        "--puts=1", "--value-size=1MiB"
    )


def test_keys_option_replaces_the_puts_that_a_file_implies(tmp_path):
    (file := tmp_path / "load.toml").write_text('keys = "100k"')
    assert stages(f"--workload={file}", "--keys=10") == stages("--keys=10")


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("--value-size=1MiB", "value_size has no effect without puts"),
        ("--watchers=5 --ranges=8", "ranges has no effect without puts"),
        ("--deletes=1000", "deletes has no effect without puts"),
        ("--quota-backend-bytes=8GiB", "nothing to predict"),
    ],
)
def test_setting_that_would_be_ignored_is_refused(words, error):
    result = predict(*words.split(), "--limit")
    assert result.exit_code == 2
    assert error in result.output


def test_workload_without_keys_stores_none():
    assert list(stages("--leases=10")) == ["empty", "leases granted"]


def test_case_study_prediction_fits_in_80_columns() -> None:
    result = predict(*CASE_STUDY)
    assert result.exit_code == 0
    assert max(map(len, result.output.splitlines())) <= 80
    words = " ".join(result.output.split())
    for said in (
        "Predicted memory of etcd 3.4.23 under this workload",
        "Largest part of the live heap at the end: raft log, about 0.98 GiB (100%).",
        "Compaction and defragmentation do not shrink the raft log.",
        "RSS is about 1.2 GiB (range",
    ):
        assert said in words


def test_prediction_matches_the_case_study_measurements() -> None:
    """Measured on 3.4.23: 1,012 live, RSS 2,426 loaded and 1,198 after 8 minutes."""
    found = stages(*CASE_STUDY)
    live = found["after 6 min"]["live_heap"]["likely"] / MIB
    loaded = found["loaded"]["resident"]
    rested = found["after 6 min"]["resident"]
    assert live == pytest.approx(1_012, rel=0.02)
    assert loaded["low"] < 2_426 * MIB < loaded["high"]
    assert rested["low"] < 1_198 * MIB < rested["high"]


def test_lower_snapshot_count_reduces_predicted_raft_log_memory() -> None:
    load = ("--puts=12000", "--value-size=1KiB", "--compact", "--emulate=3.5")
    kept = stages(*load)["compacted"]["components"]["raft"]["likely"]
    cut = stages(*load, "--snapshot-count=1000")["compacted"]["components"]["raft"]
    assert cut["likely"] < 0.6 * kept


def test_restart_reduces_predicted_rss() -> None:
    load = ("--puts=110000", "--value-size=1KiB", "--emulate=3.4.9")
    found = stages(*load, "--restart")
    restarted, loaded = (
        found[name]["resident"]["likely"] - found[name]["mapped"]["likely"]
        for name in ("restarted", "loaded")
    )
    assert restarted < loaded / 2


def test_etcd_3_4_9_is_predicted_to_retain_freed_memory() -> None:
    old, new = (
        stages(*CASE_STUDY, f"--emulate={name}")["after 6 min"]["resident"]["likely"]
        for name in ("3.4.9", "3.4")
    )
    assert old > 1.5 * new


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (
            ["--connections=1000", "--emulate=3.4"],
            "end: connections, about 100 MiB (96%)",
        ),
        (["--leases=100000"], "live heap at the end: leases"),
        (
            ["--puts=200000", "--keys=200000", "--puts-per-txn=100", "--emulate=3.4"],
            "live heap at the end: keyIndex",
        ),
    ],
)
def test_output_names_the_largest_memory_component(words: list[str], said: str) -> None:
    assert said in predict(*words).output


def test_flags_override_the_workload_file(tmp_path: Path) -> None:
    file = tmp_path / "load.toml"
    file.write_text('puts = 100\nvalue_size = "1MiB"\nsnapshot_count = 10\n')
    raft = stages(f"--workload={file}", "--puts=50")["loaded"]["components"]["raft"]
    assert raft["likely"] == pytest.approx(50 * MIB, rel=0.05)


def test_counts_option_accepts_a_json_file_of_counts_or_a_memory_capture(
    tmp_path: Path,
) -> None:
    counts = Counts(connection_count=1_000)
    bare, capture = tmp_path / "bare.json", tmp_path / "capture.json"
    bare.write_text(json.dumps({"connection_count": 1_000}))
    Capture(
        label="now", time_s=0.0, product="miniet", profile="3.5", counts=counts
    ).save(capture)
    for file, release in ((bare, "3.6.14"), (capture, "3.5.33")):
        result = predict(f"--counts={file}")
        assert (
            f"Predicted memory of etcd {release} with the contents of {file.name}"
            in result.output
        )
        now = stages(f"--counts={file}")["now"]["components"]["connections"]
        named = stages(f"--counts={bare}", f"--emulate={release}")["now"]
        assert now == named["components"]["connections"]
    assert now["likely"] == 39_800_000


def test_index_memory_is_predicted_from_a_counts_file_with_only_a_key_count(tmp_path):
    file = tmp_path / "counts.json"
    file.write_text('$ cat counts.json\n{"key_count": 1000000}', encoding="utf-16")
    assert stages(f"--counts={file}")["now"]["components"]["mvcc"]["likely"] > 100 * MIB


def test_numbers_with_suffixes_or_separators_equal_plain_numbers(tmp_path):
    plain = stages("--puts=100000", "--keys=1000", "--value-size=2048")
    typed = "--puts=100k", "--keys=1,000", "--value-size=2Ki", "--quota-backend-bytes=0"
    assert stages(*typed) == plain
    file = tmp_path / "load.toml"
    file.write_text('puts = 1e5\nkeys = "1k"\nvalue_size = "2Ki"', encoding="utf-8-sig")
    assert stages(f"--workload={file}") == plain


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ([], "nothing to predict: pass --puts, --server or --data"),
        (["--emulate=3.2", "--puts=1"], "unknown etcd release '3.2'"),
        (["--puts=-1"], "puts must be 0 or more: -1"),
        (["--puts=1", "--keys=0"], "keys must be at least 1: 0"),
        (["--value-size=1MB5"], "is not a size; use 1024"),
        (["--puts=1", "--value-size=10GB"], "gRPC messages are limited to 2 GiB"),
        (["--workload=nothing.toml"], "miniet: nothing.toml: No such file"),
        (["--counts=nothing.json"], "miniet: nothing.json: No such file"),
        (["--counts=x", "--puts=1"], "choose only one of --counts"),
    ],
)
def test_usage_error_is_reported_without_a_traceback(
    words: list[str], said: str
) -> None:
    result = predict(*words)
    assert result.exit_code == 2
    assert said in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("{", "the file is not JSON"),
        ("[]", "counts must be a JSON object"),
        ('{"keys": 1}', "unknown counts: keys"),
        ('{"key_count": -1}', "key_count must not be negative: -1"),
        ('{"key_count": "1"}', "key_count is not a whole number: '1'"),
        ('{"format": "miniet capture", "version": 9}', "version"),
    ],
)
def test_invalid_counts_file_is_reported_in_one_line_naming_the_problem(
    tmp_path: Path, text: str, said: str
) -> None:
    file = tmp_path / "counts.json"
    file.write_text(text)
    result = predict(f"--counts={file}")
    assert (result.exit_code, said in result.stderr) == (2, True)
    assert len(result.stderr.splitlines()) == 1


def test_help_fits_80_columns() -> None:
    result = predict("--help")
    assert result.exit_code == 0
    assert max(map(len, result.output.splitlines())) <= 80


@pytest.mark.parametrize("text", ["", "0x2710", "10000"])
def test_captured_server_flags_are_accepted_in_go_syntax(
    tmp_path: Path, text: str
) -> None:
    file = tmp_path / "capture.json"
    Capture(
        label="now",
        time_s=0.0,
        product="etcd 3.5.14",
        profile="3.5.14",
        flags={"snapshot-count": text},
        counts=Counts(connection_count=1),
    ).save(file)
    assert predict(f"--counts={file}").exit_code == 0


def test_output_lists_the_components_missing_from_a_capture(tmp_path: Path) -> None:
    file = tmp_path / "capture.json"
    Capture(
        label="now",
        time_s=0.0,
        product="etcd 3.5.14",
        profile="3.5.14",
        counts=Counts(connection_count=1),
        unseen=("raft_entry_count", "raft_payload_bytes"),
    ).save(file)
    assert (
        "Note: No data is available for raft log, so the predicted live heap"
        in predict(f"--counts={file}").output
    )
    limit = " ".join(predict(f"--counts={file}", "--limit").output.split())
    assert "No memory limit is advised, because it depends on the WAL" in limit
    document = json.loads(predict(f"--counts={file}", "--limit", "--json").output)
    assert document["limit"] is None


def test_limit_option_prints_a_memory_limit_instead_of_a_forecast() -> None:
    load = ("--puts=1000", "--value-size=1MiB", "--compact", "--emulate=3.6")
    result = predict(*load, "--limit", "--listing-clients=2")
    assert max(map(len, result.output.splitlines())) <= 80
    assert "needs a container memory limit of" in result.output
    document = json.loads(predict(*load, "--limit", "--json").output)
    assert document["release"] == "3.6.14"
    assert document["limit"]["limit_bytes"] > 1_000 * MIB


def test_output_warns_if_the_workload_exceeds_the_backend_quota() -> None:
    words = " ".join(
        predict("--puts=400000", "--keys=400000", "--value-size=10KiB").output.split()
    )
    assert "etcd rejects part of this workload unless it is started with" in words
    assert "--quota-backend-bytes=6442450944" in words


def test_log_truncation_note_depends_on_the_emulated_release() -> None:
    old, new = (
        " ".join(predict("--puts=20000", "--value-size=16KiB", profile).output.split())
        for profile in ("--emulate=3.5", "--emulate=3.7")
    )
    assert "A lower --snapshot-count truncates it sooner" in old
    assert "etcd truncates the log every 101 entries" in new
    assert "Only a --snapshot-count below 100" in new


def test_log_truncation_note_reflects_the_workload_flags() -> None:
    load = "--puts=250", "--value-size=1MiB", "--snapshot-count=50", "--catch-up=300"
    text = " ".join(predict(*load).output.split())
    assert "every 51 entries, and keeps the last 300" in text
    assert "no truncation shortens this log" in text


@pytest.mark.parametrize("version", ["3.3.27", "3.5.33", "3.7"])
def test_emulate_option_accepts_any_etcd_release(version: str) -> None:
    assert (
        f"Predicted memory of etcd {version}"
        in predict("--puts=1", f"--emulate={version}").output
    )


def test_data_option_predicts_from_a_snapshot_file(tmp_path: Path) -> None:
    """A snapshot has no log, and nobody is connected to it."""
    packed = Path(__file__).parents[1] / "memory/datadir/data/etcd-3.6.db.gz"
    snapshot = tmp_path / "snapshot.db"
    snapshot.write_bytes(gzip.decompress(packed.read_bytes()))
    result = predict(f"--data={snapshot}")
    assert (result.exit_code, result.stderr) == (0, "")
    words = " ".join(result.output.split())
    assert f"Predicted memory of etcd 3.6.14 with the contents of {snapshot}" in words
    assert "No data is available for " in words
    nothing = predict("--data=/nowhere/etcd")
    assert nothing.exit_code == 2
    assert nothing.stderr == "miniet: /nowhere/etcd: no such file or directory\n"


@pytest.mark.parametrize(
    ("catch_up", "snapshot_count"), [(1, 0), (10**11, 1), (5000, 10**13)]
)
def test_prediction_terminates_with_extreme_raft_log_settings(catch_up, snapshot_count):
    flags = f"--catch-up={catch_up}", f"--snapshot-count={snapshot_count}"
    result = predict("--json", f"--puts={10**12}", *flags)
    counts = json.loads(result.output)["stages"][-1]["counts"]
    assert catch_up <= counts["raft_entry_count"] <= catch_up + 100


@pytest.mark.parametrize("flag", ["watchers", "keys", "gogc", "listing-clients"])
def test_huge_number_is_a_usage_error(flag):
    result = predict("--puts=1", "--limit", f"--{flag}={10**400}")
    assert result.exit_code == 2
    assert flag in result.output


@pytest.mark.parametrize("prefix", ["", "experimental-"])
def test_etcds_snapshot_catchup_entries_flags_are_aliases_of_the_catch_up_option(
    prefix: str,
) -> None:
    flag = f"--{prefix}snapshot-catchup-entries=100"
    assert stages("--puts=900", flag) == stages("--puts=900", "--catch-up=100")
    assert stages("--puts=900", flag) != stages("--puts=900")


def test_zero_catch_up_entries_means_the_default_as_in_etcd():
    assert stages("--puts=9k", "--snapshot-catchup-entries=0") == stages("--puts=9k")


@pytest.mark.parametrize(("release", "has_flag"), [("3.4", False), ("3.5", True)])
def test_output_notes_if_the_release_has_no_catch_up_flag(release, has_flag):
    result = predict("--puts=900", "--catch-up=100", f"--emulate={release}")
    assert ("has no flag for the catch-up entries" in result.output) != has_flag


def test_advised_flags_lower_the_memory_limit_by_the_promised_amount(tmp_path):
    stage = json.loads(
        predict("--puts=9k", "--value-size=64K", "--compact", "--json").output
    )
    file = tmp_path / "counts.json"
    file.write_text(json.dumps(stage["stages"][-1]["counts"]))
    words = f"--counts={file}", "--limit", "--json"
    before = json.loads(predict(*words).output)["limit"]
    [saving] = before["savings"]
    flags = [f"--{name}={count}" for name, count in saving["flags"].items()]
    after = json.loads(predict(*words, *flags).output)
    assert (
        after["limit"]["limit_bytes"] == before["limit_bytes"] - saving["saved_bytes"]
    )
    assert "still reads the present WAL" in after["notes"][0]
    assert "with --limit" in predict(f"--counts={file}", *flags).stderr


def test_planned_cluster_gets_a_limit_only_with_its_write_rate():
    words = ("--puts=1000", "--members=3", "--limit")
    assert "pass --write-rate" in " ".join(predict(*words).output.split())
    assert json.loads(predict(*words, "--json").output)["limit"] is None
    assert json.loads(predict(*words, "--write-rate=100", "--json").output)["limit"]
