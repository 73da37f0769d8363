"""What a ToyNode imports, opens and leaves behind; each test is a program."""

import os
import subprocess
import sys
from textwrap import dedent

import pytest

from tests.support.small_disk import SmallDisk


@pytest.fixture
def run(tmp_path):
    def run(program):
        done = subprocess.run(
            [sys.executable, "-W", "error", "-c", dedent(program)],
            env=os.environ | {"TMPDIR": str(tmp_path)},
            capture_output=True,
            text=True,
            timeout=100,
        )
        assert (done.returncode, done.stderr) == (0, "")
        assert list(tmp_path.iterdir()) == []

    return run


def test_using_a_node_opens_no_socket_and_imports_no_further_module(run):
    run("""
        import sys, tracemalloc
        events = []
        sys.addaudithook(lambda name, _: "socket" in name and events.append(name))
        from miniet import ToyNode
        from miniet.common import compiled
        from miniet.client import ClientError, CompactedError

        node = ToyNode()
        modules = set(sys.modules)
        tracemalloc.start()
        watcher = node.watch("key")
        node.compact(node.put("key", lease=node.lease(5)))
        node.txn(success={"key": None})
        node.advance(5)
        node.defragment()
        list(watcher), node.range("key", keys_only=True), repr(node)
        node.restart()
        compiled.is_compiled() or repr(node.memory())
        assert (events, set(sys.modules) - modules) == ([], set())
        assert not {"grpc", "asyncio", "miniet.wal"} & modules
    """)


@pytest.mark.extended
def test_nodes_that_are_never_closed_release_their_files(run):
    run("""
        import gc, os, resource, tempfile
        from miniet import ToyNode

        gc.disable()
        resource.setrlimit(resource.RLIMIT_NOFILE, (50, 50))
        for _ in range(100):
            node = ToyNode()
            node.watch("key")
            node.put("key")
        assert len(os.listdir(tempfile.gettempdir())) == 1
    """)


@pytest.mark.extended
def test_many_nodes_fit_into_one_process(run):
    run("""
        from miniet import ToyNode
        from miniet.common import system

        system.raise_open_files_limit()
        nodes = [ToyNode() for _ in range(150)]
        assert {node.put("key") for node in nodes} == {2}
    """)


@pytest.mark.extended
def test_other_thread_cannot_use_a_node_but_may_close_it(run):
    run("""
        from concurrent.futures import ThreadPoolExecutor
        from miniet import ToyNode

        survivor = ToyNode()
        with ThreadPoolExecutor(1) as pool:
            assert "Server" in str(pool.submit(survivor.put, "key").exception())
            for revision in range(2, 8):
                dropped, closed = [ToyNode()], ToyNode()
                pool.submit(dropped.clear).result()
                pool.submit(closed.close).result()
                assert survivor.put("key") == revision
    """)


@pytest.mark.extended
def test_forked_child_cannot_use_or_damage_the_node(run):
    run("""
        import os, sys
        from miniet import ToyNode

        node = ToyNode()
        node.put("key", "value")
        if not os.fork():
            try:
                node.put("key", "from the child")
            except RuntimeError:
                sys.exit()
            sys.exit(1)
        assert os.wait()[1] == 0
        node.defragment()
        assert node.get("key") == b"value"
    """)


@pytest.mark.extended
def test_objects_read_from_a_node_stay_valid_after_defragmentation_and_close(run):
    run("""
        from miniet import ToyNode
        from miniet.mvcc import KeyValue, RangeQuery
        from miniet.common.schema import KEY_BUCKET

        with ToyNode() as node:
            node.put("key", "old")
            read = node.store.read().range(RangeQuery(b"key"))
            kept = node.range("key").kvs[0], node.backend[2]
            loop = iter(node.backend)
            node.compact(node.put("key", "new"))
            node.defragment()
            reader = node.backend.read_tx()
        kept += (KeyValue.decode(read.kvs[0]),)
        assert {each.value for each in kept} == {b"old"}
        assert list(loop) == [(2, 0)]
        assert len(list(reader.keys(KEY_BUCKET, b""))) == 1
    """)


@pytest.mark.extended
def test_node_rejects_pyfakefs_without_changing_open_files(run):
    run("""
        import os, tempfile, pytest
        from pyfakefs.fake_filesystem_unittest import Patcher
        from miniet import MinietError

        with Patcher(), pytest.raises(MinietError, match="pyfakefs is active"):
            from miniet import ToyNode
        from miniet import ToyNode
        with Patcher():
            from miniet import ToyNode  # it is loaded now
        from miniet.backend import Backend

        files = [tempfile.TemporaryFile() for _ in range(8)]
        node, other = ToyNode(), ToyNode()
        node.put("key", "value")
        bare = Backend("db", quota_bytes=1 << 20, durable=False)
        with Patcher():
            reopening = node.defragment, node.restart, node.backend.reset
            for call in ToyNode, bare.open, *reopening:
                with pytest.raises(MinietError, match="pyfakefs is active"):
                    call()
            other.put("key")
            other.close()
        node.defragment()
        assert node.get("key") == b"value"
        for file in files:
            with file:
                assert file.read() == b""
    """)


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="needs RLIMIT_AS")
@pytest.mark.parametrize("limit_gib", [2, 16, 100])
def test_several_nodes_work_under_an_address_limit(run, limit_gib):
    run(f"""
        import resource
        from miniet import ToyNode

        limit = {limit_gib} << 30
        resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
        nodes = [ToyNode() for _ in range(10)]
        assert nodes[0].backend.statistics().map_size_bytes >= limit // 8
        for node in nodes:
            node.put("key", bytes(1 << 20))
            node.defragment()
            assert len(node.get("key")) == 1 << 20
    """)


@pytest.mark.extended
@pytest.mark.skipif(sys.platform != "linux", reason="needs RLIMIT_AS")
def test_running_out_of_address_space_or_descriptors_is_not_blamed_on_the_disk(run):
    run("""
        import resource, tempfile, pytest
        from miniet import MinietError, ToyNode

        def error_under(kind, limit):
            nodes, before = [], resource.getrlimit(kind)
            resource.setrlimit(kind, (limit, before[1]))
            with pytest.raises((MinietError, OSError)) as error:
                for _ in range(100):
                    nodes.append(ToyNode())
            resource.setrlimit(kind, before)
            for node in nodes:
                node.close()
            return str(error.value)

        # Leave room for small allocations, but not for the backend's smallest map.
        ToyNode().close()
        with open("/proc/self/statm") as statm:
            mapped = int(statm.read().split()[0]) * resource.getpagesize()
        assert "ulimit -v" in error_under(resource.RLIMIT_AS, mapped + (8 << 20))
        # Without descriptors, a node cannot even remove its directory.
        with tempfile.TemporaryDirectory() as tempfile.tempdir:
            for limit in range(20, 28):  # each of a node's descriptors fails once
                text = error_under(resource.RLIMIT_NOFILE, limit)
                assert "Too many open files" in text and "disk" not in text, text
    """)


@pytest.mark.extended
def test_full_disk_is_reported_by_every_later_call(run, tmp_path_factory):
    with SmallDisk(tmp_path_factory.mktemp("node") / "disk", 2 << 20) as disk:
        run(f"""
            import tempfile, pytest
            from miniet import DataError, ToyNode

            tempfile.tempdir = {str(disk.path)!r}
            node = ToyNode()
            with pytest.raises(DataError, match="No space left.*the disk$"):
                for _ in range(100):  # until the next commit
                    node.put("key", bytes(50_000))
            for _ in range(2):
                with pytest.raises(RuntimeError, match="No space left.*new toy node"):
                    node.get("key")
        """)


@pytest.mark.traced
def test_memory_table_mentions_another_node_until_that_node_is_garbage_collected(run):
    run("""
        import tracemalloc
        from miniet import ToyNode

        tracemalloc.start()
        with ToyNode() as old:
            old.put("key", bytes(1 << 20))
        node = ToyNode()
        assert "another node" in str(node.memory())
        assert node.memory()["raft log"] < 1000
        assert node.memory().etcd["raft log"] < 1000
        old.cycle = old
        del old
        assert "node" not in str(node.memory())
    """)


@pytest.mark.traced
@pytest.mark.extended
def test_code_imported_under_tracemalloc_is_not_memory_of_the_structures(run):
    run("""
        import tracemalloc
        import miniet

        tracemalloc.start()
        sizes = miniet.ToyNode().memory()
        assert sizes.is_estimate and "imported" in str(sizes)
        assert sizes["raft log"] + sizes["keyIndex"] + sizes["watchers"] < 1000
    """)


@pytest.mark.extended
def test_check_history_on_a_node_does_not_import_grpcio(run):
    run("""
        import sys
        from miniet import ToyNode
        from miniet.testing import api, check_history, histories

        check_history([api.Put("a"), api.Restart(), api.Watch("a")], ToyNode())
        assert "grpc" not in sys.modules
    """)
