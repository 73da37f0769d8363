"""`miniet record`: its file, and a real etcd that grows, fills up and restarts."""

import subprocess
import sys
from contextlib import closing

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.client import NO_CREDENTIALS, ClientError, EtcdClient
from miniet.common.units import MIB, utc
from miniet.diagnosis.evidence import EvidenceError, collect, series
from miniet.diagnosis.evidence.history.query_range import CONTAINER_METRICS
from miniet.diagnosis.evidence.history.recorder import MemberProbe, Recorder
from miniet.diagnosis.evidence.history.recording import BYTES_MIN, RecordingFile
from miniet.embedded.cluster.ports import free_ports
from miniet.memory.parts import Part
from miniet.probe.metrics import MetricSample
from tests.support.member_series import DAY, HOUR, START_S, list_burst, simulate
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until


@pytest.fixture
def path(tmp_path):
    return tmp_path / "etcd.rec"


def write(path, samples):
    with closing(RecordingFile(path, BYTES_MIN)) as file:
        for sample in samples:
            file.append(sample)
            assert path.stat().st_size <= BYTES_MIN


def test_downsampling_keeps_the_whole_period_and_an_early_oom_kill(path):
    samples = list(simulate(3 * DAY, 60, list_burst(5 * HOUR, 60)))
    write(path, samples)
    evidence = collect(path)
    assert len(evidence.metrics) < len(samples) / 3
    assert evidence.metrics[0] == samples[0]
    assert list(evidence.metrics[-100:]) == samples[-100:]
    findings = miniet.diagnose(evidence).findings
    assert [each.kind for each in findings] == ["oom-kill", "large-ranges"]
    assert utc(START_S + 5 * HOUR) in findings[0].title


@pytest.mark.parametrize("lost", [2, 7, 100])
def test_recording_with_a_truncated_last_line_can_be_read_and_appended_to(path, lost):
    samples = list(simulate(300, 60))
    write(path, samples[:3])
    path.write_bytes(path.read_bytes()[:-lost])
    assert list(collect(path).metrics) == samples[:2]
    write(path, samples[3:])
    assert list(collect(path).metrics) == samples[:2] + samples[3:]
    assert "skipped damaged lines (1)" in collect(path).notes[0]


def test_recorder_refuses_a_file_that_is_in_use(path):
    with closing(RecordingFile(path)), pytest.raises(EvidenceError, match="another"):
        RecordingFile(path)


def test_recording_of_a_newer_format_is_refused(path):
    path.write_text('{"format":"miniet recording","version":2}\n')
    with pytest.raises(EvidenceError, match="upgrade miniet"):
        collect(path)


@pytest.mark.etcd
def test_recording_captures_the_incidents_of_a_real_etcd_but_no_secrets(path, tmp_path):
    flags = f"--quota-backend-bytes={40 * MIB}", "--initial-cluster-token=s3cret"
    etcd = RealEtcd(tmp_path / "data", "--enable-pprof", *flags)
    etcd.environment["API_PASSWORD"] = "s3cret"
    probe = MemberProbe(etcd.client_url, NO_CREDENTIALS)
    with (
        closing(probe),
        closing(RecordingFile(path)) as file,
        closing(Recorder(probe, file, 600, print)) as recorder,
    ):
        with etcd, EtcdClient(etcd.client_url) as client:
            probe.connect()
            recorder.step()
            recorder.flush()
            recorder.step()
            assert "alarms" not in dict(miniet.diagnose(path).not_judged)
            with pytest.raises(ClientError, match="space exceeded"):
                [client.put(b"/s3cret", b"s3cret" * 100_000) for _ in range(500)]
            recorder.step()
            recorder.flush()
            etcd.kill()
        recorder.step()
        assert collect(path).history.down_s
        etcd.spawn()  # with the alarm, it never reports itself healthy
        try:
            wait_until(probe.scrape, "the restart", 60)
            recorder.step()
        finally:
            etcd.kill()
    assert "s3cret" not in path.read_text()
    found = miniet.diagnose(path)
    assert found.findings[0].kind == "no-space"
    assert {"alarm", "gap", "restart"} <= {e.kind for e in found.timeline.events}
    log = found.timeline.points[2].ledger.entry(Part.RAFT_LOG)
    assert log.size_bytes > 10 * MIB
    assert [bool(d.heap) for d in collect(path).history.details] == [False, True, False]


@pytest.mark.etcd
def test_killed_recorder_of_a_metrics_port_leaves_a_readable_file(path, tmp_path):
    url = f"http://127.0.0.1:{free_ports(1)[0]}"
    command = [sys.executable, "-m", "miniet", "record", url, "--interval=100ms", "-o"]
    with RealEtcd(tmp_path / "data", f"--listen-metrics-urls={url}") as etcd:
        with subprocess.Popen([*command, path]) as process:
            try:
                wait_until(
                    lambda: path.exists() and path.read_text().count("\n[") > 3,
                    "samples",
                    120,
                )
            finally:
                process.kill()
        found = miniet.diagnose(path, etcd.client_url)
        assert (found.findings, len(found.timeline.points) > 3) == ([], True)
        write(other := tmp_path / "other.rec", simulate(60, 60))
        result = CliRunner().invoke(main, ["record", url, "-o", str(other), "--for=0"])
    assert result.exit_code == 2
    assert "the recording is of 1;" in result.output


def test_recordings_and_queries_keep_every_metric_that_the_doctor_reads(
    path, monkeypatch
):
    write(path, simulate(HOUR, 300, list_burst(HOUR, 300)))
    asked, get = set(), MetricSample.get

    def spy(sample, *names, **labels):
        asked.add((names, labels.get("grpc_method", "Range")))
        return get(sample, *names, **labels)

    monkeypatch.setattr(MetricSample, "get", spy)
    miniet.diagnose(path)
    kept = series.KEPT | set(CONTAINER_METRICS.values())
    # These only identify a whole scrape as miniet's; etcd does not export them.
    kept |= {"miniet_memory_items", "miniet_memory_payload_bytes"}
    assert [names for names, _ in asked if names and kept.isdisjoint(names)] == []
    assert {method for _, method in asked} <= set(series.METHODS)


def test_error_for_several_endpoints_suggests_running_one_recorder_per_member(path):
    endpoints = ",".join(f"127.0.0.1:{port}" for port in free_ports(2))
    result = CliRunner().invoke(main, ["record", endpoints, "-o", str(path)])
    assert "once for each member" in result.stderr


def test_wrong_password_is_refused_instead_of_recording_without_alarms(path):
    with miniet.Server(users={"root": "secret"}) as etcd:
        words = ["record", etcd.endpoint, "-o", str(path), "--for=0"]
        refused = CliRunner().invoke(main, [*words, "--user=root:wrong"])
        assert (refused.exit_code, path.exists()) == (2, False)
        assert "authentication failed" in refused.output
        assert CliRunner().invoke(main, [*words, "--user=root:secret"]).exit_code == 0
