"""Show a page on the terminal and update it in place."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from rich.console import Console
from rich.live import Live
from rich.text import Text


@contextmanager
def view(console: Console | None = None) -> Iterator[Callable[[str], None]]:
    """Yield a function that replaces the page on the terminal with a new one.

    On a terminal, the page fills the screen. On exit, the previous screen is restored
    and the last page is printed below it. If the output is not a terminal, only the
    last page is written.
    """
    console = console or Console(highlight=False, emoji=False)
    shown = ""

    def show(page: str) -> None:
        nonlocal shown
        shown = page
        live.update(Text(page), refresh=True)

    try:
        with Live(
            console=console,
            screen=console.is_terminal,
            auto_refresh=False,
            transient=True,
            vertical_overflow="crop",
        ) as live:
            yield show
    finally:
        console.out(shown, end="")
