"""When glibc's allocator gives freed memory back; other allocators are left alone."""

import asyncio
from asyncio.tasks import sleep

from miniet.common.system import glibc

_LIBC = glibc()

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3
_MALLOC_OPTIONS = {_M_TRIM_THRESHOLD: 16 << 20, _M_MMAP_THRESHOLD: 2 << 20}
"""Keep up to 16 MiB of freed memory for the next requests and responses; blocks above
2 MiB go back to the kernel. Memory that was given back returns page by page, each page
zeroed: without these options, a put of 1 MiB takes a third more processor time."""
_TRIM_PERIOD_S = 1.0


async def keep_freed_memory() -> None:
    """Let the allocator keep freed memory for reuse; give it back every second."""
    if _LIBC is None:
        return
    for option, size_bytes in _MALLOC_OPTIONS.items():
        _LIBC.mallopt(option, size_bytes)
    while True:
        await sleep(_TRIM_PERIOD_S)
        await asyncio.to_thread(trim)


def trim() -> None:
    """Give freed memory back to the kernel; this can be slow, so use a thread."""
    if _LIBC is not None:
        _LIBC.malloc_trim(0)
