"""Run `miniet view` or `miniet explore` as a process."""

import json
import signal
import subprocess
import sys
from contextlib import contextmanager
from urllib.request import ProxyHandler, build_opener


@contextmanager
def viewing(*arguments, name="view"):
    """Yield the page's URL. At the end, Ctrl-C must stop the command cleanly."""
    command = [sys.executable, "-m", "miniet", name, *map(str, arguments)]
    # A background job ignores SIGINT, and a child would inherit that.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        signal.signal(signal.SIGINT, before)
        try:
            yield process.stdout.readline().strip()
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 0
        finally:
            process.kill()


def get_json(url):
    with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
        return json.load(response)
