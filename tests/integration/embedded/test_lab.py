"""The experiments at a small scale, on miniet and on a real etcd."""

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

import miniet
from miniet.client import EtcdClient
from miniet.diagnosis.doctor.ledger import ledger_of
from miniet.diagnosis.evidence import Evidence
from miniet.memory.parts import Part
from miniet.tools.lab.errors import LabError
from miniet.tools.lab.machine import Need
from miniet.tools.lab.run import Run
from miniet.tools.lab.runner import Findings, Lab, Options, run_scenario
from miniet.tools.lab.scenarios import (
    SCENARIOS,
    case_study,
    expensive_range,
    raft_log,
    slow_follower,
    write_path,
)
from miniet.tools.lab.tables import table
from miniet.tools.lab.target import Setup, target_of
from tests.conformance.api.conftest import NEEDS_ETCD
from tests.support.lab_runs import ETCD, MINIET, assert_readable, run
from tests.support.real_etcd import RealEtcd

NEEDS_ETCD_AND_TIME = [*NEEDS_ETCD, pytest.mark.slow]
# The documentation's tests run the whole case study in the default run, and the
# command's tests a whole experiment.
ALL_SLOW = [
    pytest.param(MINIET, marks=pytest.mark.slow, id="embedded"),
    pytest.param(ETCD, marks=NEEDS_ETCD_AND_TIME, id="etcd"),
]
BOTH = [MINIET, pytest.param(ETCD, marks=NEEDS_ETCD_AND_TIME, id="etcd")]
TARGETS = pytest.mark.parametrize("target", BOTH)


def stages_of(run: Run) -> list[str]:
    return [stage.name for stage in run.variants[0].stages]


@pytest.fixture(scope="module", params=ALL_SLOW)
def study(request: pytest.FixtureRequest) -> Run:
    return run(case_study, request.param, 0.02)


def test_case_study_shows_that_compaction_does_not_free_the_raft_log(
    study: Run,
) -> None:
    stages = {stage.name: stage for stage in study.variants[0].stages}
    end = stages["defragmented"].capture.counts
    assert stages["loaded"].capture.counts.backend_size_bytes > 15 << 20
    assert end.backend_size_bytes < 2 << 20
    assert end.raft_payload_bytes == pytest.approx(20 << 20, rel=0.02)
    assert "The raft log is the cause" in study.verdict[0]
    assert stages["restarted"].capture.counts.raft_payload_bytes > 19 << 20
    for stage in stages.values():
        assert stage.prediction is not None


def test_case_study_shows_which_server_settings_free_the_raft_log(study: Run) -> None:
    held = {
        variant.name: variant.stages[-1].capture.counts.raft_payload_bytes >> 20
        for variant in study.variants
    }
    freed = [name for name, size in held.items() if size < 8]
    if len(held) == 5:
        assert freed == [
            "--snapshot-count=2, few catch-up entries",
            "byte limit, miniet only",
        ]
        assert not any(stage.prediction for stage in study.variants[-1].stages)
        assert "set the two flags to 2" in study.tables[0].note
    else:  # etcd 3.4 has no flag for it
        assert not freed
        assert "does not show the fix" in study.tables[0].note


@pytest.mark.etcd
@pytest.mark.slow
@NEEDS_ETCD[1]
def test_variant_unsupported_by_etcd_is_skipped_with_a_reason() -> None:
    result = run(case_study, ETCD, 0.002)
    left_out = [text for text in result.not_shown if "was skipped" in text]
    assert "--emulate=3.6 applies only to miniet" in left_out[0]
    assert "has no --snapshot-catchup-entries flag" in left_out[1]
    assert "--max-raft-log-bytes applies only to miniet" in left_out[2]
    assert len(result.variants) == 2


@pytest.mark.etcd
@pytest.mark.slow
@NEEDS_ETCD[1]
def test_predicted_live_heap_is_within_10_percent_of_a_real_etcds() -> None:
    result = run(case_study, ETCD, 0.05)
    stage = result.variants[0].stages[-2]
    assert stage.name == "garbage collected"
    assert stage.capture.go is not None
    assert stage.prediction is not None
    assert stage.prediction.live_heap.likely == pytest.approx(
        stage.capture.go.heap_alloc_bytes, rel=0.1
    )


@pytest.mark.slow
@TARGETS
def test_raft_log_experiment_shows_truncated_and_untruncated_logs(target: str) -> None:
    result = run(raft_log, target, 0.02)
    by_name = {variant.name: variant for variant in result.variants}
    whole = by_name["1.0 KiB"].stages[-1].capture.counts
    assert whole.raft_entry_count >= 6 * 60
    assert whole.raft_first_index == 1
    if target == MINIET:
        cut = by_name["1.0 KiB --snapshot-count=100"].stages[-1].capture.counts
        assert 100 <= cut.raft_entry_count <= 210
    assert "all" in [row[4] for row in result.tables[0].rows]


@pytest.mark.slow
@TARGETS
def test_write_path_experiment_shows_the_memory_that_one_put_adds(
    target: str,
) -> None:
    result = run(write_path, target, 0.1)
    before, put = (stage.capture.counts for stage in result.variants[0].stages[:2])
    assert put.raft_entry_count == before.raft_entry_count + 1
    assert put.index_revision_count == before.index_revision_count + 1
    assert "leaves 1 entry" in result.verdict[0]
    assert stages_of(result)[-1] == "defragmented"
    many, deleted = (stage.capture.counts for stage in result.variants[0].stages[3:5])
    assert deleted.index_revision_count == many.index_revision_count + 200
    if target == MINIET:
        assert result.tables[0].rows[0][:2] == (
            "raft log",
            pytest.approx(4250, abs=150),
        )


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", sorted(SCENARIOS.keys() - {"slow-follower"}))
def test_scenario_runs_on_three_members(name):
    result = run_scenario(SCENARIOS[name], Options(scale=0.01, members=3))
    assert len({variant.member for variant in result.variants}) == 3
    assert_readable(result)


@pytest.mark.slow
@TARGETS
def test_expensive_range_experiment_compares_peak_memory_across_request_options(
    target: str,
) -> None:
    result = run(expensive_range, target, 0.05)
    peaks = {str(row[0]): row[1] for row in result.tables[0].rows}
    assert peaks["8 clients"] >= peaks["1 client"]  # type: ignore[operator]
    assert peaks["4 clients, count_only"] < 10  # type: ignore[operator]
    if target == MINIET:
        read = {str(row[0]): round(row[3]) for row in result.tables[0].rows}
        assert read["4 clients, keys_only"] == read["4 clients"] == 20
        assert read["4 clients, limit 10"] == 2
        assert read["4 clients, count_only"] == 0


@pytest.mark.extended
def test_memory_breakdown_and_inspection_report_the_same_raft_log_size():
    lab = Lab(Options())
    with lab.running:
        for subject in lab.subjects([Setup("small values")]):
            subject.put_all([(b"key", bytes(128))] * 1000)
            subject.stage("loaded")
    (stage,) = lab.variants[0].stages
    in_ledger = ledger_of(Evidence(capture=stage.capture)).size(Part.RAFT_LOG)
    assert in_ledger == stage.inspection.raft_log.size.miniet_bytes


class TestRunningServer:
    """A server that somebody runs is left as it was found."""

    @pytest.fixture
    def server(self) -> Iterator[miniet.Server]:
        with miniet.Server() as server:
            yield server

    def test_experiment_removes_only_its_own_keys(self, server: miniet.Server) -> None:
        with EtcdClient(server.endpoint) as client:
            client.put(b"miniet-lab/earlier-run", b"1")
            result = run(write_path, server.endpoint, 0.01)
            keys = [kv.key for kv in client.range(b"\0", b"\0").kvs]
        assert keys == [b"miniet-lab/earlier-run"]
        assert result.target.startswith("miniet ")

    def test_server_with_other_keys_is_refused(self, server: miniet.Server) -> None:
        server.load({"mine": "1"})
        with pytest.raises(LabError, match="holds 1 key outside miniet-lab/"):
            run(write_path, server.endpoint, 0.01)

    def test_variants_that_need_flags_are_skipped(self, server: miniet.Server) -> None:
        result = run(case_study, server.endpoint, 0.002)
        assert [variant.name for variant in result.variants] == ["default"]
        assert (
            sum("cannot be set on a running server" in t for t in result.not_shown) == 4
        )

    @pytest.mark.etcd
    @pytest.mark.slow
    @NEEDS_ETCD[1]
    def test_real_etcd_capture_includes_process_memory(self, tmp_path: Path) -> None:
        with RealEtcd(tmp_path / "data", binary=ETCD) as etcd:
            options = Options(target=target_of(etcd.client_url, etcd.pid), scale=0.002)
            result = run_scenario(case_study, options)
        process = result.variants[0].stages[-1].capture.process
        assert process is not None
        assert process.mapped_bytes is not None


class Question:
    """A scenario for what is common to all."""

    NAME = "question"
    QUESTION = "Does it work?"
    DISTURBS = ""
    MEMBERS = 1

    def __init__(self, *setups: Setup) -> None:
        self.setups = setups

    def need(self, scale: float) -> Need:
        return Need(1, 1)

    def run(self, lab: Lab) -> None:
        for subject in lab.subjects(self.setups):
            subject.put_together(
                (subject.key(f"{number}"), b"") for number in range(250)
            )
            subject.stage("loaded")

    def explain(self, variants: object) -> Findings:
        return Findings(
            verdict=["It does."], tables=[table("Keys", {"measured": [250]})]
        )


def test_failed_server_startup_gives_a_one_line_error() -> None:
    with pytest.raises(miniet.StartError, match="exited") as refusal:
        run(Question(Setup("plain")), "/bin/false", 1.0)
    assert "\n" not in str(refusal.value)


def kill_under_load(folder: Path) -> None:
    with (
        target_of(MINIET).start(Setup("plain"), "3.4", folder) as servers,
        EtcdClient(servers.leader.endpoint) as client,
    ):
        assert servers.leader.pid is not None
        os.kill(servers.leader.pid, signal.SIGKILL)
        client.put(b"key")


@pytest.mark.extended
def test_server_killed_under_load_is_reported_with_its_last_log_line(
    tmp_path: Path,
) -> None:
    with pytest.raises(LabError, match=r"ended by SIGKILL: .* serving version="):
        kill_under_load(tmp_path)


@pytest.mark.parametrize("scale", [0.0, -1.0, float("nan"), float("inf")])
def test_non_positive_scale_is_rejected(scale: float) -> None:
    with pytest.raises(LabError, match="--scale must be greater than 0"):
        run(Question(), MINIET, scale)


@pytest.mark.extended
def test_experiment_skips_only_the_variant_whose_flag_the_server_rejects() -> None:
    result = run(
        Question(Setup("bad", ("--no-such-flag",)), Setup("plain")), MINIET, 1.0
    )
    assert [variant.name for variant in result.variants] == ["plain"]
    assert "Skipped 1 variant" in result.verdict[-1]
    assert "no-such-flag" in result.not_shown[0]
    counts = result.variants[0].stages[0].capture.counts
    assert (counts.key_count, counts.current_revision) == (250, 4)


@pytest.mark.slow
@pytest.mark.timeout(600)  # four clusters, and etcd's 30 s wait after a snapshot
@TARGETS
def test_slow_follower_experiment_reports_how_many_entries_a_member_missed(
    target: str,
) -> None:
    result = run(slow_follower, target, 0.05)
    few, many = result.tables[0].rows[:2]
    assert few[0] == many[0]
    assert (few[1], many[1]) == pytest.approx((50, 500), abs=10)
    assert many[4] == pytest.approx(500 * 10 / 1024, rel=0.2)
