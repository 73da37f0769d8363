"""Whether this kernel lets miniet preload its backend."""

import mmap

MADV_POPULATE_READ = 22


def can_preload():
    """Return whether the kernel supports MADV_POPULATE_READ.

    It does not before Linux 5.14, on other systems, or in sandboxes that block it.
    """
    with mmap.mmap(-1, mmap.PAGESIZE) as page:
        try:
            page.madvise(MADV_POPULATE_READ)
        except OSError:
            return False
    return True
