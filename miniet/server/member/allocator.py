"""Controls when glibc returns freed memory to the OS; ignores other allocators."""

import asyncio
from asyncio.tasks import sleep

from miniet.common.system import glibc

_LIBC = glibc()

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3
_MALLOC_OPTIONS = {_M_TRIM_THRESHOLD: 16 << 20, _M_MMAP_THRESHOLD: 2 << 20}
"""Keep up to 16 MiB of freed memory for later requests and responses, and return blocks
above 2 MiB to the kernel. Returned memory must be faulted in and zeroed again page by
page, so without these options a 1 MiB put takes a third more CPU time."""
_TRIM_PERIOD_S = 1.0


async def keep_freed_memory() -> None:
    """Make glibc keep freed memory for reuse; return it to the OS once a second."""
    if _LIBC is None:
        return
    for option, size_bytes in _MALLOC_OPTIONS.items():
        _LIBC.mallopt(option, size_bytes)
    while True:
        await sleep(_TRIM_PERIOD_S)
        await asyncio.to_thread(trim)


def trim() -> None:
    """Return freed memory to the OS. This can be slow, so call it on a thread."""
    if _LIBC is not None:
        _LIBC.malloc_trim(0)
