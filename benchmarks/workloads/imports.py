"""What a server imports at its start, beside asyncio, ssl and protobuf alone.

Processor time of whole processes, the interpreter's own start included. A message
module stands for protobuf: it imports what all of them need. `miniet serve` hardly
collects garbage while it imports, and leaves out later what it has imported: so it is
here.
"""

import os
import sys
from pathlib import Path

TARGETS = ("miniet",)

_PROGRAMS = {
    "serve": """
import gc
gc.disable()
import miniet.cli.group, miniet.cli.serve, miniet.server.node
gc.freeze()
""",
    "libraries": "import asyncio, ssl, google.protobuf.descriptor_pb2",
    "help": "import sys, miniet.cli; sys.argv[1:] = ['--help']; miniet.cli.run()",
}


def measure(target: str, directory: Path) -> dict[str, float]:
    """Return the figures of one round."""
    cpu_ms = {name: _cpu_s(code) * 1000 for name, code in _PROGRAMS.items()}
    return {
        **{f"{name}_cpu_ms": figure for name, figure in cpu_ms.items()},
        "serve_of_libraries": cpu_ms["serve"] / cpu_ms["libraries"],
    }


def _cpu_s(code: str) -> float:
    """Run Python code in a process of its own; return its processor time."""
    # Compiled modules are kept, as they are where it is installed.
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}
    pid = os.posix_spawn(
        sys.executable,
        [sys.executable, "-P", "-c", code],
        environment,
        file_actions=[(os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0)],
    )
    _, status, usage = os.wait4(pid, 0)
    assert os.waitstatus_to_exitcode(status) == 0, code
    return usage.ru_utime + usage.ru_stime
