"""Members compare their data, and find the one whose file was changed."""

from pathlib import Path
from typing import Any

import pytest

import miniet
from miniet.engine.requests import AlarmType
from tests.conformance.cluster.cluster import STEADY
from tests.support.api_client import ApiClient
from tests.support.served import wait_until
from tests.support.server_cluster import ServerCluster


def spoil(data_dir: Path) -> None:
    """Change a value in the file of a stopped member."""
    file = data_dir / "member/snap/db"
    sound = file.read_bytes()
    assert b"precious" in sound
    file.write_bytes(sound.replace(b"precious", b"previous"))


def corrupt_members(client: ApiClient) -> list[int]:
    alarms = client.call("Alarm", alarm=AlarmType.CORRUPT).alarms
    return [alarm.memberID for alarm in alarms]


@pytest.mark.parametrize(
    ("settings", "names_member"),
    [
        ({"corrupt_check_time_s": 0.1}, True),
        ({"corrupt_check_time_s": 0.1, "emulate": "3.5"}, False),
        (
            {"compact_hash_check_enabled": True, "compact_hash_check_time_s": 0.1},
            True,
        ),
    ],
    ids=["now", "now_as_3.5", "at_compaction"],
)
def test_corrupt_member_is_detected_at_startup_or_by_the_leader(
    tmp_path: Path, settings: dict[str, Any], names_member: bool
) -> None:
    with ServerCluster(tmp_path, **STEADY, **settings) as cluster:
        client, spoilt = cluster.clients[cluster.leader()], cluster.followers()[0]
        revision = client.put(b"key", b"precious")
        assert len(cluster.hashes()) == 1
        spoilt_id = cluster.id_of(spoilt)
        cluster.stop(spoilt)
        spoil(tmp_path / spoilt)
        cluster.configure(spoilt, initial_corrupt_check=True)
        with pytest.raises(
            miniet.StartError,
            match=f"{spoilt_id:x} found data inconsistency with peers",
        ):
            cluster.start([spoilt])
        cluster.configure(spoilt)
        cluster.start([spoilt])
        if "compact_hash_check_enabled" in settings:
            client.call("Compact", revision=revision)
        wait_until(lambda: bool(corrupt_members(client)), "there is an alarm")
        assert corrupt_members(client) == [spoilt_id if names_member else 0]
        assert client.refusal("Put", key=b"key").text == "etcdserver: corrupt cluster"
        for name in cluster.servers:
            assert corrupt_members(cluster.clients[name])  # waits until it has applied
            assert cluster.page(name, "/livez") == (200, "ok\n")
            status, text = cluster.page(name, "/readyz")
            assert status == 503
            assert "data_corruption failed: alarm activated: CORRUPT" in text
