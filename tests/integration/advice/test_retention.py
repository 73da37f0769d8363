"""A real etcd fills its quota in bursts, and then gets the advised settings."""

import re
import signal
import subprocess
import sys
import time
from contextlib import contextmanager
from random import Random

import pytest

import miniet
from miniet.client import ClientError
from miniet.common.units import MIB
from miniet.diagnosis.evidence import collect
from tests.integration.advice.patient import Patient
from tests.support.binaries import find_binary
from tests.support.served import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.etcd, pytest.mark.timeout(3600)]

QUOTA_BYTES = 16 * MIB
BURST_S, PERIOD_S = 10, 30


def seconds_until_nospace(patient, bytes_per_s, limit_s):
    """Rewrite a few keys in bursts; return None if no write is rejected."""
    rng, began_s, written_bytes = Random(bytes_per_s), time.monotonic(), 0
    with patient.client() as client:
        while (elapsed_s := time.monotonic() - began_s) < limit_s:
            value = rng.randbytes(rng.choice([300, 4000, 12_000, 40_000]))
            try:
                client.put(f"/groups/{rng.randrange(8)}", value)
            except ClientError as error:
                if "database space exceeded" not in str(error):
                    raise
                return elapsed_s
            written_bytes += len(value)
            periods, share = divmod(written_bytes / bytes_per_s / PERIOD_S, 1)
            time.sleep(max(0, periods * PERIOD_S + share * BURST_S - elapsed_s))
    return None


@contextmanager
def recording(endpoint, path):
    command = [sys.executable, "-m", "miniet", "record", endpoint, "-o", path]
    with subprocess.Popen(command) as recorder:
        try:
            wait_until(path.exists, "the recording begins", 60.0)
            yield
            time.sleep(6)  # for a sample of the full backend
        finally:
            recorder.send_signal(signal.SIGINT)


@pytest.mark.parametrize(
    ("release", "fill_s", "raises_quota"),
    [("3.5", 60, False), ("3.6", 60, True), ("3.4", 450, True)],
)
def test_nospace_returns_only_without_the_advised_quota(
    tmp_path, release, fill_s, raises_quota
):
    if not find_binary("etcd", release):
        pytest.skip(f"needs etcd {release}")
    rate, path = QUOTA_BYTES // fill_s, tmp_path / "etcd.rec"
    with Patient(release, tmp_path, f"--quota-backend-bytes={QUOTA_BYTES}") as patient:
        with recording(patient.endpoint, path):
            time.sleep(50)  # lowers the mean since startup
            assert seconds_until_nospace(patient, rate, 2 * fill_s)
        assert "quota-backend-bytes" not in str(patient.diagnose()["no-space"]["steps"])
        report = miniet.diagnose(collect(patient.endpoint, str(path))).to_json()
        [finding] = [each for each in report["findings"] if each["kind"] == "no-space"]
        assert "--auto-compaction-retention=5m" in finding["command"]
        steps = " ".join(step["text"] for step in finding["steps"])
        [quota] = re.findall(r"quota-backend-bytes of at least (\d+)", steps)
        if raises_quota:
            patient.restart([f"--quota-backend-bytes={quota}"])
        for step in finding["steps"]:
            patient.follow(step)
        # The first compaction comes after one retention, and frees nothing yet.
        again_s = seconds_until_nospace(patient, rate, 3.2 * 300)
    assert (again_s is None) == raises_quota, steps
