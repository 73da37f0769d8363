"""`miniet observe`: join a cluster as a learner, and show what its traffic costs."""

import json
import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import click

from miniet.cli.reading import Forecast, credentials_options, give_up
from miniet.cli.signals import exit_on_signals, without_ctrl_c
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.datadir import read
from miniet.errors import MinietError
from miniet.memory.capture import Capture
from miniet.memory.prefix_table import PrefixTable, table_of
from miniet.memory.prefixes import PrefixTally
from miniet.memory.records import to_json
from miniet.observer import Observer, Plan, plan_of
from miniet.predict.prediction import Prediction
from miniet.report import text
from miniet.report.live import view
from miniet.report.observed import observed_page
from miniet.units import counted, size

_PERIOD_S = 2.0
_KEYS_SHARE = 0.05
"""Share of the time in which the files are read to count keys by prefix."""

_PEER_FILES = {
    "peer-cert-file": "Certificate for the other members, if they use TLS.",
    "peer-key-file": "Key of that certificate.",
    "peer-trusted-ca-file": "Authority of the members' certificates.",
}
"""Flags of `miniet serve`, with the same meaning."""


def _peer_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for name, text_ in reversed(_PEER_FILES.items()):
        command = click.option(f"--{name}", metavar="FILE", default="", help=text_)(
            command
        )
    return command


@click.command("observe", short_help="Join a cluster as a learner, and look.")
@click.argument("endpoint", metavar="ENDPOINT", envvar="ETCDCTL_ENDPOINTS")
@click.option("--yes", is_flag=True, help="Join without asking.")
@click.option(
    "--for",
    "for_s",
    type=click.FloatRange(min=0),
    metavar="SECONDS",
    help="Leave after so long; 0: after one reading. Without it, Ctrl-C ends it.",
)
@click.option(
    "--peer-url",
    default="",
    metavar="URL",
    help="Where the other members reach this machine, if not at the address that it "
    "has on the way to them: http://10.0.0.7:2380.",
)
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON, a line each.")
@credentials_options
@_peer_options
def command(
    endpoint: str,
    yes: bool,
    for_s: float | None,
    peer_url: str,
    as_json: bool,
    credentials: Credentials,
    **peer_files: str,
) -> None:
    """Show what a cluster's traffic makes a member hold, from inside.

    miniet joins the cluster of ENDPOINT as a learner: it gets every write, and has no
    vote. It says what it will do, and asks. At the end, also by SIGTERM, it removes
    itself from the cluster. If it was killed, the next `miniet observe` on this machine
    does that.

    Exit status: 0, or 2 with a line that says why not.
    """
    # On a terminal, the log would run into the page.
    log = logging.getLogger("miniet")
    click.get_current_context().call_on_close(partial(log.setLevel, log.level))
    log.setLevel(logging.ERROR)
    observer = Observer(endpoint, credentials, peer_files)
    try:
        with EtcdClient(endpoint, credentials=credentials) as client:
            plan = plan_of(client, peer_url)
        click.echo(_announcement(endpoint, plan), err=True)
        if not yes:
            click.confirm("Join?", abort=True, err=True)
        with exit_on_signals(), _joined(observer, plan):
            _show(_Readings(observer, plan, endpoint), for_s, as_json)
    except KeyboardInterrupt:
        pass  # the normal end
    except (MinietError, OSError) as error:
        give_up(error)


def _announcement(endpoint: str, plan: Plan) -> str:
    lines = [
        f"miniet joins the cluster of {endpoint} ("
        f"{counted(len(plan.members), 'member')}, etcd {plan.version}) as a learner, "
        "without a vote.",
        f"The leader sends it the database, {size(plan.database_bytes)}, and then "
        "every write.",
        f"The members must reach it at {plan.peer_url} (--peer-url).",
        "Until it leaves, the cluster may refuse other learners. Ctrl-C ends it.",
    ]
    if plan.left:
        urls = ", ".join(entry.peer_url for entry in plan.left)
        lines.append(f"First it removes what a killed observer left: {urls}.")
    return "\n".join(lines)


@contextmanager
def _joined(observer: Observer, plan: Plan) -> Iterator[None]:
    try:
        observer.join(plan)
        yield
    finally:
        with without_ctrl_c():
            try:
                if observer.leave():
                    click.echo("The learner has left the cluster.", err=True)
            except ClientError:
                click.echo(
                    "The learner is still listed as a member. The next miniet observe "
                    "here removes it.",
                    err=True,
                )
                raise


class _Readings:
    """Reads the learner again and again, and makes pages or lines of JSON."""

    def __init__(self, observer: Observer, plan: Plan, endpoint: str) -> None:
        self._observer = observer
        self._endpoint = endpoint
        self._forecast = Forecast(peer_count=len(plan.members))
        self._first: Capture | None = None
        self._keys: PrefixTable | None = None
        self._keys_due_s = 0.0

    def text(self) -> str:
        """Return the next page."""
        capture, prediction = self._read()
        first = self._first = self._first or capture
        page = observed_page(
            first, capture, prediction, self._keys, where=self._endpoint
        )
        return text.write(page)

    def json(self) -> str:
        """Return the next line."""
        capture, prediction = self._read()
        document = {**capture.to_json(), "prediction": to_json(prediction)}
        return json.dumps(document | {"keys": to_json(self._keys)}) + "\n"

    def _read(self) -> tuple[Capture, Prediction]:
        capture = self._observer.capture()
        begun_s = time.monotonic()
        if begun_s >= self._keys_due_s:
            tally = PrefixTally()
            read(self._observer.data_dir, tally=tally)
            self._keys = table_of(tally)
            ended_s = time.monotonic()
            self._keys_due_s = ended_s + (ended_s - begun_s) / _KEYS_SHARE
        return capture, self._forecast.step(capture)


def _show(readings: _Readings, for_s: float | None, as_json: bool) -> None:
    ends_s = float("inf") if for_s is None else time.monotonic() + for_s

    def pause() -> bool:
        """Wait for the next reading; return whether there is one."""
        left_s = ends_s - time.monotonic()
        time.sleep(max(0.0, min(_PERIOD_S, left_s)))
        return left_s > 0

    if as_json:
        click.echo(readings.json(), nl=False)
        while pause():
            click.echo(readings.json(), nl=False)
        return
    with view() as show:
        show(readings.text())
        while pause():
            show(readings.text())
