"""`miniet view`: serve the doctor's report live, with what-if predictions."""

import time
from contextlib import suppress
from functools import partial
from typing import Any

import click

from miniet.cli.browser import announce, cannot_listen, open_option, port_option
from miniet.cli.prometheus import prometheus_options
from miniet.cli.reading import (
    credentials_options,
    pid_option,
    read_members,
    sources_argument,
    wal_dir_option,
)
from miniet.cli.types import Duration, Size
from miniet.doctor.api import diagnose
from miniet.evidence import collect_members
from miniet.evidence.sources import is_path
from miniet.report.html.diagnosis import diagnosis_page
from miniet.report.html.writer import chart_warning
from miniet.units import MIB
from miniet.view.monitor import Monitor
from miniet.view.server import ViewServer

_POLL_S = 5


@click.command("view")
@prometheus_options
@sources_argument
@click.option("--cluster", is_flag=True, help="Also read the other members.")
@click.option(
    "--memory-limit",
    "memory_limit_bytes",
    type=Size(MIB),
    help="The members' memory limit, if the sources do not show it.",
)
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
    monitor = Monitor(
        read_members(sources, interval_s=0 if is_live else 1, **options),
        lambda keys: collect_members(*sources, keys=keys, interval_s=0, **options),
        partial(diagnose, credentials=options["credentials"]),
    )
    refresh_s = min(interval_s, _POLL_S) if is_live else 0
    try:
        server = ViewServer(lambda: monitor.latest, port=port, refresh_s=refresh_s)
    except OSError as error:
        cannot_listen(port, error)
    if warning := chart_warning(
        diagnosis_page(monitor.latest.members), is_live=is_live
    ):
        click.echo(warning, err=True)
    with suppress(KeyboardInterrupt), server:
        announce(server.url, opens=opens)
        while True:
            time.sleep(interval_s)
            if is_live:
                monitor.refresh()
