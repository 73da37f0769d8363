"""`miniet doctor`: find what stops a member or uses its memory, and what to do."""

import json

import click

from miniet.cli.reading import (
    Reader,
    credentials_options,
    pid_option,
    target_argument,
)
from miniet.client import Credentials
from miniet.doctor.diagnosis import diagnose
from miniet.memory.capture import Capture, Source
from miniet.memory.records import to_json
from miniet.predict import MemoryLimit, limit_of, under_release
from miniet.releases import CURRENT, release_of
from miniet.report import text
from miniet.report.doctor_page import doctor_page
from miniet.report.document import Block, Paragraph
from miniet.report.limit import limit_verdict, releases_sheet


@click.command("doctor", short_help="Say what holds a member's memory.")
@target_argument
@pid_option
@credentials_options
@click.option(
    "--listing-clients",
    type=click.IntRange(min=0),
    default=1,
    metavar="N",
    help="For the memory limit: clients that list all keys and values at once [1].",
)
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
def command(
    target: str,
    pid: int | None,
    credentials: Credentials,
    listing_clients: int,
    as_json: bool,
) -> None:
    """Say what holds an etcd's memory, or stops it, and what to do.

    \b
    miniet doctor localhost:2379   a running server, miniet or etcd
    miniet doctor /var/lib/etcd    a data directory, whether a server runs or not
    miniet doctor backup.db        a file of etcdctl snapshot save

    What stops the server comes first, then what holds most. What could not be judged
    for want of figures is named.

    \b
    Exit status: 0  nothing to change was found
                 1  there are findings
                 2  there was nothing to read
    """
    reader = Reader(target, pid, credentials)
    capture, prediction = reader.read()
    diagnosis = diagnose(
        capture, prediction, endpoint=reader.address, access=reader.access
    )
    if as_json:
        document = {
            "product": capture.product,
            "source": capture.source,
            "time_s": capture.time_s,
            "findings": to_json(diagnosis.findings),
            "not_judged": dict(diagnosis.not_judged),
            "memory_limits": to_json(_limits(capture, listing_clients)),
        }
        click.echo(json.dumps(document, indent=1))
    else:
        page = doctor_page(
            capture,
            diagnosis,
            prediction,
            where=reader.address or target,
            needs=_needs(capture, listing_clients),
        )
        click.echo(text.write(page), nl=False)
    raise SystemExit(1 if diagnosis.findings else 0)


def _limits(capture: Capture, listing_clients: int) -> list[MemoryLimit]:
    """Return the memory limit that a server needs.

    For files, return one limit for each release that can read them.
    """
    if capture.source is Source.SERVER:
        return [limit_of(capture, listing_clients=listing_clients)]
    written_by = release_of(capture.profile)
    return [
        limit_of(under_release(capture, release.line), listing_clients=listing_clients)
        for release in map(release_of, CURRENT)
        if release.minor >= written_by.minor
    ]


def _needs(capture: Capture, listing_clients: int) -> list[Block]:
    limits = _limits(capture, listing_clients)
    if capture.source is Source.SERVER:
        return [Paragraph(limit_verdict(limits[0], listing_clients=listing_clients))]
    return [releases_sheet(limits)]
