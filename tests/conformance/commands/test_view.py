"""`miniet view` when its member dies in the middle of a reading."""

import math
from itertools import count

import pytest

import miniet
from miniet.client import ClientError, EtcdClient
from miniet.diagnosis.evidence import collect_members
from miniet.diagnosis.view.form import submit
from miniet.diagnosis.view.monitor import Monitor
from miniet.probe.pages import Pages
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(not find_binary("etcd", "3.6"), reason="needs etcd 3.6"),
]


class Outage:
    """Fails every call and page after the next `requests_left`."""

    def __init__(self, monkeypatch):
        self.requests_left = math.inf
        call, read = EtcdClient.call, Pages.read

        def failing_call(*arguments, **options):
            if self.has_begun():
                raise ClientError("connection refused", "UNAVAILABLE")
            return call(*arguments, **options)

        def failing_read(*arguments):
            return None if self.has_begun() else read(*arguments)

        monkeypatch.setattr(EtcdClient, "call", failing_call)
        monkeypatch.setattr(Pages, "read", failing_read)

    def has_begun(self):
        self.requests_left -= 1
        return self.requests_left < 0


def test_view_keeps_its_last_diagnosis_if_the_member_dies_during_a_refresh(
    tmp_path, monkeypatch
):
    etcd = RealEtcd(tmp_path / "data", binary=find_binary("etcd", "3.6"))
    with etcd, EtcdClient(etcd.client_url) as client:
        client.put_all((b"/%d" % n, bytes(999 * n)) for n in range(40))

        def collect(target, keys):
            return collect_members(etcd.client_url, keys=keys, interval_s=0)[0]

        monitor = Monitor(
            [collect(None, True)],
            collect,
            miniet.diagnose,
            named=[etcd.client_url],
            follows_cluster=False,
            interval_s=10,
        )
        (last,) = monitor.latest.members
        outage = Outage(monkeypatch)
        for answered in count():
            outage.requests_left = answered
            monitor.refresh(*monitor.targets())
            (member,) = monitor.latest.members
            if outage.requests_left >= 0:
                break
            assert member.diagnosis is last.diagnosis, answered
            assert monitor.latest.ages[0].is_stale

    assert answered > 3
    assert member.diagnosis is not last.diagnosis
    assert not monitor.latest.ages[0].is_stale
    # Only a member that is known to have no followers may keep so few.
    advice = submit(member.evidence, {"catch_up_count": "10"})["advice"]
    assert "--snapshot-catchup-entries=10" in advice
