"""The command line: one module per command, imported only when the command runs.

So `miniet serve` starts without the libraries that the reports need.
"""

import os

from miniet.cli import group
from miniet.cli.group import COMMANDS as COMMANDS
from miniet.deprecated import keep_old_names

INHERITED_VARIABLES = frozenset(os.environ)
"""The names in the environment before miniet adds its settings for grpcio."""


def overview() -> str:
    """Return the text of `miniet --help`."""
    return group.main.get_help(
        group.main.make_context("miniet", [], resilient_parsing=True)
    )


def run() -> None:
    """Run the program `miniet`."""
    # No command uses gRPC in a forked child. With this setting, an embedded server can
    # fork to read its memory traces without blocking its clients.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    group.main(prog_name="miniet")


keep_old_names(globals())
