"""`miniet demo` with no argument: why etcd uses 2 GB for one key, and the fix.

It also measures the raft log, keyIndex, backend, leases and watchers.
"""

import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from textwrap import indent
from typing import cast

import click

from miniet.cli.html_report import save_report
from miniet.cli.progress import progress_line
from miniet.common.commands import quote
from miniet.common.units import number
from miniet.embedded.cluster.member import Member
from miniet.releases import DEFAULT_RELEASE
from miniet.report import text
from miniet.tools.demo import five_structures, page
from miniet.tools.demo.tracing import trace_only_marks, use_one_frame
from miniet.tools.lab.errors import LabError
from miniet.tools.lab.run import Variant
from miniet.tools.lab.runner import Lab, Options
from miniet.tools.lab.scenarios import case_study
from miniet.tools.lab.subject import Progress, Subject
from miniet.tools.lab.target import Setup

_SCALES = (1.0, 0.5, 0.2, 0.1, 0.05)
_PUTTING = "overwriting one key of 1 MiB"


def run(scale: float | None, html_path: Path | None) -> None:
    """Run the demo; print the cause of the high memory usage as soon as it is known."""
    scale = scale or _largest_scale()
    with progress_line(is_brief=True) as progress:
        default, steps = _run_default(scale, progress, has_chart=bool(html_path))
    cause = text.write(case_study.cause_summary(default))
    click.echo(err=True)
    click.echo(cause)

    with progress_line(is_brief=True) as progress, ThreadPoolExecutor(1) as pool:
        tracing = pool.submit(five_structures.measure, trace_only_marks)
        answer = case_study.summary([default, *_run_fixed(scale, progress)])
        progress.begin("Tracing the five structures", None)
        results = tracing.result()
        if html_path:
            progress.begin("Tracing each step for the charts", None)
            tabs = page.structure_tabs()
    click.echo(text.write(answer).removeprefix(f"{cause}\n"))
    click.echo("Each structure in miniet, measured (the backend by its file size)")
    click.echo(indent(five_structures.table(results), "  "))
    click.echo(f"\nNext, watch it happen: {_program()} explore --open")
    if html_path and steps:
        save_report(page.demo_page(steps, answer, tabs), html_path)


def _new_lab(scale: float, progress: Progress) -> Lab:
    return Lab(Options(scale=scale, emulate=DEFAULT_RELEASE, progress=progress))


def _run_default(
    scale: float, progress: Progress, *, has_chart: bool
) -> tuple[Variant, page.Steps | None]:
    lab, steps = _new_lab(scale, progress), None
    with lab.running:
        for subject in lab.subjects([Setup("Default flags", has_timeline=False)]):
            member = cast(Member, subject.members[0])
            use_one_frame(member)
            member.set_tracing(True)
            if has_chart:
                steps = _trace_case_study(lab, subject)
            else:
                case_study.run_workload(lab, subject, text=_PUTTING)
    return lab.variants[0], steps


def _run_fixed(scale: float, progress: Progress) -> list[Variant]:
    lab = _new_lab(scale, progress)
    setup = Setup("With the fix", case_study.fix_flags(lab), has_timeline=False)
    with lab.running:
        for subject in lab.subjects([setup]):
            case_study.run_workload(lab, subject, text=_PUTTING)
    return lab.variants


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
    """Return the command that runs this installation of miniet in the user's shell."""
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
