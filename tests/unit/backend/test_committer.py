"""`Committer` alone, with a disk that the test lets wait."""

import signal
import threading
from typing import Any

import pytest

from miniet.backend.committer import Committer


class SlowDisk:
    """Stands for LMDB's environment, and for a transaction that takes its time."""

    def __init__(self) -> None:
        self.may_go_on = threading.Event()

    def commit(self) -> None:
        assert self.may_go_on.wait(10)

    def begin(self, **settings: bool) -> str:
        return "next"


def test_waiting_for_a_commit_can_be_retried_after_a_keyboard_interrupt() -> None:
    def interrupt(*args: object) -> None:
        raise KeyboardInterrupt

    disk: Any = SlowDisk()
    committer = Committer(in_background=True)
    committer.start(disk, disk)
    before = signal.signal(signal.SIGALRM, interrupt)
    try:
        signal.setitimer(signal.ITIMER_REAL, 0.02)
        with pytest.raises(KeyboardInterrupt):
            committer.finish()
    finally:
        signal.signal(signal.SIGALRM, before)
        disk.may_go_on.set()
    finished = committer.finish()
    committer.close()
    assert finished is not None
    assert finished[1] == "next"
