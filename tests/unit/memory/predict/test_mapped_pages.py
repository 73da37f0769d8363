"""When pages of the backend's file come in, as measured (MiB)."""

from dataclasses import replace

import pytest

from miniet.memory.counts import Counts
from miniet.memory.predict.mapped_pages import MappedPages

MIB = 2**20
LOADED = Counts(
    put_total=100_000,
    put_bytes_total=100_000 * 10_272,
    backend_size_bytes=1_175 * MIB,
    backend_in_use_bytes=1_174 * MIB,
    backend_opened_bytes=20_480,
)


def test_writes_make_few_mapped_pages_resident() -> None:
    """Measured: 14 of 1,175."""
    loaded = MappedPages().step(LOADED, is_opened=True)
    assert loaded.low < 14 * MIB < loaded.high < 80 * MIB


def test_full_read_makes_the_whole_file_resident() -> None:
    pages = MappedPages()
    pages.step(LOADED, is_opened=True)
    read = replace(LOADED, backend_read_bytes=1_000 * MIB)
    now = pages.step(read, is_opened=False)
    assert (now.likely > 1_000 * MIB, now.high) == (True, 1_175 * MIB)


def test_startup_makes_the_whole_file_resident() -> None:
    started = replace(
        LOADED, put_total=0, put_bytes_total=0, backend_opened_bytes=1_175 * MIB
    )
    now = MappedPages().step(started, is_opened=True)
    assert now.low == now.high == 1_175 * MIB


@pytest.mark.parametrize(
    ("size", "is_defragmented", "likely"),
    [(20_480, False, 20_480), (MIB, False, 16 * MIB), (MIB, True, 2 * MIB)],
)
def test_resident_size_includes_the_preallocated_end_of_the_file(
    size: int, is_defragmented: bool, likely: int
) -> None:
    """Measured with bbolt 1.4.3: 0 in a new member, 16 and 2 MiB for 1 MiB of pages."""
    counts = Counts(backend_size_bytes=size, backend_opened_bytes=size)
    pages = MappedPages(16 * MIB)
    now = pages.step(counts, is_opened=True, is_defragmented=is_defragmented)
    assert now.likely == likely


def test_pages_written_after_opening_do_not_raise_the_resident_size() -> None:
    pages = MappedPages(16 * MIB)
    opened = Counts(backend_size_bytes=MIB, backend_opened_bytes=MIB)
    pages.step(opened, is_opened=True)
    grown = pages.step(replace(opened, backend_size_bytes=20 * MIB), is_opened=False)
    assert grown.high == MIB


def test_compaction_makes_the_pages_it_deletes_resident() -> None:
    """Measured: 850 of 1,183 after the case study's compaction, 485 before."""
    pages = MappedPages()
    pages.step(LOADED, is_opened=True)
    compacted = replace(LOADED, backend_in_use_bytes=MIB, compact_revision=100)
    now = pages.step(compacted, is_opened=False)
    assert now.low < 850 * MIB < now.high
    assert now.high == 1_175 * MIB


def test_page_out_drops_resident_mapped_pages_to_zero() -> None:
    pages = MappedPages()
    pages.step(replace(LOADED, backend_opened_bytes=1_175 * MIB), is_opened=True)
    pages.page_out()
    now = pages.step(LOADED, is_opened=False)
    assert (now.low, now.high) == (0, 0)


def test_preallocated_space_is_resident_after_a_single_commit_defragmentation() -> None:
    """Measured on 3.6.14: 32.1 MiB for 16 values of 1 MiB."""
    size = 16 * MIB
    counts = Counts(backend_size_bytes=size, backend_opened_bytes=size)
    now = MappedPages(16 * MIB).step(counts, is_opened=False, is_defragmented=True)
    assert now.likely == 32 * MIB
