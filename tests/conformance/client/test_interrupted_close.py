"""Closing a client after Ctrl-C does not hang."""

import subprocess
import sys
import threading
from types import SimpleNamespace

import pytest

from miniet.client import ClientError, EtcdClient
from miniet.client.channel import Closer

# An interrupted grpcio leaves threads behind, so this runs in a process of its own.
PROGRAM = """
import sys
from contextlib import suppress
from itertools import count
from unittest.mock import Mock
from miniet.client import ClientError, EtcdClient, channel
from miniet.testing.remote import _Stream
from miniet.tools.comparison.etcd_calls import PendingEvents

PLACES = [
    ("Condition.__enter__", "c_return"),
    ("Condition.__exit__", "call"),
    ("Condition.wait", "c_return"),
]

def interrupt_at(step):
    '''Raise KeyboardInterrupt at a lock operation, as Ctrl-C can.'''
    steps = count()
    def profile(frame, event, _):
        place = frame.f_code.co_qualname, event
        # Python would discard an exception in a finalizer.
        if place in PLACES and frame.f_back.f_code.co_name != "__del__":
            if next(steps) == step:
                raise KeyboardInterrupt
    sys.setprofile(profile)

endpoint, call, then = sys.argv[1:]
if then == "closed":
    channel._CLOSE_S_MAX = 60
for step in count():
    try:
        with EtcdClient(endpoint) as client:
            watch = client.watch("idle") if then == "closed" else None
            interrupt_at(step)
            try:
                exec(call)
            finally:
                sys.setprofile(None)
        break
    except KeyboardInterrupt:
        if watch:
            with suppress(ClientError):
                watch.receive()
print(step)
"""
FIRST_EVENT = """
sys.setprofile(None)
events = client.watch("a", start_revision=client.put("a"))
interrupt_at(step)
next(events)
"""


@pytest.mark.extended
@pytest.mark.parametrize(
    ("call", "then"),
    [
        ("client.put_all([(b'a', b'1')] * 3)", "returned"),
        ("client.result(client.begin_range(b'a'))", "returned"),
        ("client.get('a')", "closed"),
        ("client.watch('a')", "returned"),
        pytest.param(FIRST_EVENT, "closed", id="next(watch)"),
        ("_Stream(Mock(), client, 1).close()", "returned"),
        ("PendingEvents(client, []).cancel()", "returned"),
    ],
)
def test_with_block_ends_after_an_interruption_at_any_lock(etcd, call, then):
    command = [sys.executable, "-c", PROGRAM, etcd.endpoint, call, then]
    done = subprocess.run(command, capture_output=True, text=True, timeout=40)
    assert done.returncode == 0, done.stderr
    assert int(done.stdout) >= 2  # the number of interruptions


def test_uninterrupted_close_finishes_on_the_callers_thread(etcd):
    threads = []
    with EtcdClient(etcd.endpoint) as client:
        with pytest.raises(ClientError):
            client.put("a", lease=7)
        next(client.snapshot())
        with client.watch("a") as watch:
            pass
        with pytest.raises(ClientError):
            watch.receive()
        client.close()
        with pytest.raises(ValueError, match="closed"):
            client.get("a")
        client._opened = SimpleNamespace(
            close=lambda: threads.append(threading.current_thread())
        )
    assert threads == [threading.current_thread()]


def test_interrupted_close_is_continued_on_another_thread():
    def close():
        if threading.current_thread() is caller:
            raise KeyboardInterrupt
        is_closed.set()

    caller, is_closed = threading.current_thread(), threading.Event()
    with pytest.raises(KeyboardInterrupt):
        Closer().close(SimpleNamespace(close=close))
    assert is_closed.wait(10)
