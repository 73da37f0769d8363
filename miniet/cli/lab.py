"""`miniet lab`: list and run the experiments."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import click
from click.core import ParameterSource

from miniet.cli.errors import give_up
from miniet.cli.html_report import save_report
from miniet.cli.outputs import HTML, PNG, Output
from miniet.cli.progress import progress_line
from miniet.cli.signals import exit_on_signals
from miniet.cli.structure_names import with_synonyms
from miniet.cli.target import choose_endpoint, drop_userinfo
from miniet.cli.types import Duration, hide_bounds
from miniet.client import NO_CREDENTIALS
from miniet.common.commands import join
from miniet.common.table import WIDTH
from miniet.diagnosis.pages.ledger import split_capture
from miniet.errors import MinietError
from miniet.releases import ARTICLE_RELEASE
from miniet.report import plot, text
from miniet.server.settings.flag import RELEASE
from miniet.tools.lab.errors import LabError
from miniet.tools.lab.output import plots
from miniet.tools.lab.output.page import lab_page, run_page, summary_page
from miniet.tools.lab.run import FORMAT, Run
from miniet.tools.lab.runner import Options, Scenario, check_run, run_scenario
from miniet.tools.lab.scenarios import SCENARIOS
from miniet.tools.lab.target import PREFIX, Embedded, target_of

_RUN, _REPORT = "run.json", "report.html"


@click.group()
def command() -> None:
    """Run experiments on etcd's memory usage.

    Each experiment runs a workload, measures the server at every stage, predicts etcd's
    memory usage and explains the result.
    """


@command.command("list")
def list_scenarios() -> None:
    """List the experiments, with the memory and disk space they need."""
    formatter = click.HelpFormatter(width=WIDTH)
    formatter.write_dl(
        [
            (
                name,
                f"{scenario.QUESTION} (needs "
                f"{scenario.need(1.0).times(scenario.MEMBERS)})",
            )
            for name, scenario in SCENARIOS.items()
        ]
    )
    click.echo(formatter.getvalue(), nl=False)


@command.command("run")
@click.argument(
    "name", type=click.Choice(list(with_synonyms(SCENARIOS))), metavar="NAME"
)
@click.option(
    "--target",
    default="embedded",
    callback=lambda _context, _option, text: drop_userinfo(text),
    show_default=True,
    help=(
        "Server to run the experiment on: `embedded` starts miniet servers, the path "
        "of an etcd binary starts etcd servers, and an endpoint uses a running server "
        "that holds no keys."
    ),
)
@click.option(
    "--pid",
    type=int,
    metavar="PID",
    help="Process ID of the server at the --target endpoint, to read its RSS.",
)
@click.option(
    "--scale",
    type=float,
    metavar="FACTOR",
    default=1.0,
    show_default=True,
    help="Workload multiplier; 0.1 runs a tenth of the workload.",
)
@click.option(
    "--emulate",
    type=RELEASE.parse,
    metavar="VERSION",
    help=(
        "etcd release to emulate and predict for, such as 3.5 or 3.4.9; requires "
        f"--target=embedded. [default: {ARTICLE_RELEASE}]"
    ),
)
@click.option(
    "--members",
    type=hide_bounds(click.IntRange(1)),
    metavar="N",
    help=(
        "Number of cluster members; all run on this machine. [default: 1, and 3 for "
        "slow-follower]"
    ),
)
@click.option(
    "--idle",
    type=Duration(unit_s=60, least=None),
    default=0.0,
    metavar="MINUTES",
    help=(
        "Idle time at the end of case-study, to measure how much memory the server "
        "returns to the OS."
    ),
)
@click.option(
    "--out",
    type=click.Path(file_okay=False, writable=True, path_type=Path),
    help="Output directory for the report. [default: miniet-lab-NAME]",
)
@click.option(
    "--yes",
    is_flag=True,
    help="Do not ask before writing to a running server.",
)
@click.option("--verbose", "-v", is_flag=True, help="Also print every stage.")
def run_one(
    name: str,
    target: str,
    pid: int | None,
    scale: float,
    emulate: str | None,
    members: int | None,
    idle: float,
    out: Path | None,
    yes: bool,
    verbose: bool,
) -> None:
    """Run the experiment NAME and print its answer.

    `miniet lab list` shows the names. The structure names of `miniet demo` work too.

    The output directory receives the full report (report.html), all measurements
    (run.json) and, with matplotlib, PNG plots.
    """
    name = with_synonyms(SCENARIOS)[name]
    scenario = SCENARIOS[name]
    directory = out or Path(f"miniet-lab-{name}")
    _check_outputs(directory)
    try:
        found = target_of(choose_endpoint(target, NO_CREDENTIALS), pid)
        if emulate and not isinstance(found, Embedded):
            raise LabError(f"--emulate requires --target=embedded, not {target}")
        options = Options(
            target=found,
            scale=scale,
            emulate=emulate or ARTICLE_RELEASE,
            members=members or 0,
            idle_s=60 * idle,
            command=_command_line(),
        )
        if not found.is_own and not yes:
            check_run(scenario, options)
            _ask(scenario, target)
        with exit_on_signals(), _directory(directory), progress_line() as progress:
            run = run_scenario(scenario, replace(options, progress=progress))
        click.echo(err=True)
        if verbose:
            click.echo(text.write(run_page(run, split_capture)))
        click.echo(text.write(summary_page(run)), nl=False)
        _write_report(run, directory)
    except (MinietError, OSError) as error:
        give_up(error)


def _check_outputs(directory: Path) -> None:
    """Reject a directory in which the report would replace a file of another format."""
    pictures = {f"{name}.png": PNG for name in plots.NAMES}
    outputs = {_RUN: Output.of_json(FORMAT.name), _REPORT: HTML, **pictures}
    for name, output in outputs.items():
        output.convert(directory / name, None, None)


@contextmanager
def _directory(path: Path) -> Iterator[None]:
    """Create the report's directory; if it is new and the run fails, remove it."""
    is_new = not path.exists()
    path.mkdir(parents=True, exist_ok=True)
    try:
        yield
    except BaseException:
        if is_new:
            path.rmdir()
        raise


def _write_report(run: Run, directory: Path) -> None:
    """Write the files of the report, and print where they are."""
    FORMAT.save(run, directory / _RUN)
    with suppress(plot.PlotsMissingError):  # the HTML report has the same charts
        plots.save(run, split_capture, directory)
    save_report(lab_page(run, split_capture), directory / _REPORT)


def _ask(scenario: Scenario, endpoint: str) -> None:
    """Ask before the first write to the running server at `endpoint`."""
    effects = f" It also {scenario.DISTURBS}." if scenario.DISTURBS else ""
    click.confirm(
        f"The experiment writes to {endpoint} under the prefix {PREFIX} and deletes "
        f"its keys at the end.{effects} Continue (--yes skips this question)?",
        abort=True,
        err=True,
    )


def _command_line() -> str:
    """Return a command that repeats this run: all given options except `--out`."""
    context = click.get_current_context()
    words = ["miniet", "lab", "run", context.params["name"]]
    for option in context.command.params:
        name = option.name or ""
        is_given = context.get_parameter_source(name) is ParameterSource.COMMANDLINE
        if is_given and name not in ("name", "out"):
            value = context.params[name]
            words.append(f"--{name}" if value is True else f"--{name}={value}")
    return join(words)
