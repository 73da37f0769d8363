"""Show the progress of long work on standard error."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from textwrap import fill

import click
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, TextColumn
from rich.progress import Progress as Bars

from miniet.common.table import WIDTH
from miniet.common.terminal import escape


class ProgressLine:
    """Shows the progress of a run in one line of the terminal.

    Without a terminal, as in a CI log, each task is printed on its own line. With
    `is_brief`, only the tasks that have a step count are printed.
    """

    def __init__(self, bars: Bars, *, is_brief: bool = False) -> None:
        self._is_brief = is_brief
        self._bars = bars
        self._is_plain = not bars.console.is_terminal
        self._task = bars.add_task("", total=None)

    def begin(self, text: str, total: int | None) -> None:
        self._bars.reset(self._task, description=text, total=total)
        if self._is_plain and (total or not self._is_brief):
            click.echo(escape(text), err=True)

    def advance(self, steps: int) -> None:
        self._bars.advance(self._task, steps)

    def tell(self, paragraph: str) -> None:
        self._bars.console.print(
            f"\n{fill(escape(paragraph), WIDTH)}", highlight=False, markup=False
        )


@contextmanager
def progress_line(*, is_brief: bool = False) -> Iterator[ProgressLine]:
    """Show progress on standard error; see `ProgressLine`."""
    console = Console(stderr=True)
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn())
    quiet = not console.is_terminal
    with Bars(*columns, console=console, transient=True, disable=quiet) as bars:
        yield ProgressLine(bars, is_brief=is_brief)


@contextmanager
def progress(what: str) -> Iterator[Callable[[int, int], None]]:
    """Show a progress bar for long work, if stderr is a terminal."""
    console = Console(stderr=True)
    with Bars(console=console, transient=True, disable=not sys.stderr.isatty()) as bar:
        task = bar.add_task(what, total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total or None)
