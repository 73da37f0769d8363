"""`make demo`: the case study, once as it is and once with the fix."""

import click

from miniet.cli.lab import progress_line
from miniet.cli.reading import give_up
from miniet.cli.signals import exit_on_signals
from miniet.errors import MinietError
from miniet.lab import LabError, Options
from miniet.lab.runner import Lab
from miniet.lab.scenarios import case_study
from miniet.lab.target import Setup
from miniet.report import text
from miniet.units import number

_SCALES = (1.0, 0.5, 0.2, 0.1, 0.05)
_PUTTING = "overwriting one key of 1 MiB"


@click.command()
@click.option(
    "--scale",
    type=click.FloatRange(0, 100, min_open=True),
    metavar="FACTOR",
    help="Workload multiplier. [default: 1, or less on a small machine]",
)
def main(scale: float | None) -> None:
    """Show why etcd uses 2 GB for one key. See also `miniet lab run case-study`."""
    try:
        with exit_on_signals(), progress_line(is_brief=True) as progress:
            lab = Lab(Options(scale=scale or _largest_scale(), progress=progress))
            fixed = Setup("With the fix", case_study.fix_flags(lab))
            with lab.running:
                for subject in lab.subjects([Setup("Default flags"), fixed]):
                    case_study.run_workload(lab, subject, text=_PUTTING)
    except (MinietError, OSError) as error:
        give_up(error)
    click.echo(err=True)
    click.echo(text.write(case_study.summary(lab.variants)))
    click.echo("Next, watch it happen: .venv/bin/miniet explore --open")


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


if __name__ == "__main__":
    main(prog_name="make demo")
