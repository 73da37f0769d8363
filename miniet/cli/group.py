"""`main`: the click group that contains all commands."""

import os
import sys
from importlib import import_module

import click

from miniet import __version__
from miniet.common.compiled import build_name

SECTIONS = {
    "Run a server (in Python: miniet.Server, or pytest's etcd fixture)": {
        "serve": "Run an etcd v3 server.",
        "cluster": "Run a local cluster whose members you can stop and start.",
    },
    "See its memory with tracemalloc (in Python: miniet.ToyNode)": {
        "demo": "Measure why etcd uses 2 GB for one key, and what frees it.",
        "explore": "Draw a live server's structures in a browser, with lessons.",
        "trace": "Trace a throwaway server's memory while any program uses it.",
    },
    "Test compaction with random histories (in Python: miniet.testing)": {
        "check": "Run property-based tests on miniet or another etcd.",
    },
    "Tools for a real etcd": {
        "doctor": "Diagnose high memory usage, OOM kills and outages.",
        "view": "Show a live diagnosis in a browser, and compare settings.",
        "record": "Record memory over time, to diagnose a spike or leak later.",
        "keys": "Show disk and memory usage by key prefix.",
        "inspect": "Show the contents of the raft log, index, backend and more.",
        "memory": "Show, trace and compare memory usage by component.",
        "predict": "Estimate etcd's memory usage for a workload.",
        "lab": "Run experiments on etcd's memory usage.",
    },
}
"""The sections of `miniet --help`, with the short help of each command.

Each command is a module of this package that defines `command`. The text is kept here
so that `miniet --help` imports none of them.
"""
COMMANDS = {name: text for each in SECTIONS.values() for name, text in each.items()}

WHICH_COMMAND = """\
To learn, start with `demo`. Take `lab` for larger experiments, also on a real etcd.

To diagnose, start with `doctor`. For details, take `keys` for sizes by prefix, `memory`
for sizes by component, and `inspect` for single entries and revisions.
"""


class _Commands(click.Group):
    """A group that imports a command when it is used."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Imply `serve` before a server flag, so miniet can replace the etcd binary."""
        own = {"--", *(name for param in self.get_params(ctx) for name in param.opts)}
        # Run as `etcd`, pass --version to `serve`: scripts parse etcd's version line.
        if os.path.basename(sys.argv[0]) == "etcd":
            own.remove("--version")
        if args and args[0].startswith("-") and args[0] not in own:
            args = ["serve", *args]
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        command: click.Command = import_module(f"{__package__}.{cmd_name}").command
        command.short_help = COMMANDS[cmd_name]
        return command

    def format_commands(
        self, ctx: click.Context, formatter: click.HelpFormatter
    ) -> None:
        """List the commands without importing them."""
        width = max(map(len, COMMANDS))
        for title, names in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(n.ljust(width), COMMANDS[n]) for n in names])


@click.group(
    cls=_Commands,
    context_settings={"help_option_names": ["-h", "--help"]},
    epilog=WHICH_COMMAND,
)
@click.version_option(
    __version__, prog_name="miniet", message=f"%(prog)s %(version)s ({build_name()})"
)
def main() -> None:
    """An etcd v3 server in Python that shows how etcd's memory arises.

    Given etcd flags and no command, as in `miniet --data-dir=DIR`, miniet runs `serve`.
    """
