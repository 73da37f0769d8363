"""The toy node as a program: its rows, its errors, its start and its stop."""

import json
import os
import re
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from miniet.client import ClientError, EtcdClient, SlowClient
from miniet.common.units import KIB, MIB
from miniet.node import grpc_server as toy_node
from miniet.pb.rpc_pb2 import RangeRequest
from tests.repository.docs.examples import ROOT
from tests.repository.docs.test_examples import TOY_NODE, assert_shows
from tests.support.api_client import ApiClient, CallRefused, path_of
from tests.support.binaries import find_binary
from tests.support.toy_node import COMMAND, ToyNode

SOURCE = (ROOT / "miniet/node/grpc_server.py").read_text("utf-8")


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with (
        ToyNode(tmp_path_factory.mktemp("toy")) as node,
        ApiClient(node.endpoint) as api,
    ):
        yield api


def changed_copy(directory, changes, name="my_node.py"):
    text = SOURCE
    for old, new in changes.items():
        assert text.count(old) == 1
        text = text.replace(old, new)
    copy = directory / name
    copy.parent.mkdir(exist_ok=True)
    copy.write_text(text)
    return ToyNode(directory, [sys.executable, copy])


def test_toy_node_imports_only_the_error_table_from_the_full_server():
    script = "import sys, miniet.node.grpc_server; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", script], text=True)
    loaded = re.findall(r"miniet\.((?:server|wire|wal|embedded)\S*)", modules)
    assert sorted(loaded) == ["server", "server.rpc", "server.rpc.rpc_errors"]


@pytest.mark.etcd
@pytest.mark.parametrize("release", ["3.4", "3.6"])
def test_documented_etcdctl_experiment_leaves_the_values_in_the_raft_log(
    release, tmp_path
):
    if not (binary := find_binary("etcdctl", release)):
        pytest.skip(f"no etcdctl {release}")

    def etcdctl(line, value=b""):
        words = [binary, f"--endpoints={node.endpoint}", *line.split()]
        return subprocess.check_output(words, input=value).decode()

    with ToyNode(tmp_path) as node:
        for _ in range(60):
            etcdctl("put key", os.urandom(MIB))
        status = json.loads(etcdctl("endpoint status --write-out=json"))
        etcdctl(f"compact {status[0]['Status']['header']['revision']}")
        assert node.row(entries=62)["file"] >= 60 * MIB
        etcdctl("defrag --cluster")
        row = node.row_where(lambda row: row["file"] < 60 * MIB)
        if row["mapped"] < row["file"]:  # the kernel may unmap pages at any time
            etcdctl("defrag --cluster")
            row = node.row()
        etcdctl("endpoint health")
        assert etcdctl("alarm list") == ""
    assert row["RSS"] > row["raft log"] == pytest.approx(60 * MIB, rel=0.001)
    assert row["file"] == row["mapped"] == pytest.approx(MIB, rel=0.2)
    assert max(map(len, node.printed.splitlines())) <= 80
    assert_shows(node.printed, TOY_NODE.output)


@pytest.mark.extended
def test_each_output_column_tracks_the_size_of_its_data_structure(tmp_path):
    with ToyNode(tmp_path) as node, EtcdClient(node.endpoint) as client:
        client.put_all((b"/k/%d" % n, b"") for n in range(200))
        row = node.row(entries=201)
        assert row["keyIndex"] > 30 * KIB > 3 * row["leases"]
        client.grant_all(600, range(1, 201))
        assert node.row(entries=401)["leases"] > 30 * KIB
        with SlowClient(node.endpoint) as slow, slow.watch("key") as events:
            revisions = [client.put("key", bytes(100 * KIB)) for _ in range(150)]
            assert node.row(entries=551)["watchers"] == pytest.approx(
                130 * 100 * KIB, rel=0.03
            )
            assert [next(events).revision for _ in revisions] == revisions
            client.put_all((b"key", bytes(100 * KIB)) for _ in range(20))
            assert node.row(entries=571)["watchers"] > MIB
        while node.row()["watchers"] > 10 * KIB:  # closing the stream frees the events
            pass


@pytest.mark.extended
def test_snapshot_truncates_the_log_to_the_catchup_entries(tmp_path):
    with (
        changed_copy(tmp_path, {"ENTRIES = 5_000": "ENTRIES = 10"}) as node,
        EtcdClient(node.endpoint) as client,
    ):
        client.put_all((b"key", bytes(50 * KIB)) for _ in range(99))
        node.row(entries=100)
        client.put("key", bytes(50 * KIB))
        assert node.row(entries=10)["raft log"] == pytest.approx(500 * KIB, rel=0.05)


@pytest.mark.extended
def test_expired_lease_deletes_its_key(client):
    events = client.watch()
    assert events.created(key=b"leased").created
    client.put(b"leased", lease=client.grant(2))
    put, delete = events.events(2)
    assert (put.type, delete.type) == (put.PUT, delete.DELETE)


@pytest.mark.parametrize("call", ["MemberAdd", "LeaseLeases", "Lock"])
def test_error_for_an_unsupported_request_suggests_miniet_serve(client, call):
    before = client.status().raftIndex
    error = client.refusal(call)
    assert error.code == "UNIMPLEMENTED"
    assert error.text.endswith(f"{call}; use `miniet serve`")
    assert client.status().raftIndex == before


@pytest.mark.parametrize("option", [{"filters": [0]}, {"progress_notify": True}])
def test_unsupported_watch_option_ends_the_stream(client, option):
    with pytest.raises(CallRefused, match=r"UNIMPLEMENTED.*miniet serve"):
        client.watch().created(key=b"a", **option)


def test_alarm_cannot_be_raised(client):
    assert client.refusal("Alarm", action=1, alarm=1).code == "UNIMPLEMENTED"


def test_malformed_request_is_rejected(client):
    assert client.attempt(path_of("Put"), b"\xff").code == "INTERNAL"
    assert client.put(b"a")


@pytest.mark.extended
@pytest.mark.parametrize("protobuf", ["default", "python"])
def test_unread_range_responses_are_measured_even_if_the_script_is_renamed(
    protobuf, tmp_path, monkeypatch
):
    if protobuf == "python":
        monkeypatch.setenv("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", protobuf)
    with changed_copy(tmp_path, {}, "raft/my node.py") as node:
        with SlowClient(node.endpoint) as slow:
            slow.put_all((b"k%d" % n, bytes(MIB)) for n in range(15))
            before = node.row_where(lambda row: row["file"] >= 15 * MIB)
            request = RangeRequest(key=b"k", range_end=b"l")
            reads = [slow.send_range(request) for _ in range(3)]
            row = node.row_where(lambda row: row["responses"] >= 45 * MIB)
            assert row["responses"] < 47 * MIB
            assert row["raft log"] == pytest.approx(15 * MIB, rel=0.01)
            assert row["mapped"] == pytest.approx(15 * MIB, rel=0.1)
            assert row["RSS"] - before["RSS"] < (2 * 45 + 15 + 20) * MIB
            reads[0]()
            node.row_where(lambda row: row["responses"] < 32 * MIB)
        node.row_where(lambda row: row["responses"] < MIB)  # the client has gone


@pytest.mark.extended
def test_idle_node_prints_no_new_table_rows(tmp_path):
    pause = "await asyncio.sleep(max(1, 2 * (clock.monotonic() - began)))"
    hurried = 'print("measured", flush=True); await asyncio.sleep(0.01)'
    with changed_copy(tmp_path, {pause: hurried}) as node:
        with EtcdClient(node.endpoint) as client:
            client.put_all((b"/k/%d" % n, bytes(KIB)) for n in range(20))
        node.row(entries=21)
        lines = [node.process.stdout.readline() for _ in range(60)]
    assert set(lines[30:]) == {"measured\n"}


@pytest.mark.extended
def test_unavailable_size_is_printed_as_a_dash(tmp_path):
    no_process = {"read_process(mapped_path=backend_path)": "read_process(2**30)"}
    with changed_copy(tmp_path, no_process) as node:
        row = node.row()
    assert [name for name in row if row[name] is None] == ["mapped", "RSS"]


@pytest.mark.extended
@pytest.mark.parametrize("code", ["self._handle", "stream.take", "stream.create"])
def test_bug_in_a_handler_fails_the_call_with_a_traceback(code, tmp_path):
    node = changed_copy(tmp_path, {f"{code}(": f"{code}_typo("})
    try:
        with EtcdClient(node.endpoint) as client:
            with pytest.raises(ClientError, match="_typo"), client.watch("key"):
                client.put("key")
            assert client.status().leader == 1
    finally:
        node.stop()
    assert re.search(rf'my_node.py", line \d+, in .*\n.*{code}_typo', node.printed)


@pytest.mark.extended
@pytest.mark.parametrize("code", ["text.rjust", "node.advance"])
def test_bug_outside_a_handler_crashes_the_node_with_a_traceback(code, tmp_path):
    copy = tmp_path / "my_node.py"
    copy.write_text(SOURCE.replace(f"{code}(", f"{code}_typo("))
    done = subprocess.run(
        [sys.executable, copy, "localhost:0"],
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == 1
    assert re.search(rf'my_node.py", line \d+, in .*\n.*{code}_typo', done.stderr)


@pytest.mark.extended
def test_client_disconnects_print_no_errors(tmp_path):
    with ToyNode(tmp_path) as node:
        for count in range(40):
            with SlowClient(node.endpoint) as slow, slow.watch("k", start_revision=1):
                slow.put("k", bytes(200 * KIB))
                for key in [b"k", b"", b"missing"] * (count % 5):
                    slow.send_range(RangeRequest(key=key))
        node.row(entries=41)
    for line in node.printed.splitlines()[2:]:
        assert re.fullmatch(r"[-\d. ]+|entries .*", line)


@pytest.mark.extended
def test_second_ctrl_c_prints_the_traceback_of_an_endless_loop(tmp_path):
    loop = 'print("looping", flush=True)\n        while True: pass'
    node = changed_copy(tmp_path, {"return response\n": f"{loop}\n"})
    with EtcdClient(node.endpoint) as client, ThreadPoolExecutor() as pool:
        pool.submit(client.put, "key")
        assert "looping\n" in node.process.stdout
        while node.process.poll() is None:
            node.process.send_signal(signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                node.process.wait(2)
    node.stop()
    assert "while True: pass" in node.printed


@pytest.mark.extended
def test_help_is_the_docstring():
    assert subprocess.check_output([*COMMAND, "--help"], text=True) == toy_node.__doc__


def start_error(address, directory):
    environment = os.environ | {"TMPDIR": str(directory)}
    done = subprocess.run(
        [*COMMAND, address], env=environment, capture_output=True, text=True, timeout=60
    )
    assert (done.returncode, list(directory.iterdir())) == (1, [])
    (line,) = done.stderr.splitlines()
    return line


@pytest.mark.extended
@pytest.mark.parametrize("is_shared", [False, True])
def test_port_in_use_is_an_error(is_shared, tmp_path):
    with socket.create_server(("127.0.0.1", 0), reuse_port=is_shared) as other:
        address = f"localhost:{other.getsockname()[1]}"
        assert "already in use" in start_error(address, tmp_path)


@pytest.mark.extended
@pytest.mark.parametrize("address", ["--port", "2379", "localhost:99999"])
def test_invalid_address_is_an_error(address, tmp_path):
    assert "HOST:PORT" in start_error(address, tmp_path)


@pytest.mark.extended
@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGHUP"])
def test_signal_leaves_no_file(name, tmp_path):
    with ToyNode(tmp_path) as node, EtcdClient(node.endpoint) as client:
        client.put("key", "value")
        assert list(tmp_path.iterdir())
        with client.watch("key"):
            node.process.send_signal(signal.Signals[name])
            node.process.wait()
    assert not list(tmp_path.iterdir())


@pytest.mark.extended
def test_repeated_signals_under_load_leave_no_file_or_traceback(tmp_path):
    node = ToyNode(tmp_path)
    with (
        SlowClient(node.endpoint) as client,
        client.watch("key"),
        ThreadPoolExecutor() as pool,
    ):
        for _ in range(4):
            pool.submit(
                client.put_all, [(b"key", bytes(20 * KIB))] * 10_000, in_flight=1
            )
        while node.row()["watchers"] < 100 * KIB:
            pass
        while node.process.poll() is None:
            node.process.terminate()
            with suppress(subprocess.TimeoutExpired):
                node.process.wait(0.001)
    assert "Traceback" not in node.process.communicate()[0]
    assert not list(tmp_path.iterdir())
