"""Parse and read the targets of a command: endpoints and files."""

import os
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import wraps
from pathlib import Path
from typing import Any

import click
from rich.console import Console
from rich.progress import Progress

from miniet.cli.signals import exit_on_signals
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.client.endpoint import split_endpoints, without_userinfo
from miniet.common.terminal import escape
from miniet.diagnosis.evidence import EvidenceError, collect
from miniet.diagnosis.evidence.model import Kind
from miniet.diagnosis.evidence.sources import is_path
from miniet.memory.capture import Capture
from miniet.memory.prefixes import PrefixTally

__all__ = [
    "choose_endpoint",
    "drop_userinfo",
    "is_path",
    "print_notes",
    "progress",
    "read_files",
    "targets",
]

_Command = Callable[..., Any]
_PROBE_TIMEOUT_S = 5.0


def targets(
    name: str, *, many: bool = False, from_environment: bool = True
) -> Callable[[_Command], _Command]:
    """Add a positional argument that `--endpoints` or ETCDCTL_ENDPOINTS can replace.

    Args:
        many: accept several targets, and pass them as a tuple.
        from_environment: fall back to ETCDCTL_ENDPOINTS if no target is given.
    """
    metavar = "TARGET..." if many else name.upper()

    def decorate(command: _Command) -> _Command:
        @wraps(command)
        def run(*args: Any, endpoints: Sequence[str], **options: Any) -> Any:
            named = list(options[name])
            if endpoints:
                named.append(",".join(endpoints))
            if not named and from_environment:
                named += filter(None, [os.environ.get("ETCDCTL_ENDPOINTS")])
            if not named:
                raise click.UsageError(f"Missing argument '{metavar}'.")
            if len(named) > 1 and not many:
                raise click.UsageError(
                    f"Expected one {metavar} argument, but got {len(named)}."
                )
            named = [drop_userinfo(n) if isinstance(n, str) else n for n in named]
            return command(
                *args, **options | {name: tuple(named) if many else named[0]}
            )

        option = click.option(
            "--endpoints",
            multiple=True,
            metavar="URLS",
            help="Comma-separated endpoints, as for etcdctl.",
        )
        return click.argument(name, nargs=-1, metavar=metavar)(option(run))

    return decorate


def drop_userinfo(target: str) -> str:
    """Remove credentials from endpoint URLs, so they are never printed, and warn."""
    bare = target if is_path(target) else without_userinfo(target)
    if bare != target:
        click.echo(
            "miniet: warning: ignoring the credentials in the endpoint URL; "
            "pass --user or set ETCDCTL_USER instead",
            err=True,
        )
    return bare


def choose_endpoint(target: str, credentials: Credentials) -> str:
    """Return the first endpoint that responds, if `target` is a list of endpoints.

    A path or a single endpoint is returned unchanged.

    Raises:
        ClientError: no endpoint of the list responds.
    """
    endpoints = [target] if is_path(target) else split_endpoints(target)
    if len(endpoints) == 1:
        return endpoints[0]
    errors = []
    for endpoint in endpoints:
        try:
            with EtcdClient(
                endpoint, credentials=credentials, timeout_s=_PROBE_TIMEOUT_S
            ) as client:
                client.status()
        except ClientError as error:
            errors.append(str(error))
        else:
            print_notes([f"Using {endpoint}, the first endpoint that responded."])
            return endpoint
    raise ClientError("; ".join(errors), "UNAVAILABLE")


def read_files(
    path: str,
    *,
    tally: PrefixTally | None = None,
    wal_dir: str | None = None,
) -> Capture:
    """Read a file or folder of any supported kind, and show the progress.

    Raises:
        EvidenceError, DataError: as `collect`; or there are no keys for `tally`.
    """
    with exit_on_signals(), progress("Reading") as advance:
        evidence = collect(
            path if path == "-" else Path(path),
            keys=False,
            tally=tally,
            wal_dir=wal_dir,
            on_progress=advance,
        )
    has_keys = any(origin.kind is Kind.DATA for origin in evidence.origins)
    if tally is not None and (not has_keys or evidence.keys):
        raise EvidenceError(
            f"{path}: contains no keys; pass an endpoint, data directory or snapshot"
        )
    print_notes(evidence.notes)
    return evidence.capture


def print_notes(notes: Sequence[str]) -> None:
    """Print to stderr what was skipped or assumed."""
    for note in notes:
        click.echo(escape(note), err=True)


@contextmanager
def progress(what: str) -> Iterator[Callable[[int, int], None]]:
    """Show a progress bar for long work, if stderr is a terminal."""
    console = Console(stderr=True)
    with Progress(
        console=console, transient=True, disable=not sys.stderr.isatty()
    ) as bar:
        task = bar.add_task(what, total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total or None)
