"""`main`: the group of all commands, as click runs it."""

import gc
from importlib import import_module

import click

from miniet import __version__
from miniet.cli import COMMANDS, overview


class _Commands(click.Group):
    """A group that imports a command when it is used."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in COMMANDS:
            return None
        # An import leaves no garbage, so collections would only make it slower.
        gc.disable()
        module = import_module(f"{__package__}.{cmd_name}")
        gc.enable()
        command: click.Command = module.command
        return command

    def get_help(self, ctx: click.Context) -> str:
        return overview()


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, prog_name="miniet", message="%(prog)s %(version)s")
def main() -> None:
    """Hand the arguments to one of `COMMANDS`."""
