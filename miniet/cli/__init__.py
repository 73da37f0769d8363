"""The command line: one module per command, imported only when the command runs.

So `miniet serve` starts without the libraries that the reports need.
"""

from miniet.cli import group
from miniet.cli.group import COMMANDS as COMMANDS
from miniet.deprecated import keep_old_names


def overview() -> str:
    """Return the text of `miniet --help`."""
    return group.main.get_help(
        group.main.make_context("miniet", [], resilient_parsing=True)
    )


def run() -> None:
    """Run the program `miniet`."""
    group.main(prog_name="miniet")


keep_old_names(globals())
