"""Run the doctor, follow its steps, and run it again: the problem must be gone."""

import os
from contextlib import suppress

import pytest

import miniet
from miniet.client import ClientError
from miniet.common.units import size
from miniet.diagnosis.evidence import collect
from miniet.memory.parts import Part
from miniet.pb.rpc_pb2 import HashRequest, HashResponse
from tests.integration.advice.cluster import Cluster
from tests.integration.advice.full_backends import (
    STOPPED_VIEWS,
    Plan,
    connect,
    fill,
    prepare,
    stop,
)
from tests.integration.advice.patient import Patient
from tests.integration.advice.reader import Reader, quota_of
from tests.support.binaries import find_binary
from tests.support.served import wait_until

pytestmark = [pytest.mark.etcd, pytest.mark.timeout(300)]
QUICK_SEEDS = (0, 6)
SEEDS = (*range(20), *range(100, 120), *range(1000, 1030), *range(2000, 2020))


def require(release):
    if not (find_binary("etcd", release) and find_binary("etcdctl", "3.4")):
        pytest.skip(f"no etcd {release} with an etcdctl 3.4")


def cases():
    for seed in SEEDS:
        marks = [] if seed in QUICK_SEEDS else [pytest.mark.slow]
        yield pytest.param(Plan.of(seed), marks=marks, id=f"seed{seed}-{Plan.of(seed)}")


def read(etcd, **options):
    """Return all keys and values, once the member has a leader."""
    found = []

    def has_read():
        with suppress(ClientError), connect(etcd) as client:
            found.append(client.range(b"/", b"0", **options).kvs)
        return found

    wait_until(has_read, "a read succeeds", 30.0)
    return {pair.key: pair.value for pair in found[0]}


@pytest.mark.parametrize("plan", list(cases()))
def test_advised_steps_clear_the_nospace_alarm(plan, tmp_path):
    require(plan.release)
    patient = (Patient if plan.member_count == 1 else Cluster)(plan.release, tmp_path)
    prepare(plan, patient)
    with patient:
        fill(plan, patient)
        full = patient.etcds[-1]
        kept, quotas = read(full), list(map(quota_of, patient.etcds))
        reader = Reader(patient, plan.view, tmp_path)
        examined = patient.etcds[0]
        if plan.view in STOPPED_VIEWS:
            examined = full
            stop(plan, full)
        # Pages can take over twice the size of their values.
        live_share = sum(map(len, kept.values())) / quota_of(full)
        may_need_quota = plan.cause == "live-keys" or (
            plan.cause == "mixed" and live_share > 0.25
        )

        finding = reader.examine(examined)
        assert finding is not None
        evidence = " ".join(finding.evidence)
        if plan.view in ("host", "directory-and-settings") and plan.change != "raised":
            assert f"its quota is {size(quota_of(full))}" in evidence
        if live_share < 0.55:
            assert "Live keys fill it" not in evidence
        reader.follow(finding, examined)

        assert max(reader.starts.values(), default=0) <= 1
        assert read(full) == kept
        if plan.change == "raised" and plan.cause != "free-pages":
            assert read(full, revision=2)  # no history was discarded
        for etcd, before in zip(patient.etcds, quotas, strict=True):
            assert quota_of(etcd) >= before
            if not may_need_quota:
                assert quota_of(etcd) == before
            read(etcd)
            with connect(etcd) as client:
                client.put(b"afterwards", bytes(plan.value_bytes))
        for again in filter(None, map(reader.examine, patient.etcds)):
            # From 3.6 on, etcd's metric can outlast the alarm.
            assert (plan.view, again.confidence) == ("scrape", "possible")
            assert all(" alarm " in step.text for step in again.steps)


def test_quota_and_auto_compaction_are_advised_before_alarm_disarm(tmp_path):
    require("3.6")
    # The quota applies to the committed size, so periodic commits would decide how much
    # history there is.
    flags = f"--quota-backend-bytes={8 << 20}", "--backend-batch-interval=1h"
    with Patient("3.6", tmp_path, *flags) as patient:
        (etcd,) = patient.etcds
        with patient.client() as client:
            for number in range(100):
                client.put(b"/%d" % min(number, 60), os.urandom(100_000))
            client.call("Maintenance/Hash", HashRequest(), HashResponse)  # commits
            with pytest.raises(ClientError, match="space exceeded"):
                client.put(b"/60")
        running = miniet.diagnose(collect(patient.endpoint, interval_s=0)).findings[0]
        etcd.stop()  # commits the alarm
    stopped = miniet.diagnose(etcd.data_dir).findings[0]
    for finding in (running, stopped):
        steps = " ".join(step.text for step in finding.steps)
        assert steps.index("--quota-backend-bytes") < steps.index("alarm disarm")
        assert steps.index("--auto-compaction") < steps.index("alarm disarm")


@pytest.mark.slow
@pytest.mark.parametrize("release", ["3.5", "3.6", "3.7"])
def test_doctor_does_not_advise_raft_flags_again_once_they_are_applied(
    release, tmp_path
):
    def raft_log():
        patient.capture()  # collects garbage, so that the profile is current
        findings = miniet.diagnose(collect(patient.endpoint, interval_s=0)).findings
        return next((each for each in findings if each.kind == "raft-log"), None)

    def write(count):
        with patient.client() as client:
            pairs = ((b"/%d" % (n % 40), os.urandom(100_000)) for n in range(count))
            client.compact(client.put_all(pairs, in_flight=4))
            client.defragment()

    require(release)
    with Patient(release, tmp_path) as patient:
        write(1200)
        patient.restart(raft_log().command.split())
        again = raft_log()
        assert again is None or not again.command
        write(400)
        assert raft_log() is None


def test_wal_bytes_of_a_multi_key_txn_are_not_attributed_to_its_first_key(tmp_path):
    require("3.6")
    with Patient("3.6", tmp_path) as patient, patient.client() as client:
        client.put_together((b"/batch/%d" % n, bytes(4000)) for n in range(20))
        client.put_together([(b"/single/key", bytes(4000))])
        wal = collect(patient.endpoint, interval_s=0).wal
    assert [share.name for share in wal.by_key] == ["/single/key"]
    assert [share.name for share in wal.by_prefix] == ["/single/"]
    assert wal.batches[0].size_bytes > 20 * 4000  # the memory limit covers it


@pytest.mark.slow
@pytest.mark.parametrize("release", ["3.5", "3.6", "3.7"])
def test_doctor_reports_no_unexplained_memory_after_the_advised_restart(
    release, tmp_path
):
    def findings():
        evidence = collect(patient.endpoint, interval_s=0, pprof=False)
        return miniet.diagnose(evidence).findings

    def write(count, value):
        with patient.client() as client:
            client.compact(client.put_all([(b"/key", value)] * count, in_flight=8))

    require(release)
    with Patient(release, tmp_path) as patient:
        for _ in range(10):
            write(500, bytes(30_000))
        patient.restart(findings()[0].command.split())
        for count in (1, 1200):
            write(count, b"small")
            assert "unexplained" not in [each.kind for each in findings()]


@pytest.mark.slow
@pytest.mark.parametrize("release", ["3.6", "3.7"])
def test_memory_spike_from_wal_replay_is_not_counted_as_live_raft_log(
    release, tmp_path
):
    require(release)
    with Patient(release, tmp_path, "--snapshot-catchup-entries=100") as patient:
        with patient.client() as client:
            client.put_all([(b"/key", bytes(100_000))] * 2000, in_flight=8)
        patient.restart([])
        ledger = miniet.diagnose(collect(patient.endpoint, interval_s=0)).ledger
    assert ledger.size(Part.RAFT_LOG) < 300 * 100_000
    assert ledger.size(Part.UNEXPLAINED) < 300 * 100_000
    assert ledger.spike.suspects[0].part is Part.RAFT_LOG
