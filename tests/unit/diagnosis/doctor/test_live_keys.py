"""Before a larger quota, the doctor names the live keys and asks about a leak."""

import os
import urllib.request

import pytest

import miniet
from miniet.client import ClientError, EtcdClient
from miniet.diagnosis.evidence import collect
from tests.support.real_etcd import ETCD, RealEtcd
from tests.unit.diagnosis.doctor.members import first, read

FULL = """\
etcd_server_version{server_version="3.5.33"} 1
etcd_server_has_leader 1
etcd_server_quota_backend_bytes 2.5e+07
etcd_mvcc_db_total_size_in_bytes 2.4e+07
etcd_mvcc_db_total_size_in_use_in_bytes 2.4e+07
"""


def assert_asks_before_the_quota(finding):
    steps = " ".join(step.text for step in finding.steps)
    assert steps.index("a leak?") < steps.index("quota-backend-bytes")
    assert " del " not in finding.command


def test_doctor_advises_listing_key_prefixes_before_raising_the_quota():
    finding = first(read(FULL))
    assert_asks_before_the_quota(finding)
    assert finding.command.index("miniet keys") < finding.command.index("--quota")


@pytest.mark.etcd
@pytest.mark.skipif(ETCD is None, reason="needs etcd")
def test_doctor_finds_the_leaking_prefix_from_each_kind_of_evidence(tmp_path):
    named = r"Largest prefixes of the live keys: /leak\x1b$(x)/ ("
    etcd = RealEtcd(tmp_path / "data", f"--quota-backend-bytes={4 << 20}")
    with etcd, EtcdClient(etcd.client_url, timeout_s=60) as client:
        client.put(b"/small/key", b"value")
        pairs = ((b"/leak\x1b$(x)/%d" % n, os.urandom(3000)) for n in range(100_000))
        with pytest.raises(ClientError, match="space exceeded"):
            client.put_all(pairs, in_flight=4)
        urllib.request.urlopen(f"{etcd.client_url}/v3/maintenance/hash", b"{}").close()
        found = [
            first(collect(etcd.client_url, interval_s=0, remote=remote))
            for remote in (False, True)
        ]
    found.append(miniet.diagnose(etcd.data_dir).findings[0])
    for finding in found:
        assert named in " ".join(finding.evidence)
        assert "leak" not in finding.command
        assert_asks_before_the_quota(finding)
    snapshot = tmp_path / "backup.db"
    snapshot.write_bytes((etcd.data_dir / "member/snap/db").read_bytes())
    assert named in " ".join(miniet.diagnose(snapshot).findings[0].evidence)
