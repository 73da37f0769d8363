"""What the system says of this process, of others, and of none."""

import mmap
import os
import random
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from miniet.memory import process
from miniet.memory.process import (
    ProcessMemory,
    connection_count,
    parse_process,
    read_mapped_bytes,
    read_process,
    reset_peak,
    tcp_rows,
)

MIB = 1 << 20

pytestmark = pytest.mark.skipif(
    not Path("/proc/self/smaps_rollup").exists(), reason="needs Linux's /proc"
)


def mapping(file: Path, touched_bytes: int) -> mmap.mmap:
    """Map 8 MiB of a file and touch a part of it."""
    with file.open("w+b") as opened:
        opened.truncate(8 * MIB)
        mapped = mmap.mmap(opened.fileno(), 8 * MIB)
    mapped[:touched_bytes] = b"x" * touched_bytes
    return mapped


HOLDER = """
import sys
for line in sys.stdin:
    kept = b"x" * int(line)
    print(flush=True)
"""


def hold(child: subprocess.Popen[bytes], size_bytes: int) -> ProcessMemory:
    """Let the child keep so many bytes in place of the last; return its memory."""
    assert child.stdin is not None
    assert child.stdout is not None
    child.stdin.write(b"%d\n" % size_bytes)
    child.stdin.flush()
    child.stdout.readline()
    return read_process(child.pid)


@pytest.fixture
def child() -> Iterator[subprocess.Popen[bytes]]:
    """A process with 64 MiB; unlike this one, it frees nothing unless it is told to."""
    with subprocess.Popen(
        [sys.executable, "-c", HOLDER], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as running:
        hold(running, 64 * MIB)
        yield running
        running.kill()


def test_allocation_increases_resident_and_anonymous_bytes(
    child: subprocess.Popen[bytes],
) -> None:
    before, now = hold(child, 0), hold(child, 64 * MIB)
    grown = pytest.approx(64 * MIB, abs=MIB)
    assert now.resident_bytes - before.resident_bytes == grown
    assert now.anonymous_bytes is not None
    assert before.anonymous_bytes is not None
    assert now.anonymous_bytes - before.anonymous_bytes == grown


def test_resident_bytes_equal_anonymous_plus_file_bytes() -> None:
    now = read_process()
    assert now.anonymous_bytes is not None
    assert now.file_bytes is not None
    assert now.anonymous_bytes + now.file_bytes == now.resident_bytes
    assert now.proportional_bytes is not None
    assert 0 < now.proportional_bytes <= now.resident_bytes


def test_another_process_is_read_by_its_id(child: subprocess.Popen[bytes]) -> None:
    found = read_process(child.pid)
    assert found.resident_bytes > 64 * MIB
    assert found.resident_bytes < 128 * MIB


@pytest.mark.parametrize("folder", ["", "/dev/shm"], ids=["disk", "memory"])
def test_mapped_bytes_are_the_touched_pages_of_the_file(
    tmp_path: Path, folder: str
) -> None:
    file = Path(folder or tmp_path) / f"miniet-test-{os.getpid()}"
    try:
        mapped = mapping(file, 3 * MIB)
        found = read_process(mapped_path=file)
        assert read_mapped_bytes(file) == 3 * MIB
        mapped.close()
    finally:
        file.unlink()
    assert found.mapped_bytes == 3 * MIB
    assert found.file_bytes is not None
    assert found.file_bytes > 3 * MIB


def test_mapped_path_resolves_relative_paths_and_symlinks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mapped = mapping(tmp_path / "a file", MIB)
    (tmp_path / "link").symlink_to("a file")
    monkeypatch.chdir(tmp_path)
    assert read_process(mapped_path="link").mapped_bytes == MIB
    mapped.close()


def test_mapped_bytes_is_none_for_an_unmapped_file(tmp_path: Path) -> None:
    assert read_process(mapped_path=tmp_path / "other").mapped_bytes is None


def test_the_peak_stays_until_it_is_reset(child: subprocess.Popen[bytes]) -> None:
    spiked = read_process(child.pid).resident_bytes
    peak = hold(child, 0).peak_resident_bytes
    assert peak is not None
    assert peak >= spiked - MIB
    if not reset_peak(child.pid):
        pytest.skip("the system does not let it be reset")
    peak = read_process(child.pid).peak_resident_bytes
    assert peak is not None
    assert peak < spiked - 32 * MIB


def test_reset_peak_returns_false_for_a_missing_process() -> None:
    assert not reset_peak(2**22 + 1)


def test_missing_process_raises_process_lookup_error() -> None:
    with pytest.raises(ProcessLookupError, match="there is no process 4194305"):
        read_process(2**22 + 1)


def test_proc_status_is_used_when_mappings_are_unreadable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "77"
    folder.mkdir()
    (tmp_path / "self").symlink_to("77")
    folder.joinpath("status").write_text(
        "Name:\tetcd\nVmHWM:\t   300 kB\nVmRSS:\t   200 kB\n"
        "RssAnon:\t   150 kB\nRssFile:\t    40 kB\nRssShmem:\t    10 kB\n"
    )
    monkeypatch.setattr(process, "_PROC", tmp_path)
    for mapped_path in (None, tmp_path / "db"):
        assert read_process(77, mapped_path) == ProcessMemory(
            resident_bytes=200 * 1024,
            anonymous_bytes=150 * 1024,
            file_bytes=50 * 1024,
            peak_resident_bytes=300 * 1024,
        )


def record(start_mib, end_mib, path="", resident_mib=None):
    """Return a record of `smaps`. By default, the whole mapping is resident."""
    kib = (end_mib - start_mib if resident_mib is None else resident_mib) * 1024
    return (
        f"{start_mib * MIB:x}-{end_mib * MIB:x} rw-p 00000000 00:00 0    {path}\n"
        f"Rss:  {kib} kB\nPss:  {kib} kB\nAnonymous:  {0 if path else kib} kB\n"
        "VmFlags: rd wr\n"
    )


def parsed(**files):
    def read(name):
        if name not in files:
            raise FileNotFoundError(name)
        return files[name]

    files["status"] = "VmHWM:\t1 kB\n"
    return parse_process(read, "/db")


@pytest.mark.parametrize("seed", range(20))
def test_address_that_smaps_lists_again_is_counted_once(seed):
    """The kernel resumes at the mapping that now contains the next address."""
    rng, smaps, sizes, end = random.Random(seed), "", [], 1
    for path in "", "/db", "/library":
        first = end
        for _ in range(rng.randint(1, 30)):
            start = rng.choice([first, end, rng.randint(first, end)])
            end += rng.randint(1, 50)
            smaps += record(start, end, path) * rng.choice([1, 1, 2])
        sizes.append((end - first) * MIB)
    found = parsed(smaps=smaps)
    assert [found.anonymous_bytes, found.mapped_bytes] == sizes[:2]
    assert found.resident_bytes == found.proportional_bytes == sum(sizes)
    assert found.peak_resident_bytes == sum(sizes)


def test_mapping_that_is_listed_twice_has_the_size_of_its_later_record():
    smaps = record(1, 9, "/db", resident_mib=5) + record(1, 10, "/db", resident_mib=3)
    assert parsed(smaps=smaps).mapped_bytes == 3 * MIB


@pytest.mark.parametrize(
    ("rollup", "mib"), [(record(1, 99, "[rollup]", 20), 20), ("", 8)]
)
def test_totals_come_from_smaps_rollup_unless_it_is_empty(rollup, mib):
    found = parsed(smaps=record(1, 9, "/db"), smaps_rollup=rollup)
    assert (found.resident_bytes, found.mapped_bytes) == (mib * MIB, 8 * MIB)


def test_rss_is_read_from_ps_when_proc_is_missing(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, child: subprocess.Popen[bytes]
) -> None:
    monkeypatch.setattr(process, "_PROC", tmp_path)
    found = read_process(child.pid)
    assert 64 * MIB < found.resident_bytes < 128 * MIB
    assert found.peak_resident_bytes is None
    assert found.anonymous_bytes is None
    own = read_process()
    assert own.peak_resident_bytes is not None
    assert own.peak_resident_bytes >= 8 * MIB
    assert connection_count([1]) is None


@pytest.mark.parametrize(
    ("family", "address"),
    [(socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1")],
    ids=["IPv4", "IPv6"],
)
def test_each_connection_to_a_given_port_is_counted_once(
    family: socket.AddressFamily, address: str
) -> None:
    with socket.socket(family) as server:
        try:
            server.bind((address, 0))
        except OSError:
            pytest.skip("this machine does not have that protocol")
        server.listen()
        port = server.getsockname()[1]
        assert connection_count([port]) == 0
        # Bound, or the system may give a client's port to other connections as well.
        target, source = (address, port), (address, 0)
        clients = [socket.create_connection(target, None, source) for _ in range(3)]
        accepted = [server.accept()[0] for _ in clients]
        assert connection_count([port]) == 3
        assert connection_count({port, 1}, os.getpid()) == 3
        assert connection_count([clients[0].getsockname()[1]]) == 1
        assert connection_count([]) == 0
        for each in [*clients, *accepted]:
            each.close()
        assert connection_count([port]) == 0


def test_tcp_rows_are_selected_by_state_and_local_port_and_listed_once() -> None:
    def row(local: str, remote: str, state: str, inode: int) -> str:
        rest = f"0000001F:00000002 02:000A7D61 00000000  1000        0 {inode} 1 0 20\n"
        return f"   7: 0100007F:{local} 0200007F:{remote} {state} {rest}"

    text = (
        row("094B", "0000", "0A", 1)
        + row("094B", "C001", "01", 2) * 2
        + row("C001", "094B", "01", 3)
    )
    assert tcp_rows(text, process.ESTABLISHED, [1, 2379]) == [
        ("0100007F:094B", "0200007F:C001", "0000001F", "2")
    ]
    assert [each[3] for each in tcp_rows(text, process.LISTEN, [2379])] == ["1"]
