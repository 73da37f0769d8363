"""The targets of a command, endpoints or files, and the options to reach them."""

import os
from collections.abc import Callable, Sequence
from functools import wraps
from typing import Any

import click

from miniet.cli.types import Size, hide_bounds
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.client.endpoint import is_path, split_endpoints, without_userinfo
from miniet.common.terminal import escape
from miniet.common.units import MIB

_Command = Callable[..., Any]
_PROBE_TIMEOUT_S = 5.0
pid_option = click.option(
    "--pid",
    type=hide_bounds(click.IntRange(min=1)),
    metavar="N",
    help="Process ID of a local etcd, if it is not found automatically.",
)
memory_limit_option = click.option(
    "--memory-limit",
    "memory_limit_bytes",
    type=Size(MIB),
    help="The members' memory limit, if the sources do not show it.",
)
wal_dir_option = click.option(
    "--wal-dir",
    metavar="DIR",
    help="The member's --wal-dir, when reading a data directory.",
)
_CREDENTIALS: dict[str, dict[str, Any]] = {
    "cacert": {"metavar": "FILE", "help": "CA certificate to verify the server."},
    "cert": {"metavar": "FILE", "help": "Client certificate for mutual TLS."},
    "key": {"metavar": "FILE", "help": "Private key of the client certificate."},
    "insecure-skip-tls-verify": {
        "is_flag": True,
        "help": "Do not verify the server's certificate.",
    },
    "user": {"metavar": "NAME[:PASSWORD]", "help": "User for authentication."},
    "password": {"metavar": "TEXT", "help": "Password; prompted for if missing."},
}
"""etcdctl's flags; each also has etcdctl's variable, such as `ETCDCTL_CACERT`."""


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


target_argument = targets("target")
sources_argument = targets("sources", many=True)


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


def print_notes(notes: Sequence[str]) -> None:
    """Print to stderr what was skipped or assumed."""
    for note in notes:
        click.echo(escape(note), err=True)


def credentials_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the TLS and login flags, which the command receives as `credentials`."""

    @wraps(command)
    def run(
        *args: Any,
        user: str | None,
        password: str | None,
        insecure_skip_tls_verify: bool,
        cacert: str | None,
        cert: str | None,
        key: str | None,
        **options: Any,
    ) -> Any:
        name, colon, rest = (user or "").partition(":")
        if name and not colon:
            rest = password or click.prompt("Password", hide_input=True, err=True)
        credentials = Credentials(
            cacert=cacert or "",
            cert=cert or "",
            key=key or "",
            insecure_skip_tls_verify=insecure_skip_tls_verify,
            user=name,
            password=rest,
        )
        return command(*args, credentials=credentials, **options)

    for name, settings in reversed(_CREDENTIALS.items()):
        variable = f"ETCDCTL_{name.upper().replace('-', '_')}"
        run = click.option(f"--{name}", envvar=variable, **settings)(run)
    return run
