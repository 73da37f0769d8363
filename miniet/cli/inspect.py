"""`miniet inspect`: show the raft log, keyIndex, backend, leases and watchers."""

import json

import click

from miniet.cli.errors import give_up
from miniet.cli.progress import progress
from miniet.cli.target import (
    choose_endpoint,
    credentials_options,
    drop_userinfo,
    wal_dir_option,
)
from miniet.cli.types import hide_bounds
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.client.endpoint import is_path
from miniet.errors import MinietError
from miniet.memory.inspection.files import inspect_files
from miniet.memory.inspection.model import Inspection
from miniet.memory.inspection.selection import LIMIT, LIMIT_MAX, Selection


@click.command("inspect")
@click.argument("target")
@click.argument("selected", metavar="[KEY]", required=False)
@click.option("--prefix", is_flag=True, help="Select all keys that start with KEY.")
@click.option(
    "--limit",
    type=hide_bounds(click.IntRange(1, LIMIT_MAX)),
    default=LIMIT,
    show_default=True,
    metavar="N",
    help=f"List up to N items per structure (at most {LIMIT_MAX:,}).",
)
@wal_dir_option
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@credentials_options
def command(
    target: str,
    selected: str | None,
    prefix: bool,
    limit: int,
    wal_dir: str | None,
    as_json: bool,
    credentials: Credentials,
) -> None:
    """Show what is in the raft log, keyIndex, backend, lease heap and watchers.

    \b
    miniet inspect localhost:2379           a running miniet server
    miniet inspect /var/lib/etcd foo        etcd's data directory, even in use
    miniet inspect backup.db /a/ --prefix   a snapshot file

    With KEY, it also lists every place that holds the key, and what would free each.
    It prints the sizes of values, never values, and changes nothing. With
    authentication, a server needs the root role.

    Exit status: 0 on success, 2 on error.
    """
    try:
        selection = Selection.of(selected, prefix, limit)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    try:
        target = choose_endpoint(drop_userinfo(target), credentials)
        if is_path(target):
            with progress("Reading") as advance:
                inspection = inspect_files(
                    target, selection, wal_dir=wal_dir, on_progress=advance
                )
        elif wal_dir:
            raise click.UsageError("--wal-dir applies only to a data directory.")
        else:
            inspection = _ask(target, credentials, selection)
    except (MinietError, OSError) as error:
        give_up(error)
    click.echo(json.dumps(inspection.to_json(), indent=1) if as_json else inspection)


def _ask(endpoint: str, credentials: Credentials, selection: Selection) -> Inspection:
    with EtcdClient(endpoint, credentials=credentials) as client:
        try:
            return client.inspect(
                selection.key, selection.is_prefix, limit=selection.limit
            )
        except ClientError as error:
            if error.code != "UNIMPLEMENTED":
                raise
            raise ClientError(
                f"{client.endpoint.address} cannot list its structures: it is a real "
                "etcd or an older miniet. Pass its data directory, or a file from "
                "`etcdctl snapshot save`",
                error.code,
            ) from error
