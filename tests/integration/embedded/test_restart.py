"""`restart()` keeps the data and the port, with or without a data directory."""

import pytest

import miniet
from miniet.client import ClientError


@pytest.mark.extended
@pytest.mark.parametrize("is_on_disk", [False, True])
def test_restart_keeps_the_keys_old_revisions_leases_and_port(
    process, tmp_path, is_on_disk
):
    with miniet.Server(tmp_path if is_on_disk else None, process=process) as etcd:
        endpoint, client = etcd.endpoint, etcd.client()
        first = client.put("hot", "first")
        etcd.load({f"/{n}": "v" * n for n in range(250)})  # past a raft snapshot
        client.put("hot", "last", lease=client.lease(60))
        etcd.advance(50)
        before, data = client.status(), etcd.dump()
        with client.watch("hot") as events:
            etcd.restart()
            with pytest.raises(ClientError):
                next(events)
        etcd.restart()
        after = client.status()
        assert (etcd.endpoint, etcd.dump()) == (endpoint, data)
        assert after.header.member_id == before.header.member_id
        assert after.raftTerm == before.raftTerm + 2
        assert client.get("hot", revision=first) == b"first"
        assert client.put("next") == before.header.revision + 1
        etcd.advance(50)
        assert client.get("hot") == b"last"
        etcd.advance(20)
        assert client.get("hot") is None


@pytest.mark.extended
def test_reset_works_before_and_after_a_restart(frozen):
    frozen.load({"a": "1"})
    frozen.restart()
    frozen.reset()
    assert frozen.client().put("b", "2") == 2
    frozen.restart()
    assert frozen.dump() == {"b": "2"}


def test_restart_keeps_users_and_does_not_reload_the_snapshot(tmp_path):
    with miniet.Server(users={"app": "x"}) as etcd:
        etcd.load({"saved": "1"})
        etcd.save(tmp_path / "backup.db")
        etcd.restart()
        assert etcd.client("app").get("saved") == b"1"
        with pytest.raises(ClientError):
            etcd.client("").get("saved")
    with miniet.Server(snapshot=tmp_path / "backup.db") as etcd:
        etcd.load({"later": "2"})
        etcd.restart()
        assert etcd.dump() == {"saved": "1", "later": "2"}
        etcd.reset()
        assert etcd.dump() == {"saved": "1"}


def test_restart_ends_injected_faults_but_keeps_recording_calls(frozen):
    with frozen.recording("Put") as calls, frozen.failing("Put"):
        frozen.restart()
        frozen.client().put("a")
    assert [call.code for call in calls] == ["OK"]


def test_stop_after_a_restart_discards_the_data():
    with miniet.Server() as etcd:
        etcd.load({"a": "1"})
        etcd.restart()
        path = etcd._server._member.backend.path
    assert not path.exists()
    with pytest.raises(miniet.NotRunningError):
        etcd.restart()
    with etcd:
        assert etcd.dump() == {}
