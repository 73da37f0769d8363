"""`miniet doctor`: explain a member's memory, find problems and print their fixes."""

import json
from functools import partial
from pathlib import Path

import click

from miniet.cli.html_report import html_option, save_report
from miniet.cli.prometheus import prometheus_options
from miniet.cli.reading import read_members
from miniet.cli.target import (
    credentials_options,
    memory_limit_option,
    pid_option,
    sources_argument,
    wal_dir_option,
)
from miniet.cli.types import Count, hide_bounds
from miniet.client import Credentials
from miniet.diagnosis.doctor.api import diagnose
from miniet.diagnosis.evidence import Evidence
from miniet.diagnosis.evidence.node.collector import collector_script
from miniet.diagnosis.evidence.sources import SKIPPED_ENDPOINT
from miniet.diagnosis.pages.cluster_page import MemberReport, cluster_page
from miniet.diagnosis.pages.doctor_page import doctor_page
from miniet.diagnosis.pages.html_page import diagnosis_page
from miniet.report import text
from miniet.report.document import Document


def _print_collector(context: click.Context, _: click.Parameter, is_set: bool) -> None:
    if is_set and not context.resilient_parsing:
        # Bytes, so that line endings are not translated.
        click.echo(collector_script().encode(), nl=False)
        context.exit()


@click.command("doctor")
@prometheus_options
@sources_argument
@memory_limit_option
@click.option(
    "--cluster",
    is_flag=True,
    help="Also read the other members, and compare them side by side.",
)
@pid_option
@wal_dir_option
@credentials_options
@click.option(
    "--listing-clients",
    type=hide_bounds(Count(min=0)),
    default=1,
    metavar="N",
    help="Size the advised memory limit for N clients that list all keys "
    "concurrently. [default: 1]",
)
@click.option(
    "--collector-script",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_collector,
    help="Print a shell script that collects evidence on a node without Python.",
)
@click.option(
    "--verbose",
    is_flag=True,
    help="Also print the container's usage, all memory limits with their terms, and "
    "the basis of each estimate.",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@html_option
def command(
    sources: tuple[str, ...],
    *,
    memory_limit_bytes: int | None,
    cluster: bool,
    pid: int | None,
    wal_dir: str | None,
    credentials: Credentials,
    listing_clients: int,
    verbose: bool,
    as_json: bool,
    html_path: Path | None,
) -> None:
    """Explain an etcd member's memory usage, find problems and print their fixes.

    \b
    miniet doctor localhost:2379      a running etcd or miniet
    miniet doctor /var/lib/etcd       a data directory, in use or not
    miniet doctor backup.db           a file from etcdctl snapshot save
    miniet doctor metrics.txt heap.pb.gz etcd.log etcd.yaml
                                      any of these, a folder, or - for stdin
    miniet doctor bundle.tar.gz       a support bundle, or the collector's archive
    miniet doctor etcd.rec            a file from miniet record
    miniet doctor --prometheus http://prometheus:9090 --since 24h

    Sources of the same member are combined; different members are compared side by
    side. The command only reads.

    \b
    Exit status: 0  no findings
                 1  findings
                 2  a source, or with --cluster a voter, could not be read
    """
    members = read_members(
        sources,
        cluster=cluster,
        credentials=credentials,
        pid=pid,
        wal_dir=wal_dir,
        memory_limit_bytes=memory_limit_bytes,
    )
    judge = partial(diagnose, credentials=credentials, listing_clients=listing_clients)
    reports = [MemberReport(member, judge(member)) for member in members]
    if as_json:
        documents = [_document(report) for report in reports]
        several = {"members": documents} if cluster or len(reports) > 1 else {}
        click.echo(json.dumps(documents[0] | several, indent=1))
    else:
        click.echo(text.write(_page(reports, is_brief=not verbose)), nl=False)
    if html_path:
        save_report(diagnosis_page(reports), html_path)
    if any(report.diagnosis.findings for report in reports):
        raise SystemExit(1)
    notes = (note for member in members for note in member.notes)
    is_skipped = any(note.startswith(SKIPPED_ENDPOINT) for note in notes)
    raise SystemExit(2 if is_skipped or (cluster and _lacks_voters(members)) else 0)


def _lacks_voters(members: list[Evidence]) -> bool:
    healths = (member.capture.health for member in members if member.endpoint)
    voters = {each.member_id for health in healths if health for each in health.voters}
    return not voters <= {member.identity.member_id for member in members}


def _document(report: MemberReport) -> dict[str, object]:
    about = {
        "member": report.where,
        "name": report.name,
        "role": report.role,
    }
    return {**about, **report.diagnosis.to_json()}


def _page(reports: list[MemberReport], *, is_brief: bool) -> Document:
    if len(reports) > 1:
        return cluster_page(reports, is_brief=is_brief)
    [report] = reports
    return doctor_page(
        report.evidence.capture, report.diagnosis, where=report.where, is_brief=is_brief
    )
