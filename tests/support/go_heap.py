"""The live heap of a real etcd that has `--enable-pprof`."""

from math import sqrt
from urllib.request import ProxyHandler, build_opener

from miniet.probe.heap_owners import bytes_by_component
from miniet.probe.heap_profile import parse_text

EXACT_PROFILE = {"GODEBUG": "memprofilerate=4096"}
"""By default Go samples every 512 KiB, which is too coarse for a few MiB."""


def sampling_error(release, size_bytes):
    """Return the sampling error of a heap profile: 3 standard deviations, in bytes.

    It applies only to etcd 3.4. That release is built with a Go older than 1.20, which
    ignores `EXACT_PROFILE`.
    """
    return 3 * sqrt(size_bytes * 512 * 1024) if release.startswith("3.4") else 0


def live_heap(url):
    """Collect the garbage, and return the heap profile's bytes by `GoComponent`."""
    opener = build_opener(ProxyHandler({}))
    for _ in range(3):  # the second collection empties gRPC's buffer pools
        with opener.open(f"{url}/debug/pprof/heap?gc=1&debug=1", timeout=60) as page:
            text = page.read().decode()
    return bytes_by_component(parse_text(text))
