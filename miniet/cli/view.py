"""`miniet view`: serve the doctor's report live, with what-if predictions."""

import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import click

from miniet.cli.browser import announce, cannot_listen, open_option, port_option
from miniet.cli.prometheus import prometheus_options
from miniet.cli.reading import read_members
from miniet.cli.target import (
    credentials_options,
    memory_limit_option,
    pid_option,
    sources_argument,
    wal_dir_option,
)
from miniet.cli.types import Duration
from miniet.client import ClientError, Credentials
from miniet.client.endpoint import is_path, split_endpoints
from miniet.diagnosis.doctor.api import diagnose
from miniet.diagnosis.evidence import Evidence, collect_members
from miniet.diagnosis.pages.cluster_page import MemberReport
from miniet.diagnosis.pages.html_page import diagnosis_page
from miniet.diagnosis.view.monitor import Monitor, Reading
from miniet.diagnosis.view.roster import Target
from miniet.diagnosis.view.server import ViewServer
from miniet.report.html.writer import chart_warning

_POLL_S = 5


@click.command("view")
@prometheus_options
@sources_argument
@click.option("--cluster", is_flag=True, help="Also read the other members.")
@memory_limit_option
@port_option
@click.option(
    "--interval",
    "interval_s",
    type=Duration(),
    default=10,
    metavar="DURATION",
    help="Pause between readings of an endpoint, from 1s to 1h. [default: 10s]",
)
@open_option
@pid_option
@wal_dir_option
@credentials_options
def command(
    sources: tuple[str, ...],
    *,
    cluster: bool,
    port: int,
    interval_s: float,
    opens: bool,
    **options: Any,
) -> None:
    """Serve the doctor's report on 127.0.0.1, with a what-if form, until Ctrl-C.

    \b
    miniet view localhost:2379 --open   follow a running etcd or miniet
    miniet view metrics.txt etcd.log    any sources of miniet doctor

    The page updates itself if all sources are endpoints. The command only reads, and
    prints the page's URL on stdout.
    """
    if not 1 <= interval_s <= 3600:
        raise click.BadParameter(
            "the interval is out of range; use 1s to 1h.", param_hint="--interval"
        )
    is_live = all(isinstance(each, str) and not is_path(each) for each in sources)
    members = read_members(
        sources, cluster=cluster, interval_s=0 if is_live else 1, **options
    )
    credentials = options["credentials"]
    judge = partial(diagnose, credentials=credentials)
    if is_live:
        monitor = Monitor(
            members,
            partial(_read_again, **options),
            judge,
            named=_urls(sources, credentials),
            follows_cluster=cluster,
            interval_s=interval_s,
        )
    else:
        reading = Reading([MemberReport(each, judge(each)) for each in members])
    try:
        server = ViewServer(
            lambda: monitor.latest if is_live else reading,
            port=port,
            refresh_s=min(interval_s, _POLL_S) if is_live else 0,
        )
    except OSError as error:
        cannot_listen(port, error)
    page = diagnosis_page(server.latest().members)
    if warning := chart_warning(page, is_live=is_live):
        click.echo(warning, err=True)
    with suppress(KeyboardInterrupt), server:
        announce(server.url, opens=opens)
        if is_live:
            monitor.follow()
        while True:
            time.sleep(interval_s)


def _urls(sources: Sequence[str], credentials: Credentials) -> list[str]:
    """Return the distinct valid endpoints, spelled as URLs as in `Evidence`."""
    urls = []
    for text in (each for source in sources for each in split_endpoints(source)):
        with suppress(ClientError):
            bare = text.rstrip("/").removesuffix("/metrics")
            urls.append(credentials.endpoint(bare).url)
    return list(dict.fromkeys(urls))


def _read_again(
    target: Target,
    keys: bool,
    *,
    credentials: Credentials,
    pid: int | None,
    **options: Any,
) -> Evidence:
    if target.advertised_by:
        given = credentials.endpoint(target.advertised_by)
        credentials, pid = credentials.for_advertised(target.urls[0], given), None
    options |= {"credentials": credentials, "keys": keys, "interval_s": 0}
    endpoints = ",".join(target.urls)
    if pid:
        # After the member restarts, the PID is stale; retry without it.
        with suppress(ClientError):
            return collect_members(endpoints, pid=pid, **options)[0]
    return collect_members(endpoints, **options)[0]
