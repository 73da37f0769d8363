"""`miniet cluster`: runs a local cluster and reports its events."""

import queue
import sys
import threading
import time
from collections.abc import Iterable, Sequence

import click

from miniet.cli.signals import exit_on_signals
from miniet.cli.types import hide_bounds
from miniet.common.commands import join
from miniet.common.terminal import escape_lines
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.events import Events, look
from miniet.embedded.cluster.layout import Address
from miniet.embedded.cluster.member import MINIET, Member
from miniet.errors import MinietError

_LOOK_PERIOD_S = 0.25
_MEMBERS_MAX = 6  # a seventh member's ports would exceed 65535; see `_address`
_ACTIONS = {
    "stop": Member.stop,
    "start": Member.start,
    "kill": Member.kill,
    "pause": Member.pause,
    "resume": Member.resume,
}


@click.command(
    context_settings={"ignore_unknown_options": True},
    options_metavar="[OPTIONS] [ETCD FLAGS]",
)
@click.option(
    "--members",
    type=hide_bounds(click.IntRange(1, _MEMBERS_MAX)),
    default=3,
    show_default=True,
    help="Number of cluster members.",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False),
    help="Directory for the members' data and logs. [default: temporary]",
)
@click.option(
    "--program",
    type=click.Path(exists=True, dir_okay=False),
    help="Path of an etcd binary to run instead of miniet.",
)
@click.argument("flags", nargs=-1, type=click.UNPROCESSED, metavar="")
def command(
    members: int, data_dir: str | None, program: str | None, flags: Sequence[str]
) -> None:
    """Run a local cluster, and report elections, crashes and replication lag.

    Other flags, such as `--snapshot-count=100` or `--convert-etcd-data`, are passed to
    every member. Client ports follow etcd's Procfile: infra1 on 2379, infra2 on 22379,
    infra3 on 32379.

    While it runs, type `stop infra1`, `start infra1`, `kill infra1`, `pause infra1` or
    `resume infra1`. Ctrl-C stops all members.
    """
    try:
        cluster = Cluster(
            members,
            data_dir,
            flags=flags,
            command=(program,) if program else MINIET,
            addresses=[_address(number) for number in range(members)],
            has_gates=False,
        )
        with exit_on_signals(), cluster:
            _tell(_table(cluster))
            # No timestamp, so that the whole line can be pasted.
            endpoints = ",".join(cluster.endpoints)
            click.echo(join(["export", f"ETCDCTL_ENDPOINTS={endpoints}"]))
            _follow(cluster)
    except KeyboardInterrupt:
        _tell(["all members stopped"])
    except (MinietError, OSError) as error:
        click.echo(escape_lines(f"miniet: {error}"), err=True)
        raise SystemExit(1) from None


def _address(number: int) -> Address:
    """Return a member's name and ports, as in etcd's Procfile; `number` is from 0."""
    client = 12379 + 10_000 * number if number else 2379
    return Address(f"infra{number + 1}", client, 12380 + 10_000 * number)


def _table(cluster: Cluster) -> Iterable[str]:
    for member in cluster.members:
        yield f"{member.name} serves http://{member.endpoint} (process {member.pid})"


def _follow(cluster: Cluster) -> None:
    """Print cluster events and run commands from stdin, until an exception occurs."""
    lines: queue.SimpleQueue[str] = queue.SimpleQueue()
    threading.Thread(target=_read_lines, args=(lines,), daemon=True).start()
    events = Events()
    while True:
        _tell(events.since_last(look(cluster.members)))
        try:
            line = lines.get(timeout=_LOOK_PERIOD_S)
        except queue.Empty:
            continue
        try:
            _act(cluster, line)
        except MinietError as error:
            _tell([str(error)])


def _read_lines(lines: queue.SimpleQueue[str]) -> None:
    for line in sys.stdin:
        lines.put(line)


def _act(cluster: Cluster, line: str) -> None:
    """Run a typed command such as `stop infra1`; print the usage if it is invalid."""
    words = line.split()
    members = {member.name: member for member in cluster.members}
    match words:
        case [action, name] if action in _ACTIONS and name in members:
            _ACTIONS[action](members[name])
        case [_, *_]:
            actions, names = ", ".join(_ACTIONS), ", ".join(members)
            _tell(
                [f"unknown command; type an action ({actions}) and a member ({names})"]
            )


def _tell(lines: Iterable[str]) -> None:
    for line in lines:
        click.echo(f"{time.strftime('%H:%M:%S')} {escape_lines(line)}")
