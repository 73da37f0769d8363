"""Options and helpers for the commands that serve a web page."""

import threading
import webbrowser
from typing import NoReturn

import click

from miniet.cli.errors import give_up
from miniet.cli.types import hide_bounds
from miniet.errors import MinietError

port_option = click.option(
    "--port",
    type=hide_bounds(click.IntRange(0, 65535)),
    default=0,
    metavar="N",
    help="Port to listen on, at 127.0.0.1. [default: any free port]",
)
open_option = click.option(
    "--open", "opens", is_flag=True, help="Open the page in a browser."
)


def cannot_listen(port: int, error: OSError) -> NoReturn:
    """Report that the page's port is not available, and exit."""
    reason = f"cannot listen on 127.0.0.1:{port}: {error.strerror}"
    give_up(MinietError(f"{reason}; choose another --port"))


def announce(url: str, *, opens: bool) -> None:
    """Print the page's URL on stdout, and open it if the user asked for that."""
    click.echo("Open this URL in a browser. Press Ctrl-C to stop.", err=True)
    click.echo(url)
    # In a thread, because some browsers block the call until they are closed.
    if opens:
        threading.Thread(target=webbrowser.open, args=[url], daemon=True).start()
