"""The manual's cache recipe, on the cache of Patroni.

Release 4.0.6 ignores compaction notices, and 4.1.5 does not.
"""

import base64
import logging
import threading
from contextlib import contextmanager, nullcontext

import pytest
from hypothesis import Phase, given, settings
from patroni.dcs.etcd3 import Etcd3, KVCache
from patroni.postgresql.mpp import get_mpp
from patroni.version import __version__

from miniet.testing import check_cache, histories
from miniet.testing.api import Put

PREFIX = "/service/test/"


@pytest.fixture(autouse=True)
def _stoppable_cache(monkeypatch):
    """Patroni never ends its cache's thread."""
    build = KVCache._build_cache

    def build_or_exit(cache):
        if getattr(cache, "is_done", False):
            raise SystemExit
        build(cache)

    monkeypatch.setattr(KVCache, "_build_cache", build_or_exit)
    monkeypatch.setattr(threading, "excepthook", lambda error: None)
    logging.getLogger("patroni").setLevel(logging.CRITICAL)


@contextmanager
def patroni_cache(endpoint, **options):
    """Yield a function that returns the cache's contents."""
    names = {"namespace": "/service/", "scope": "test", "name": "one"}
    timing = {"ttl": 30, "retry_timeout": 10, "loop_wait": 10}
    dcs = Etcd3({"host": endpoint, **names, **timing, **options}, get_mpp({}))
    cache = dcs._client._kv_cache
    try:
        yield lambda: {
            base64.b64decode(kv["key"]): base64.b64decode(kv["value"])
            for kv in cache.copy()
        }
    finally:
        cache.is_done = True
        while cache.is_alive():
            cache.kill_stream()
            cache.join(0.05)


@pytest.mark.parametrize("run", range(10))
def test_recipe_fails_only_the_release_with_the_bug(etcd, run):
    @settings(deadline=None, database=None, max_examples=30, phases=[Phase.generate])
    # Patroni drops the second change of a key in one revision.
    @given(histories(prefix=PREFIX, min_steps=20, double_writes=False))
    def check(history):
        etcd.reset()
        with patroni_cache(second.endpoint, use_proxies=True) as read:
            check_cache(history, etcd, second, read)

    fails = pytest.raises(AssertionError, match=r"not watch(ing| again)")
    with (
        etcd.second_endpoint() as second,
        fails if __version__ == "4.0.6" else nullcontext(),
    ):
        check()


def test_default_settings_bypass_the_second_endpoint(etcd):
    with (
        etcd.second_endpoint() as second,
        patroni_cache(second.endpoint) as read,
        pytest.raises(ValueError, match="member list"),
    ):
        check_cache([Put(PREFIX.encode() + b"a", b"1")], etcd, second, read)
