"""`miniet doctor`: explain a member's memory, find problems and print their fixes."""

import json

import click

from miniet.cli.reading import (
    credentials_options,
    pid_option,
    read_members,
    sources_argument,
    wal_dir_option,
)
from miniet.cli.types import Count
from miniet.client import Credentials
from miniet.doctor.api import diagnose
from miniet.evidence import Evidence
from miniet.report import text
from miniet.report.doctor_page import doctor_page


@click.command("doctor", short_help="Explain an etcd's memory usage, and what to fix.")
@sources_argument
@pid_option
@wal_dir_option
@credentials_options
@click.option(
    "--listing-clients",
    type=Count(min=0),
    default=1,
    metavar="N",
    help="Concurrent listings of all keys that the memory limit must cover [1].",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def command(
    sources: tuple[str, ...],
    *,
    pid: int | None,
    wal_dir: str | None,
    credentials: Credentials,
    listing_clients: int,
    as_json: bool,
) -> None:
    """Explain an etcd member's memory usage, find problems and print their fixes.

    \b
    miniet doctor localhost:2379      a running etcd or miniet
    miniet doctor /var/lib/etcd       a data directory, in use or not
    miniet doctor backup.db           a file from etcdctl snapshot save
    miniet doctor metrics.txt heap.pb.gz etcd.log etcd.yaml
                                      any of these, a folder, or - for stdin

    Sources of the same member are combined. The command only reads.

    \b
    Exit status: 0  no findings
                 1  findings
                 2  a source could not be read
    """
    members = read_members(sources, credentials=credentials, pid=pid, wal_dir=wal_dir)
    diagnoses = [
        diagnose(member, credentials=credentials, listing_clients=listing_clients)
        for member in members
    ]
    results = list(zip(members, diagnoses, strict=True))
    if as_json:
        documents = [{"member": _where(m), **found.to_json()} for m, found in results]
        several = {"members": documents} if len(documents) > 1 else {}
        click.echo(json.dumps(documents[0] | several, indent=1))
    else:
        pages = (doctor_page(m.capture, found, where=_where(m)) for m, found in results)
        click.echo("\n".join(map(text.write, pages)), nl=False)
    raise SystemExit(1 if any(found.findings for found in diagnoses) else 0)


def _where(member: Evidence) -> str:
    """Name a member by its endpoint, or by the sources that describe it."""
    if member.endpoint:
        return member.endpoint.removeprefix("http://")
    names = [member.status.endpoint] if member.status else []
    names += [origin.name for origin in member.origins]
    return ", ".join(dict.fromkeys(filter(None, names)))
