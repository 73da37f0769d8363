"""The server's import time, compared with importing only asyncio, ssl and protobuf.

Each value is the CPU time of a whole process, including interpreter startup. One
generated message module represents protobuf, because it imports what every such module
needs. `miniet serve` rarely collects garbage during its imports, and excludes the
imported objects from later collections. This benchmark imitates that behaviour.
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
    """Run one round and return its metrics."""
    cpu_ms = {name: _cpu_s(code) * 1000 for name, code in _PROGRAMS.items()}
    return {
        **{f"{name}_cpu_ms": figure for name, figure in cpu_ms.items()},
        "serve_of_libraries": cpu_ms["serve"] / cpu_ms["libraries"],
    }


def _cpu_s(code: str) -> float:
    """Run Python code in a new process, and return the CPU time of that process."""
    # Allow bytecode caching, as in a normal installation.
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
