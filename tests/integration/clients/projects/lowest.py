"""Uses each of miniet's dependencies at least once."""

import json
import subprocess
import sys
from urllib.request import urlopen

import pytest
from websockets.sync.client import connect


@pytest.mark.etcd_memory("1 MiB")
def test_grpc(etcd):
    client = etcd.client()
    client.put("a", "1", lease=client.lease(60))
    assert client.txn(compare={"a": "1"}, success={"b": "2"}).succeeded
    with client.watch("a") as events:
        etcd.advance(60)
        assert next(events).type == "DELETE"


@pytest.mark.parametrize("count", [1, 2000])
def test_gateway(etcd, count):
    etcd.load({f"a{n}": bytes(500) for n in range(count)})
    everything = b'{"key": "AA==", "range_end": "AA=="}'
    with urlopen(f"http://{etcd.endpoint}/v3/kv/range", everything) as response:
        assert len(json.load(response)["kvs"]) == count


def test_websocket(etcd):
    with connect(f"ws://{etcd.endpoint}/v3/watch", proxy=None) as socket:
        socket.send('{"create_request": {"key": "YQ=="}}')
        assert json.loads(socket.recv())["result"]["created"]


def test_disk_auth_and_snapshot(etcd_factory, tmp_path):
    etcd = etcd_factory(tmp_path / "data", users={"app": "secret"})
    etcd.client("app").put("a", "1")
    etcd.stop()
    etcd.start()
    etcd.save(tmp_path / "backup.db")
    assert etcd_factory(snapshot=tmp_path / "backup.db").dump() == {"a": "1"}


def test_commands(etcd):
    for words in (["doctor", etcd.endpoint], ["predict", "--puts=10"]):
        command = [sys.executable, "-m", "miniet", *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert "MiB" in done.stdout, done.stderr
        assert "Traceback" not in done.stderr
