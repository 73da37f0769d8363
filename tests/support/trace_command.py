"""`miniet trace` for tests, which must leave the machine's port 2379 alone."""

import sys


def trace_command(default_port: int = 0) -> list[str]:
    """Return `miniet trace` with a stand-in for 2379; port 0 is never in use."""
    program = (
        f"from miniet.client import endpoint; endpoint.DEFAULT_PORT = {default_port}; "
        "from miniet.cli import run; run()"
    )
    return [sys.executable, "-c", program, "trace"]
