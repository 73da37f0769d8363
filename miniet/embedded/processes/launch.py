"""Runs a module of miniet in a child process: `python -P launch.py MODULE ...`."""

import runpy
import sys
from pathlib import Path

_PATH = Path(__file__).absolute()


def python_command(module: str) -> list[str]:
    """Return the command that runs a module.

    `-P` keeps the working directory out of `sys.path`: a project's `secrets.py` or
    `queue.py` must not replace the standard module.
    """
    return [sys.executable, "-P", str(_PATH), module]


if __name__ == "__main__":
    # Find a miniet that is not installed, such as a checkout or a vendored copy. Its
    # directory comes last, so nothing in it can replace another module.
    sys.path.append(str(_PATH.parents[3]))
    runpy.run_module(sys.argv.pop(1), run_name="__main__")
