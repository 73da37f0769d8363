"""End a command with an error."""

from typing import NoReturn

import click

from miniet.client import ClientError
from miniet.common.terminal import escape

_NEEDS_USER = (
    "etcdserver: permission denied",
    "etcdserver: user name is empty",
    # As etcd 3.4 refuses a snapshot.
    "auth: permission denied",
    "auth: user name is empty",
)


def give_up(error: Exception) -> NoReturn:
    """Print an error in one line, and exit with status 2."""
    message = str(error)
    if isinstance(error, OSError) and error.filename:
        message = f"{error.filename}: {error.strerror}"
    elif isinstance(error, ClientError) and message.endswith(_NEEDS_USER):
        message += "; pass --user with a user that has the root role"
    click.echo(f"miniet: {escape(message)}", err=True)
    raise SystemExit(2)
