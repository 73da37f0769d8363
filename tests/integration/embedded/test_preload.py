"""A server makes its whole backend resident whenever etcd does."""

import pytest

import miniet
from miniet.backend import mapped_file
from miniet.common import system
from tests.support.preloading import can_preload
from tests.support.proc import most_resident, needs_proc

pytestmark = [
    needs_proc,
    pytest.mark.skipif(not can_preload(), reason="needs Linux 5.14"),
]

MIB = 2**20
VALUES = 10


def fill(server):
    for _ in range(VALUES):
        server.client().put("key", bytes(MIB))


def resident_mib(server):
    return server.inspect().backend.resident_bytes / MIB


@pytest.mark.parametrize("directory", [None, "my data"])
def test_whole_backend_file_is_resident_after_a_defragmentation_or_restart(
    tmp_path, directory
):
    with miniet.Server(directory and tmp_path / directory) as etcd:

        def defragment():
            etcd.client().defragment()
            return resident_mib(etcd)

        def restart():
            etcd.restart()
            return resident_mib(etcd)

        fill(etcd)
        assert most_resident(defragment) >= VALUES
        etcd.compact()
        assert most_resident(restart) >= VALUES


def test_server_works_when_the_kernel_rejects_madv_populate_read(monkeypatch):
    monkeypatch.setattr(system, "_MADV_POPULATE_READ", -1)
    with miniet.Server() as etcd:
        fill(etcd)
        etcd.client().defragment()
        assert resident_mib(etcd) < VALUES / 2
        etcd.restart()
        assert etcd.client().get("key") == bytes(MIB)


@pytest.mark.patching
def test_writes_continue_while_the_preload_waits_for_the_disk(monkeypatch):
    with miniet.Server() as etcd:
        client = etcd.client()
        monkeypatch.setattr(mapped_file, "populate", lambda *_: client.put("k", "v"))
        client.defragment()
        assert client.get("k") == b"v"


@pytest.mark.patching
def test_diagnosing_a_data_directory_does_not_preload_its_backend_into_memory(
    tmp_path, monkeypatch
):
    with miniet.Server(tmp_path / "data") as etcd:
        fill(etcd)
    calls = []
    monkeypatch.setattr(mapped_file, "populate", lambda *args: calls.append(args))
    miniet.diagnose(str(tmp_path / "data"))
    assert not calls
    with miniet.Server(tmp_path / "data"):
        assert calls
