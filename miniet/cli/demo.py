"""`miniet demo`: trace why etcd uses 2 GB for one key, or trace one structure."""

from math import isnan
from pathlib import Path

import click

from miniet.cli import silence_grpc
from miniet.cli.errors import give_up
from miniet.cli.html_report import html_option
from miniet.cli.signals import exit_on_signals
from miniet.cli.structure_names import with_synonyms
from miniet.common.compiled import restart_interpreted
from miniet.errors import MinietError
from miniet.tools.demo import screens

_NAMES = with_synonyms(screens.SCREENS)


@click.command()
@click.argument(
    "structure",
    type=click.Choice(list(_NAMES)),
    required=False,
    metavar="[STRUCTURE]",
)
@click.option(
    "--scale",
    type=click.FloatRange(0, 100, min_open=True),
    metavar="FACTOR",
    help="Workload multiplier. [default: 1, or less on a small machine]",
)
@html_option
def command(
    scale: float | None, html_path: Path | None, structure: str | None = None
) -> None:
    """Measure why etcd uses 2 GB for one key, and what frees it.

    Overwrites one key of 1 MiB under tracemalloc, with default flags and with the fix.
    Then grows and frees each of the five structures; --html draws both over time.

    With STRUCTURE, shows only that one, step by step: raft-log, key-index, backend,
    leases, watchers or range. etcd's names work too: raftLog, treeIndex, boltdb,
    watcher and expensive-request. So do the lab's tree-index and expensive-range.
    """
    if structure and (scale or html_path):
        raise click.UsageError("--scale and --html apply only without STRUCTURE.")
    if scale and isnan(scale):
        raise click.BadParameter("it is not a number.", param_hint="'--scale'")
    if html_path and not html_path.parent.is_dir():
        raise click.BadParameter("its directory does not exist.", param_hint="'--html'")
    try:
        with exit_on_signals():
            if structure:
                click.echo(screens.draw(screens.SCREENS[_NAMES[structure]]))
            else:
                # Only the overview needs the lab, which is slow to import.
                from miniet.cli import demo_overview

                demo_overview.run(scale, html_path)
    except BrokenPipeError:
        raise  # click exits quietly
    except (MinietError, OSError) as error:
        give_up(error)


if __name__ == "__main__":
    restart_interpreted()
    silence_grpc()
    command(prog_name="make demo")
