"""`miniet explore`: watch a throwaway server's structures change, in a browser."""

import threading
from contextlib import suppress

import click

from miniet.cli.browser import announce, cannot_listen, open_option, port_option
from miniet.cli.errors import give_up
from miniet.cli.signals import exit_on_signals
from miniet.errors import MinietError
from miniet.tools.explore.explorer import exploring
from miniet.tools.explore.server import ExploreServer


@click.command("explore")
@port_option
@open_option
def command(*, port: int, opens: bool) -> None:
    """Draw a throwaway server's write path in a browser, until Ctrl-C.

    The page shows the raft log, keyIndex, backend, leases and watchers as you change
    them, with the RSS that etcd would have. It has seven short lessons. The command
    prints the page's URL on stdout, and deletes the server's data when it ends.
    """
    try:
        with (
            suppress(KeyboardInterrupt),
            exit_on_signals(),
            exploring(owns_process=True) as explorer,
        ):
            try:
                server = ExploreServer(explorer, port=port)
            except OSError as error:
                cannot_listen(port, error)
            with server:
                endpoint = explorer.sandbox.server.endpoint
                click.echo(f"The server accepts etcd clients at {endpoint}.", err=True)
                announce(server.url, opens=opens)
                threading.Event().wait()
    except MinietError as error:
        give_up(error)
