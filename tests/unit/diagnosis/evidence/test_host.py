"""The cgroup limit in force, and the send queues of clients."""

import os
import socket
from types import SimpleNamespace

import pytest

from miniet.diagnosis.evidence.node.host import read_cgroup, read_sockets
from tests.support.proc import needs_proc

V1 = {
    "7/cgroup": "4:memory:/docker/etcd\n0::/",
    "self/mountinfo": "1 1 0:1 /docker/etcd {}/sys rw - cgroup cgroup rw,memory",
    "sys/cgroup.procs": "7",
    "sys/memory.stat": "cache 1\nhierarchical_memory_limit 4096",
    "sys/memory.oom_control": "oom_kill_disable 0\noom_kill 2",
}
V2 = {
    "7/cgroup": "0::/pods/one/etcd",
    "self/mountinfo": "1 1 0:1 / {}/sys rw shared:4 - cgroup2 cgroup2 rw",
    "sys/pods/memory.max": "8192",
    "sys/pods/one/memory.max": "4096",
    "sys/pods/one/etcd/cgroup.procs": "7",
    "sys/pods/one/etcd/memory.max": "max",
    "sys/pods/one/etcd/memory.events": "oom 5\noom_kill 2",
}
UNLIMITED = V1 | {"sys/memory.stat": "hierarchical_memory_limit 9223372036854771712"}


def cgroup_of(files, folder):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text.format(folder))
    return read_cgroup(7, folder)


@pytest.mark.parametrize(
    ("files", "is_shared"),
    [
        (V1 | {"sys/memory.limit_in_bytes": "4096"}, False),
        (V1 | {"sys/memory.limit_in_bytes": "9223372036854771712"}, True),
        (V2 | {"sys/pods/one/etcd/memory.max": "4096"}, False),
        (V2, True),
    ],
)
def test_memory_limit_of_an_ancestor_cgroup_is_reported_as_shared(
    tmp_path, files, is_shared
):
    assert cgroup_of(files, tmp_path).is_limit_shared is is_shared


@pytest.mark.parametrize("kernel", ["kernel 30\nslab 20", "slab 20\npagetables 10"])
def test_cgroup_usage_is_split_into_anonymous_shmem_file_and_kernel_bytes(
    tmp_path, kernel
):
    stat = f"anon 1\nshmem 2\ninactive_file 3\nsock 4\n{kernel}"
    cgroup = cgroup_of(V2 | {"sys/pods/one/etcd/memory.stat": stat}, tmp_path)
    assert (cgroup.anonymous_bytes, cgroup.shmem_bytes) == (1, 2)
    assert (cgroup.inactive_file_bytes, cgroup.kernel_bytes) == (3, 34)


@pytest.mark.parametrize(
    ("files", "limit"), [(V1, 4096), (V2, 4096), (UNLIMITED, None)]
)
def test_effective_limit_includes_ancestor_cgroups(tmp_path, files, limit):
    cgroup = cgroup_of(files, tmp_path)
    assert (cgroup.limit_bytes, cgroup.oom_kill_count) == (limit, 2)
    assert read_cgroup(8, tmp_path) is None


@pytest.mark.parametrize(("files", "folder"), [(V1, "sys"), (V2, "sys/pods/one/etcd")])
def test_process_that_a_cgroup_lists_twice_is_counted_once(tmp_path, files, folder):
    files = files | {f"{folder}/cgroup.procs": "7\n8\n7\n"}
    assert cgroup_of(files, tmp_path).process_count == 2


def test_socket_that_the_kernel_lists_twice_is_counted_once():
    rows = [
        f"{n}: 0100007F:094B 0100007F:{port:X} 01 {queued:X}:0 00:0 0 0 0 {port} 1"
        for n, (port, queued) in enumerate([(5000, 10), (5001, 100), (5000, 20)])
    ]
    table = "\n".join(["header", *rows])
    node = SimpleNamespace(read=lambda path: table if path.name == "tcp" else "")
    (found,) = read_sockets(7, {2379}, node)
    assert (found.connection_count, found.send_queue_bytes) == (2, 120)


@needs_proc
def test_send_queue_is_reported_for_a_client_that_does_not_read():
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()),
        server.accept()[0] as connection,
    ):
        connection.setblocking(False)
        sent = connection.send(bytes(16 << 20))
        (found,) = read_sockets(os.getpid(), {server.getsockname()[1]})
    assert (found.client, found.queued_connection_count) == ("127.0.0.1", 1)
    assert 0 < found.send_queue_bytes <= sent
