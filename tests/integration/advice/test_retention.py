"""A real etcd fills its quota at a steady rate, and then gets the advised retention."""

import re
import time
from random import Random

import pytest

from miniet.client import ClientError
from miniet.common.units import MIB, parse_seconds
from tests.integration.advice.patient import Patient
from tests.support.binaries import find_binary

pytestmark = [pytest.mark.slow, pytest.mark.etcd, pytest.mark.timeout(3600)]

QUOTA_BYTES = 16 * MIB


def seconds_until_nospace(patient, bytes_per_s, limit_s):
    """Rewrite a few keys with mixed sizes; return None if no write is rejected."""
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
            time.sleep(max(0, written_bytes / bytes_per_s - elapsed_s))
    return None


@pytest.mark.parametrize(
    ("release", "fill_s", "raises_quota", "is_warned"),
    [
        ("3.5", 10, False, True),
        ("3.6", 60, True, True),
        ("3.4", 450, True, True),
        ("3.6", 1700, False, False),
    ],
)
def test_nospace_returns_only_if_the_report_warned_of_it(
    tmp_path, release, fill_s, raises_quota, is_warned
):
    if not find_binary("etcd", release):
        pytest.skip(f"needs etcd {release}")
    rate = QUOTA_BYTES // fill_s
    with Patient(release, tmp_path, f"--quota-backend-bytes={QUOTA_BYTES}") as patient:
        filled_s = seconds_until_nospace(patient, rate, 2 * fill_s)
        finding = patient.diagnose()["no-space"]
        evidence = " ".join(finding["evidence"])
        count, unit = re.search(r"room for (\d+) (s|m)", evidence).groups()
        assert parse_seconds(count + unit) == pytest.approx(filled_s, rel=0.4, abs=5)
        assert "--auto-compaction-retention=5m" in finding["command"]
        steps = " ".join(step["text"] for step in finding["steps"])
        assert ("write less" in steps) == is_warned
        for step in finding["steps"]:
            quota = re.search(r"quota-backend-bytes of at least (\d+)", step["text"])
            if quota and raises_quota:
                patient.restart([f"--quota-backend-bytes={quota[1]}"])
            patient.follow(step)
        # The first compaction comes after one retention, and frees nothing yet.
        again_s = seconds_until_nospace(patient, rate, 3.2 * 300)
    assert (again_s is not None) == (is_warned and not raises_quota), steps
