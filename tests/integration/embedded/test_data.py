"""`load`, `dump`, `save`, and starting from a snapshot."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import miniet
from miniet.client import ClientError
from tests.support.binaries import find_binary


@pytest.mark.extended
def test_load_and_dump_round_trip(frozen):
    data = {f"/a/{n:04}": "x" * n for n in range(1200)}
    with frozen.unreachable(), frozen.failing("Put"):
        frozen.load({**data, "/a0": "", b"\xff\xff": b"\x80"})
        assert frozen.dump("/a/") == data
    assert frozen.dump(b"\xff") == {b"\xff\xff": b"\x80"}
    assert frozen.client().range("/a/1100").kvs[0].mod_revision == 1102
    text, raw = frozen.dump(), frozen.dump(b"")
    frozen.reset()
    frozen.load(text)
    assert frozen.dump(b"") == raw


def test_invalid_data_is_reported(frozen):
    with pytest.raises(TypeError, match="str or bytes, not 5"):
        frozen.load({"a": "1", "b": 5})
    with pytest.raises(miniet.RequestError, match="key b'large'"):
        frozen.load({"large": bytes(3 << 20)})
    assert frozen.dump() == {}


def write_history(client):
    client.put("a", "1")
    client.compact(client.put("a", "2"))
    client.put("a", "3")
    client.put("leased", lease=client.lease(600))


def check_history(path):
    original = path.read_bytes()
    with miniet.Server(snapshot=path) as etcd:
        for _ in range(2):
            client = etcd.client()
            assert etcd.dump() == {"a": "3", "leased": ""}
            assert client.get("a", revision=3) == b"2"
            with pytest.raises(ClientError, match="compacted"):
                client.get("a", revision=2)
            assert [each.name for each in client.members()] == ["default"]
            assert client.put("a", "4") == 6
            etcd.advance(602)
            assert etcd.dump() == {"a": "4"}
            etcd.reset()
    assert path.read_bytes() == original
    assert [*path.parent.iterdir()] == [path]


def test_server_starts_from_its_own_snapshot(frozen, tmp_path):
    write_history(frozen.client())
    with frozen.no_space():
        frozen.save(tmp_path / "backup.db")
    check_history(tmp_path / "backup.db")


@pytest.mark.etcd
@pytest.mark.parametrize(
    "release",
    ["3.6", *(pytest.param(r, marks=pytest.mark.slow) for r in ("3.4", "3.5", "3.7"))],
)
def test_server_starts_from_an_etcd_snapshot(release, tmp_path):
    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    with miniet.Cluster(1, command=[binary], snapshot_count=500) as real:
        write_history(real.client())
        data = b"".join(part.blob for part in real.client().snapshot())
    (tmp_path / "backup.db").write_bytes(data)
    check_history(tmp_path / "backup.db")


def test_unusable_snapshot_error_names_the_file(frozen, tmp_path):
    path = tmp_path / "backup.db"
    with pytest.raises(miniet.StartError, match="backup"):
        miniet.Server(snapshot=path).start()
    with pytest.raises(FileNotFoundError, match="missing/a"):
        frozen.save(tmp_path / "missing/a")
    frozen.load({"key": "value"})
    frozen.save(path)
    data = path.read_bytes()
    for damaged in (
        b"",
        b"text",
        data[:8192],
        data[:-1],
        data.replace(b"value", b"other"),
    ):
        path.write_bytes(damaged)
        with pytest.raises(miniet.DataError, match="backup"):
            miniet.Server(snapshot=path).start()


def test_error_for_compacting_twice_explains_that_nothing_was_written_in_between(
    frozen,
):
    frozen.load({"a": "1"})
    revision = frozen.compact()
    with pytest.raises(miniet.RequestError, match=r"compacted\nnothing was written"):
        frozen.compact()
    frozen.load({"a": "2"})
    with pytest.raises(miniet.RequestError, match=r"has been compacted$"):
        frozen.compact(revision)


def test_save_that_is_cancelled_during_its_sync_keeps_the_old_file(
    tmp_path, monkeypatch
):
    async def main():
        def sync(fd):
            loop.call_soon_threadsafe(cancel)
            return is_cancelled.wait()

        def cancel():
            saving.cancel()
            is_cancelled.set()
            pool.shutdown()  # the thread finishes before the task can react
            loop.set_default_executor(ThreadPoolExecutor())

        loop, is_cancelled = asyncio.get_running_loop(), threading.Event()
        loop.set_default_executor(pool := ThreadPoolExecutor())
        async with miniet.AsyncServer() as etcd:
            with monkeypatch.context() as patch:
                patch.setattr("miniet.common.system._full_sync", sync)
                saving = asyncio.create_task(etcd.save(path))
                with pytest.raises(asyncio.CancelledError):
                    await saving

    (path := tmp_path / "backup.db").write_bytes(b"old")
    asyncio.run(main())
    assert [*tmp_path.iterdir()] == [path]
    assert path.read_bytes() == b"old"
