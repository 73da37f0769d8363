"""`miniet demo`: the traced case study, its fix, and a trace of each structure."""

import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from math import isnan
from pathlib import Path
from textwrap import indent
from typing import cast

import click

from miniet.cli.html_report import html_option, save_report
from miniet.cli.lab import progress_line
from miniet.cli.reading import give_up
from miniet.cli.signals import exit_on_signals
from miniet.cluster.member import Member
from miniet.commands import quote
from miniet.compiled import restart_interpreted
from miniet.demo import five_structures, page, screens
from miniet.errors import MinietError
from miniet.lab import LabError, Options
from miniet.lab.runner import Lab
from miniet.lab.scenarios import case_study
from miniet.lab.subject import Subject
from miniet.lab.target import Setup
from miniet.report import text
from miniet.units import number

_SCALES = (1.0, 0.5, 0.2, 0.1, 0.05)
_PUTTING = "overwriting one key of 1 MiB"


@click.command()
@click.argument(
    "structure",
    type=click.Choice([*screens.SCREENS]),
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
    leases, watchers or range.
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
                click.echo(screens.draw(screens.SCREENS[structure]))
            else:
                _run_overview(scale, html_path)
    except BrokenPipeError:
        raise  # click exits quietly
    except (MinietError, OSError) as error:
        give_up(error)


def _run_overview(scale: float | None, html_path: Path | None) -> None:
    with progress_line(is_brief=True) as progress, ThreadPoolExecutor(1) as pool:
        lab = Lab(Options(scale=scale or _largest_scale(), progress=progress))
        tracing = pool.submit(five_structures.measure)
        default = Setup("Default flags", is_traced=True, has_timeline=False)
        fixed = Setup("With the fix", case_study.fix_flags(lab), has_timeline=False)
        with lab.running:
            for subject in lab.subjects([default, fixed]):
                if html_path and subject.name == default.name:
                    steps = _trace_case_study(lab, subject)
                else:
                    case_study.run_workload(lab, subject, text=_PUTTING)
        progress.begin("Tracing the five structures", None)
        results = tracing.result()
        if html_path:
            progress.begin("Tracing each step for the charts", None)
            tabs = page.structure_tabs()
    answer = case_study.summary(lab.variants)
    click.echo(err=True)
    click.echo(text.write(answer))
    click.echo("Each structure in miniet, measured (the backend by its file size)")
    click.echo(indent(five_structures.table(results), "  "))
    click.echo(f"\nNext, watch it happen: {_program()} explore --open")
    if html_path:
        save_report(page.demo_page(steps, answer, tabs), html_path)


def _trace_case_study(lab: Lab, subject: Subject) -> page.Steps:
    texts = {
        "loaded": f"{number(lab.scaled(case_study.PUTS))} puts of 1 MiB to one key",
        "compacted": "Compact",
        "defragmented": "Defragment",
    }
    with cast(Member, subject.members[0]).trace_memory() as trace:
        steps = page.Steps(trace)
        case_study.run_workload(
            lab, subject, text=_PUTTING, after_stage=lambda n: steps.finish(texts[n])
        )
    return steps


def _program() -> str:
    """Return how the user's shell can run this installation."""
    script = Path(sys.executable).with_name("miniet")
    if not script.exists() or shutil.which("miniet") == str(script):
        return "miniet"
    is_below = script.parent.parent.is_relative_to(Path.cwd())
    return quote(str(script.relative_to(Path.cwd()) if is_below else script))


def _largest_scale() -> float:
    """Return the largest scale that fits this machine, or else the smallest."""
    scale = next(filter(_fits, _SCALES), _SCALES[-1])
    if scale < 1:
        puts = case_study.PUTS
        click.echo(
            f"The full case needs {case_study.need(1)}.\n"
            f"Scaling down from {number(puts)} puts to {number(round(scale * puts))}.",
            err=True,
        )
    return scale


def _fits(scale: float) -> bool:
    try:
        case_study.need(scale).check()
    except LabError:
        return False
    return True


main = command  # its name in earlier releases

if __name__ == "__main__":
    restart_interpreted()
    command(prog_name="make demo")
