"""A signal ends a command, wherever it arrives."""

import signal
import time

import pytest

from miniet.cli.signals import exit_on_signals


def test_signal_during_a_finalizer_is_not_lost():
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
