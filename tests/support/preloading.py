"""Whether this kernel lets miniet preload its backend."""

import mmap

MADV_POPULATE_READ = 22


def can_preload():
    """False before Linux 5.14, on other systems, and in sandboxes that refuse it."""
    with mmap.mmap(-1, mmap.PAGESIZE) as page:
        try:
            page.madvise(MADV_POPULATE_READ)
        except OSError:
            return False
    return True
