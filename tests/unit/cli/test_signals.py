"""A signal ends a command, wherever it arrives."""

import signal
import threading
import time

import pytest

from miniet.cli.signals import exit_on_signals


@pytest.mark.parametrize("early_count", [0, 2])
def test_signal_during_a_finalizer_is_not_lost(monkeypatch, early_count):
    """On a busy machine, a timer can fire before its `start` has returned."""
    start, early = threading.Timer.start, [True] * early_count

    def start_slowly(timer):
        if early and early.pop():
            signal.raise_signal(signal.SIGTERM)
        else:
            start(timer)

    monkeypatch.setattr(threading.Timer, "start", start_slowly)

    class Finalized:
        def __del__(self):
            signal.raise_signal(signal.SIGTERM)

    def run():
        with exit_on_signals():
            Finalized()
            for _ in range(3000):
                time.sleep(0.01)

    with pytest.raises(SystemExit) as ended:
        run()
    assert ended.value.code == 128 + signal.SIGTERM
