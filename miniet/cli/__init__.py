"""The command line: one module per command, imported only when the command runs.

This lets `miniet serve` start without loading the libraries that the reports need.
"""

import os
import sys

from miniet.cli import group
from miniet.common.compiled import restart_interpreted

INHERITED_VARIABLES = frozenset(os.environ)
"""The names of the environment variables, before miniet adds its grpcio settings."""
_TRACING_COMMANDS = {"demo", "explore", "lab", "trace"}


def silence_grpc() -> None:
    """Stop gRPC from logging failed handshakes, which miniet reports more clearly."""
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")


def run() -> None:
    """Run the program `miniet`."""
    if _TRACING_COMMANDS.intersection(sys.argv[1:2]):
        restart_interpreted()
    # Turn off gRPC's fork support, so that an embedded server can fork to read its
    # memory traces without blocking its clients. This is safe because no command uses
    # gRPC in a forked child.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    silence_grpc()
    group.main(prog_name="miniet")
