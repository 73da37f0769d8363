"""`miniet.Server`: a member on a thread of this process."""

import asyncio
import gc
import os
import socket
import subprocess
import sys
import tempfile
import threading
import warnings
from collections.abc import Iterator
from pathlib import Path

import pytest

import miniet
from miniet.client.slow import SlowClient
from miniet.common import directories
from miniet.memory import tracing
from miniet.raft import MemoryStorage
from miniet.releases import release_of
from miniet.server.transport.listening import listen
from tests.support.api_client import ApiClient
from tests.support.proc import needs_proc
from tests.support.served import wait_until


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The directory in which memory-only servers make theirs."""
    directory = tmp_path / "temporary"
    directory.mkdir()

    def make_here(prefix: str, dir: str | None) -> str:
        return tempfile.mkdtemp(prefix=prefix, dir=directory)

    monkeypatch.setattr(directories, "mkdtemp", make_here)
    return directory


@pytest.fixture(autouse=True)
def no_thread_is_left() -> Iterator[None]:
    before = set(threading.enumerate())
    yield
    # Those of the client end soon after it; grpcio keeps one for the whole process.
    wait_until(
        lambda: all(
            "_poll_wrapper" in thread.name
            for thread in set(threading.enumerate()) - before
        ),
        "no thread is left",
    )


ANY_PORT = "http://127.0.0.1:0"


def listener() -> tuple[socket.socket, int]:
    """Take a port of the loopback address."""
    taken = socket.create_server(("127.0.0.1", 0))
    return taken, taken.getsockname()[1]


def config(port: int = 0, **settings: object) -> miniet.Config:
    return miniet.Config(
        listen_client_urls=(f"http://127.0.0.1:{port}",),
        **settings,  # type: ignore[arg-type]
    )


# ---- starting and stopping


@pytest.mark.extended
def test_server_can_be_started_and_stopped_many_times(temporary: Path) -> None:
    etcd = miniet.Server()
    for _ in range(20):
        with etcd, ApiClient(etcd.endpoint) as client:
            assert client.put(b"k") == 2
        assert list(temporary.iterdir()) == []


def test_two_servers_have_separate_ports_and_data() -> None:
    with miniet.Server() as one, miniet.Server() as other:
        assert one.port != other.port
        with ApiClient(one.endpoint) as client, ApiClient(other.endpoint) as elsewhere:
            client.put(b"k", b"one")
            assert elsewhere.get(b"k") is None


def test_second_start_raises_and_the_server_keeps_running() -> None:
    with miniet.Server() as etcd:
        with pytest.raises(miniet.StartError, match="already running"):
            etcd.start()
        with ApiClient(etcd.endpoint) as client:
            client.put(b"k")


@pytest.mark.extended
def test_start_does_not_import_the_status_page_libraries() -> None:
    code = """
import sys, miniet
with miniet.Server():
    assert not {"prometheus_client", "http.server"} & sys.modules.keys()
"""
    subprocess.run([sys.executable, "-c", code], check=True, timeout=30)


def test_stop_is_idempotent() -> None:
    etcd = miniet.Server()
    etcd.stop()
    etcd.start()
    etcd.stop()
    etcd.stop()


def test_stopped_server_raises_not_running_error() -> None:
    etcd = miniet.Server()
    with etcd:
        assert etcd.endpoint == f"127.0.0.1:{etcd.port}"
        assert etcd.client_urls == (f"http://{etcd.endpoint}",)
    for ask in (lambda: etcd.endpoint, lambda: etcd.port, etcd.statistics, etcd.reset):
        with pytest.raises(miniet.NotRunningError):
            ask()
    assert etcd.client_urls == etcd.metrics_urls == ()


def test_exception_in_the_block_propagates_and_stops_the_server(
    temporary: Path,
) -> None:
    etcd = miniet.Server()
    with pytest.raises(ZeroDivisionError), etcd:
        1 / 0  # noqa: B018
    assert list(temporary.iterdir()) == []
    assert etcd.client_urls == ()


def test_port_is_free_after_a_stop() -> None:
    with miniet.Server() as etcd:
        port = etcd.port
    with (
        miniet.Server(config=config(port)) as again,
        ApiClient(again.endpoint) as client,
    ):
        client.put(b"k")


def test_clients_reconnect_to_a_restarted_server(tmp_path: Path) -> None:
    etcd = miniet.Server(tmp_path, config=config(listen_metrics_urls=(ANY_PORT,)))
    with etcd, ApiClient(etcd.endpoint) as client:
        client.put(b"k")
        urls = etcd.client_urls, etcd.metrics_urls
        etcd.stop()
        etcd.start()
        assert (etcd.client_urls, etcd.metrics_urls) == urls
        client.send("Put", client.request("Put", key=b"k"), wait=True)
        assert client.put(b"k") == 4


def test_connection_opened_before_startup_is_served() -> None:
    listening = listen([ANY_PORT])
    address = listening[0].sockets[0].getsockname()

    async def main() -> bytes:
        with socket.create_connection(address) as early:
            early.sendall(b"GET /version HTTP/1.0\r\n\r\n")
            etcd = miniet.AsyncServer()
            await etcd.start(listening)
            try:
                return await asyncio.to_thread(early.recv, 100)
            finally:
                await etcd.stop()

    assert asyncio.run(main()).startswith(b"HTTP/1.1 200 ")


def test_serve_command_module_does_not_import_the_engine_lmdb_or_protobuf() -> None:
    code = """
import sys
import miniet.cli.serve
print([name for name in ("lmdb", "google", "miniet.engine") if name in sys.modules])
"""
    run = [sys.executable, "-c", code]
    assert subprocess.check_output(run, text=True, timeout=30) == "[]\n"


@pytest.mark.parametrize("host", ["0.0.0.0", "[::]"])
def test_wildcard_address_listens_on_ipv4_and_ipv6(host: str) -> None:
    if not socket.has_dualstack_ipv6():
        pytest.skip("there is no IPv6 here")
    settings = miniet.Config(listen_client_urls=(f"http://{host}:0",))
    with miniet.Server(config=settings) as etcd:
        for address in ("127.0.0.1", "[::1]"):
            with ApiClient(f"{address}:{etcd.port}") as client:
                client.put(b"k")


def test_server_listens_on_an_ipv6_address() -> None:
    settings = miniet.Config(
        listen_client_urls=("http://[::1]:0",), listen_metrics_urls=("http://[::1]:0",)
    )
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("there is no IPv6 here")
    with miniet.Server(config=settings) as etcd, ApiClient(etcd.endpoint) as client:
        assert etcd.endpoint == f"[::1]:{etcd.port}"
        assert etcd.metrics_urls[0].startswith("http://[::1]:")
        client.put(b"k")


# ---- starts that fail


def test_port_in_use_fails_startup_and_leaves_no_files(temporary: Path) -> None:
    taken, port = listener()
    with taken, pytest.raises(miniet.StartError, match=str(port)):
        miniet.Server(config=config(port)).start()
    assert list(temporary.iterdir()) == []


@pytest.mark.parametrize("flag", ["listen_client_urls", "listen_metrics_urls"])
def test_failed_startup_releases_the_other_ports(temporary: Path, flag: str) -> None:
    taken, port = listener()
    free, free_port = listener()
    free.close()
    urls: dict[str, tuple[str, ...]] = {
        "listen_client_urls": (f"http://127.0.0.1:{free_port}",)
    }
    urls[flag] = (*urls.get(flag, ()), f"http://127.0.0.1:{port}")
    with taken, pytest.raises(miniet.StartError):
        miniet.Server(config=miniet.Config(**urls)).start()  # type: ignore[arg-type]
    assert list(temporary.iterdir()) == []
    socket.create_server(("127.0.0.1", free_port)).close()


def test_data_directory_that_is_a_file_fails_startup(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("mine")
    etcd = miniet.Server(file)
    with pytest.raises(miniet.StartError, match="file"):
        etcd.start()
    assert file.read_text() == "mine"
    file.unlink()
    with etcd, ApiClient(etcd.endpoint) as client:
        client.put(b"k")


def test_failed_memory_only_startup_removes_its_temporary_directory(
    temporary: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make = tempfile.mkdtemp

    def make_obstructed(prefix: str, dir: str | None) -> str:
        made = make(prefix, dir=dir)
        (Path(made) / "member").write_text("in the way")
        return made

    monkeypatch.setattr(directories, "mkdtemp", make_obstructed)
    with pytest.raises(miniet.StartError, match="member"):
        miniet.Server().start()
    assert list(temporary.iterdir()) == []


def test_second_server_on_one_data_directory_is_rejected(tmp_path: Path) -> None:
    with miniet.Server(tmp_path) as etcd, ApiClient(etcd.endpoint) as client:
        with pytest.raises(miniet.DataError, match="another"):
            miniet.Server(tmp_path).start()
        client.put(b"k")


@pytest.mark.extended
def test_unwritable_wal_fails_startup(tmp_path: Path) -> None:
    with miniet.Server(tmp_path):
        pass
    code = """
import resource, signal, sys
import miniet
from miniet.common import directories
# No file may grow, or be written beyond its first bytes.
signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
sys.dont_write_bytecode = True  # a truncated .pyc would break every later import
resource.setrlimit(resource.RLIMIT_FSIZE, (100, 100))
try:
    miniet.Server(sys.argv[1]).start()
except (miniet.StartError, miniet.DataError) as error:
    print("refused:", error)
"""
    done = subprocess.run(
        [sys.executable, "-c", code, str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=30,
        check=True,
    )
    assert done.stdout.startswith("refused:")


# ---- data


def test_data_directory_keeps_data_from_one_server_to_the_next(tmp_path: Path) -> None:
    etcd = miniet.Server(tmp_path / "data")
    for revision in (2, 3, 4):
        with etcd, ApiClient(etcd.endpoint) as client:
            assert client.put(b"k", b"%d" % revision) == revision
    other = miniet.Server(str(tmp_path / "data"))
    with other, ApiClient(other.endpoint) as client:
        assert client.get(b"k") == b"4"


def test_statistics_count_the_contents_of_each_component(tmp_path: Path) -> None:
    with miniet.Server(tmp_path) as etcd, ApiClient(etcd.endpoint) as client:
        before = etcd.statistics()
        watch = client.watch(key=b"k")
        assert watch.receive().created
        lease = client.grant(60)
        for _ in range(10):
            client.put(b"k", bytes(1000), lease)
        after = etcd.statistics()
    storage, before_storage = after.raft.storage, before.raft.storage
    assert storage.entry_count - before_storage.entry_count == 11
    grown_bytes = storage.entry_payload_bytes - before_storage.entry_payload_bytes
    assert 10_000 < grown_bytes < 11_000
    assert (after.store.key_count, after.store.index_revision_count) == (1, 10)
    assert (after.lease.lease_count, after.lease.attached_key_count) == (1, 1)
    assert (after.watch.stream_count, after.watch.watcher_count) == (1, 1)
    assert after.backend.size_bytes >= before.backend.size_bytes
    assert after.wal.last_index == storage.last_index


@pytest.mark.parametrize(("release", "is_cut"), [("3.5", False), ("3.6", True)])
def test_raft_log_truncation_depends_on_the_emulated_release(
    release: str, is_cut: bool
) -> None:
    settings = config(emulate=release, snapshot_catchup_entries=5)
    with miniet.Server(config=settings) as etcd, ApiClient(etcd.endpoint) as client:
        for _ in range(150):
            client.put(b"k")
        assert client.status().version == release_of(release).name
        assert (etcd.statistics().raft.storage.entry_count < 60) == is_cut


def test_max_request_bytes_allows_larger_requests() -> None:
    limit = 36_000_000
    urls = ("http://127.0.0.1:0",)
    config = miniet.Config(listen_client_urls=urls, max_request_bytes=limit)
    with miniet.Server(config=config) as etcd, ApiClient(etcd.endpoint) as client:
        assert client.put(b"k", bytes(limit - 100)) == 2


def test_memory_only_server_reports_its_mode_and_writes_no_wal() -> None:
    with miniet.Server() as etcd, ApiClient(etcd.endpoint) as client:
        client.put(b"k")
        assert "memory-only" in client.status().errors[0]
        assert etcd.statistics().wal.written_bytes == 0


# ---- reset


def test_reset_leaves_an_empty_server_at_revision_1() -> None:
    with miniet.Server() as etcd, ApiClient(etcd.endpoint) as client:
        lease = client.grant(60)
        for n in range(100):
            client.put(b"k%d" % n, b"v", lease)
        etcd.reset()
        answer = client.range(b"\0", b"\0")
        assert (answer.count, answer.header.revision) == (0, 1)
        assert client.leases() == set()
        assert client.put(b"k") == 2
        counts = etcd.statistics()
        assert (counts.store.key_count, counts.lease.lease_count) == (1, 0)


def test_reset_with_many_keys_does_not_restart_the_member() -> None:
    with miniet.Server() as etcd, ApiClient(etcd.endpoint) as client:
        term = client.status().raftTerm
        etcd.load({f"k{n}": bytes(1000) for n in range(300)})
        index = client.status().raftIndex
        etcd.reset()
        status = client.status()
        assert (status.header.revision, status.raftTerm) == (1, term)
        assert status.raftIndex >= index


def test_reset_of_a_server_with_a_data_directory_is_rejected(tmp_path: Path) -> None:
    with miniet.Server(tmp_path) as etcd, ApiClient(etcd.endpoint) as client:
        client.put(b"k", b"v")
        with pytest.raises(miniet.StartError, match="memory-only"):
            etcd.reset()
        assert client.get(b"k") == b"v"


def test_member_is_not_added_while_the_peer_port_is_taken() -> None:
    taken, port = listener()
    settings = config(listen_peer_urls=(f"http://127.0.0.1:{port}",))
    learner = {"peerURLs": ["http://127.0.0.1:1"], "isLearner": True}
    with (
        taken,
        miniet.Server(config=settings) as etcd,
        ApiClient(etcd.endpoint) as client,
    ):
        refusal = client.refusal("MemberAdd", **learner)
        assert refusal.code == "UNAVAILABLE"
        assert f"its peer port: cannot listen on 127.0.0.1:{port}" in refusal.text
        assert len(client.call("MemberList").members) == 1
        taken.close()
        assert len(client.call("MemberAdd", **learner).members) == 2


# ---- what is left behind


def test_stopped_server_releases_its_raft_storage() -> None:
    def storages() -> set[MemoryStorage]:
        gc.collect()
        return {thing for thing in gc.get_objects() if isinstance(thing, MemoryStorage)}

    before = storages()
    with miniet.Server() as etcd:
        assert len(storages() - before) == 1
    assert storages() == before
    assert etcd.client_urls == ()


@pytest.mark.traced
@pytest.mark.extended
@pytest.mark.parametrize("is_restarted", [False, True])
def test_stop_frees_the_structures_without_a_garbage_collection(is_restarted):
    tracing.start()
    gc.disable()
    try:
        with miniet.Server() as etcd:
            client = etcd.client()
            etcd.load({f"/keys/{n:0300}": "v" for n in range(1000)})
            lease = client.lease(ttl=600)
            for n in range(100):
                client.put(b"%03000d" % n, lease=lease)
            if is_restarted:
                etcd.restart()
            with SlowClient(etcd.endpoint) as slow, slow.watch("big"):
                for _ in range(40):
                    etcd.client().put("big", bytes(100_000))
                running = tracing.read_traced().bytes_by_component
                etcd.stop()
        stopped = tracing.read_traced().bytes_by_component
    finally:
        gc.enable()
        tracing.stop()
    assert all(running[name] > 300_000 for name in ("raft", "mvcc", "lease", "watch"))
    assert max(stopped[name] for name in running if name != "server") < 100_000, stopped


def test_stop_after_a_failed_write_still_frees_the_store():
    async def run():
        async with miniet.AsyncServer() as etcd:
            await etcd.load({"key": "value"})
            store = etcd._member.engine.store
            store.is_poisoned = True
        return len(store.index)

    assert asyncio.run(run()) == 0


@pytest.mark.parametrize(("tls", "scheme"), [(False, "http"), (True, "https")])
def test_url_is_the_endpoint_with_its_scheme(tls, scheme):
    async def run():
        async with miniet.AsyncServer(tls=tls) as etcd:
            assert etcd.url == f"{scheme}://{etcd.endpoint}"

    asyncio.run(run())
    with miniet.Server(tls=tls) as etcd:
        assert etcd.url == f"{scheme}://{etcd.endpoint}"


@pytest.mark.parametrize(("guess", "name"), [("version", "emulate"), ("user", "users")])
def test_unknown_argument_error_suggests_the_correct_name(guess, name):
    with pytest.raises(miniet.ConfigError, match=f"did you mean {name}"):
        miniet.Server(**{guess: "3.5"})


@needs_proc
def test_stop_leaks_no_file_descriptors() -> None:
    def descriptors() -> int:
        return len(os.listdir("/proc/self/fd"))

    with miniet.Server():  # grpcio opens what it keeps for the whole process
        pass
    before = descriptors()
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        for _ in range(3):
            with miniet.Server(
                config=config(listen_metrics_urls=("http://127.0.0.1:0",))
            ):
                pass
        gc.collect()
    assert descriptors() <= before


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="relies on Linux's choice of ports")
@pytest.mark.parametrize("process", [False, True])
def test_port_of_a_stopped_server_stays_reserved(process: bool) -> None:
    with miniet.Server(process=process) as etcd:
        address = etcd.host, etcd.port
        etcd.stop()
        # For port 0, Linux chooses only among those that a plain bind could take.
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind(address)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)
        etcd.start()
        assert (etcd.host, etcd.port) == address


@pytest.mark.extended
def test_running_server_is_stopped_at_interpreter_exit(tmp_path: Path) -> None:
    code = """
import os, sys
import miniet
from miniet.common import directories
servers = [miniet.Server(), miniet.Server(sys.argv[1])]
for server in servers:
    server.start()
print(servers[0]._server._member.temporary_directory.name)
"""
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", code, str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert not Path(done.stdout.strip()).exists()
    with miniet.Server(tmp_path) as etcd, ApiClient(etcd.endpoint) as client:
        assert client.put(b"k") == 2


def test_data_dir_of_the_config_survives_a_restart(tmp_path):
    config = miniet.Config(
        data_dir=str(tmp_path), listen_client_urls=("http://127.0.0.1:0",)
    )
    with miniet.Server(config=config) as etcd, ApiClient(etcd.endpoint) as client:
        client.put(b"a", b"1")
    with miniet.Server(config=config) as etcd, ApiClient(etcd.endpoint) as client:
        assert client.get(b"a") == b"1"


def test_wal_dir_without_data_dir_is_rejected(tmp_path):
    with pytest.raises(miniet.ConfigError, match="set data_dir too"):
        miniet.Server(config=miniet.Config(wal_dir=str(tmp_path)))
