"""`miniet serve` and its flags, which are etcd's."""

import os
import platform
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import NoReturn

import click

from miniet import __version__
from miniet.common.compiled import build_name
from miniet.common.terminal import escape
from miniet.errors import DataError
from miniet.releases import Release
from miniet.server import serve as server
from miniet.server.errors import ConfigError, StartError, UsageError
from miniet.server.settings.by_release import emulated
from miniet.server.settings.command_line import QUESTIONS, read_config, split_arguments
from miniet.server.settings.config import FIELD_OF_FLAG
from miniet.server.settings.flag import BOOL, Flag


class ServeCommand(click.Command):
    """Run a server with etcd's flags, ETCD_* variables, ports and defaults.

    Every flag has an environment variable: --data-dir is ETCD_DATA_DIR. Setting
    both a flag and its variable is an error.

    etcd flags that are not listed here are accepted if they make no difference to
    miniet, such as --backend-bbolt-freelist-type. A flag that enables a missing
    feature, such as --memory-mlock, is rejected with the reason.

    Without --emulate, existing data keeps its cluster version, a member applies
    entries as its peers' release does, and the flags and metrics of older etcd
    releases remain available. With --emulate, older data is upgraded to the
    emulated release.
    """

    def __init__(self) -> None:
        super().__init__(
            "serve",
            callback=_serve,
            help=self.__doc__,
            params=[_option(flag) for flag in FIELD_OF_FLAG],
        )

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments by the rules of Go's flags, not by click's."""
        try:
            pairs = split_arguments(args)
        except ConfigError as error:
            _give_up(error)
        asked = QUESTIONS.intersection(name for name, _ in pairs)
        if "version" in asked:
            click.echo(_version_text(emulated(pairs, os.environ)))
            ctx.exit()
        if asked:
            click.echo(ctx.get_help())
            ctx.exit()
        ctx.params = {"pairs": pairs}
        return []

    def format_options(
        self, ctx: click.Context, formatter: click.HelpFormatter
    ) -> None:
        """Write the flags under etcd's headings."""
        for section, flags in groupby(FIELD_OF_FLAG, key=attrgetter("section")):
            with formatter.section(section):
                formatter.write_dl([row for flag in flags for row in _help_rows(flag)])
        with formatter.section("Configuration file"):
            text = "Read etcd's settings from a YAML file instead of flags."
            formatter.write_dl([("--config-file FILE", text)])
        with formatter.section("Help"):
            formatter.write_dl(
                [
                    (
                        "--version",
                        "Show the etcd, miniet and Python versions and exit.",
                    ),
                    ("-h, --help", "Show this message and exit."),
                ]
            )


def _serve(pairs: Sequence[tuple[str, str]]) -> None:
    try:
        config, warnings = read_config(pairs, os.environ)
        for warning in warnings:
            _report(warning)
        raise SystemExit(server.run(config))
    except ConfigError as error:
        _give_up(error)
    except (DataError, StartError) as error:
        _report(str(error))
        raise SystemExit(1) from None


def _report(message: str) -> None:
    click.echo(f"miniet: {escape(message)}", err=True)


def _give_up(error: ConfigError) -> NoReturn:
    """Print the error; exit as etcd does, with 2 for bad usage and 1 otherwise."""
    _report(f"{error}. See 'miniet serve --help'.")
    raise SystemExit(2 if isinstance(error, UsageError) else 1)


def _option(flag: Flag) -> click.Option:
    """Make an option for a flag, which click uses only for shell completion."""
    return click.Option([f"--{name}" for name in flag.names], help=flag.help)


def _help_rows(flag: Flag) -> Iterator[tuple[str, str]]:
    default = f" [default: {flag.default_text}]" if flag.default_text else ""
    value = "[=BOOL]" if flag.kind is BOOL else f" {flag.kind.metavar}"
    yield f"--{flag.name}{value}", flag.help + default
    for alias in flag.aliases:
        yield f"--{alias}{value}", "Older name of the flag above."


def _version_text(release: Release) -> str:
    system, machine = platform.system().lower(), platform.machine()
    python = f"{platform.python_implementation()} {platform.python_version()}"
    return (
        f"etcd Version: {release.name}\n"
        f"miniet Version: {__version__} ({build_name()})\n"
        f"Python Version: {python}\n"
        f"Python OS/Arch: {system}/{machine}"
    )


command = ServeCommand()
