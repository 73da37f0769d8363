"""`miniet observe`: join a cluster as a learner, and show a member's memory."""

import json
import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import click

from miniet.cli.errors import give_up
from miniet.cli.reading import Forecast, credentials_options
from miniet.cli.signals import exit_on_signals, recording_signals
from miniet.cli.target import choose_endpoint, is_path, targets
from miniet.cli.types import Duration
from miniet.client import ClientError, Credentials, EtcdClient
from miniet.common import commands
from miniet.common.commands import Etcdctl, Placeholder, ShellCommand
from miniet.common.system import unsupported
from miniet.common.units import counted, size
from miniet.diagnosis.doctor.ledger import Ledger, ledger_of
from miniet.diagnosis.evidence import collect
from miniet.diagnosis.report import text
from miniet.diagnosis.report.document import Block, Command, Document, Facts, Paragraph
from miniet.diagnosis.report.live import view
from miniet.diagnosis.report.observed import observed_page
from miniet.errors import MinietError
from miniet.memory.capture import Capture
from miniet.memory.datadir import read
from miniet.memory.predict.prediction import Prediction
from miniet.memory.prefix_table import PrefixTable, table_of
from miniet.memory.prefixes import PrefixTally
from miniet.memory.records import to_json
from miniet.tools.observer import Observer, Plan, plan_of
from miniet.tools.observer.counts import with_learner_counts
from miniet.tools.observer.entry import parent_directory
from miniet.tools.observer.observer import NAME

_PERIOD_S = 2.0
_LEDGER_PERIOD_S = 15.0
"""Seconds between updates of the member's RSS breakdown. Longer than `_PERIOD_S`,
because each update scrapes the member's metrics."""
_KEYS_SHARE = 0.05
"""Spend at most this fraction of the time rereading the learner's files to count keys
by prefix."""

_PEER_FILES = {
    "peer-cert-file": "Peer certificate, required if the members use TLS.",
    "peer-key-file": "Private key of the peer certificate.",
    "peer-trusted-ca-file": "CA certificate that signed the peer certificates.",
}
"""Help text by flag. The flags mean the same as in `miniet serve`."""


def _peer_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for name, text_ in reversed(_PEER_FILES.items()):
        command = click.option(f"--{name}", metavar="FILE", default="", help=text_)(
            command
        )
    return command


@click.command("observe")
@targets("endpoint")
@click.option("--yes", is_flag=True, help="Join without asking for confirmation.")
@click.option(
    "--force",
    is_flag=True,
    help="Join even if the cluster promotes learners automatically (k3s, RKE2).",
)
@click.option(
    "--for",
    "for_s",
    type=Duration(),
    metavar="DURATION",
    help="Leave the cluster after this time; 0 prints one report. "
    "[default: until Ctrl-C]",
)
@click.option(
    "--peer-url",
    default="",
    metavar="URL",
    help="URL at which the members can reach this machine, such as "
    "https://10.0.0.7:2380. [default: a free port on the interface facing the members]",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON line per report.")
@credentials_options
@_peer_options
@click.option(
    "--peer-skip-client-san-verification",
    is_flag=True,
    help="Accept peer certificates that do not list the member's source address.",
)
def command(
    endpoint: str,
    yes: bool,
    force: bool,
    for_s: float | None,
    peer_url: str,
    as_json: bool,
    credentials: Credentials,
    **peer_tls: str | bool,
) -> None:
    """Show a member's memory usage, with exact counts of its keys and revisions.

    miniet joins the cluster at ENDPOINT as a non-voting learner and receives a copy of
    all data. It changes only its own membership. It prints what it needs and asks for
    confirmation first. On exit, including Ctrl-C and SIGTERM, it removes itself and
    deletes the copy. After a SIGKILL, run the printed etcdctl command or run `miniet
    observe` again on the same machine.

    Exit status: 0 on success, 2 on error.
    """
    if reason := unsupported("miniet observe"):
        raise click.UsageError(reason)
    if is_path(endpoint):
        raise click.UsageError(
            f"{endpoint!r} is a path. Pass HOST:PORT, or read it with `miniet doctor`."
        )
    # On a terminal, log lines would get mixed into the report.
    log = logging.getLogger("miniet")
    click.get_current_context().call_on_close(partial(log.setLevel, log.level))
    log.setLevel(logging.ERROR)
    try:
        endpoint = choose_endpoint(endpoint, credentials)
    except MinietError as error:
        give_up(error)
    observer = Observer(endpoint, credentials, peer_tls)
    try:
        with EtcdClient(endpoint, credentials=credentials) as client:
            plan = plan_of(client, peer_url)
        observer.check(plan, force=force)
        etcdctl = Etcdctl.parse(credentials.login_flags(client.endpoint))
        click.echo(_announcement(plan, etcdctl, credentials), err=True)
        if not yes:
            click.confirm("Join?", abort=True, err=True)
        with exit_on_signals(), _joined(observer, plan, etcdctl, force):
            _show(_Readings(observer, plan, endpoint, credentials), for_s, as_json)
    except KeyboardInterrupt:
        pass  # Ctrl-C is the normal way to exit
    except (MinietError, OSError) as error:
        give_up(error)


def _announcement(plan: Plan, etcdctl: Etcdctl, credentials: Credentials) -> str:
    members = counted(len(plan.members), "member")
    blocks: list[Block] = [
        Facts(
            [
                ("Cluster", f"{etcdctl.endpoint} ({members}, etcd {plan.version})"),
                (
                    "Copies",
                    f"all data, including secrets ({size(plan.database_bytes)}), to "
                    f"{parent_directory()} (TMPDIR); deleted on exit",
                ),
                ("Disk", f"up to {size(plan.disk_bytes)}, plus the WAL"),
                ("Memory", f"about {size(plan.memory_bytes)}, plus the raft log"),
                (
                    "Peer URL",
                    f"{plan.peer_url}; all members must be able to connect to this URL",
                ),
            ]
        ),
        Paragraph(
            "The WAL and the raft log grow with the cluster's writes. miniet leaves on "
            "Ctrl-C, or if disk space or memory runs low. While miniet is a member, "
            "the cluster may reject other learners. If miniet is killed, remove its "
            "learner:"
        ),
        *_removal_by_url(plan.peer_url, etcdctl, credentials),
        Paragraph(
            "A killed observer also leaves its copy of the data. Delete its "
            f"miniet-observe-* directory in {parent_directory()}."
        ),
    ]
    left = [entry.peer_url for entry in plan.left]
    if left:
        blocks.append(
            Paragraph(
                f"miniet will also remove an abandoned observer: {', '.join(left)}."
            )
        )
    for member in plan.members:
        if member.name == NAME and member.peerURLs[0] not in left:
            blocks += [
                Paragraph(
                    f"Another observer is registered at {member.peerURLs[0]}. If it is "
                    "no longer running, remove it first:"
                ),
                Command(str(_removal(member.ID, etcdctl))),
            ]
    return text.write(Document("miniet will join as a non-voting learner", blocks))


def _removal(member_id: int, etcdctl: Etcdctl) -> ShellCommand:
    return etcdctl("member", "remove", f"{member_id:x}")


def _removal_by_url(
    url: str, etcdctl: Etcdctl, credentials: Credentials
) -> list[Block]:
    """Return the removal command for a member whose ID etcd has not assigned yet."""
    if credentials.user:  # etcdctl cannot prompt for the password inside a pipeline
        return [
            Command(str(etcdctl("member", "remove", Placeholder("MEMBER_ID")))),
            Paragraph("Set MEMBER_ID to the ID that miniet prints when it joins."),
        ]
    pipeline = (
        etcdctl("member", "list", "--write-out=simple")
        | commands.command("grep", "-F", f", {url},")
        | commands.command("cut", "-d,", "-f1")
        | commands.command("xargs", "-r", *etcdctl("member", "remove").arguments)
    )
    return [
        Command(str(pipeline)),
        Paragraph("The command prints nothing if the learner is already gone."),
    ]


@contextmanager
def _joined(
    observer: Observer, plan: Plan, etcdctl: Etcdctl, force: bool
) -> Iterator[None]:
    def report(member_id: int) -> None:
        click.echo(
            f"Joined as member {member_id:x}. To remove this learner manually:\n"
            f"  {_removal(member_id, etcdctl)}\n"
            f"Copying {size(plan.database_bytes)} from the leader...",
            err=True,
        )

    try:
        observer.join(plan, force=force, on_added=report)
        yield
    finally:
        with recording_signals():
            try:
                if observer.leave():
                    click.echo("The observer has left the cluster.", err=True)
            except ClientError:
                click.echo(
                    "The observer may still be a member. Remove it with the command "
                    "above, or run miniet observe again on this machine.",
                    err=True,
                )
                raise


class _Readings:
    """Reads the learner and the member repeatedly, and returns pages or JSON lines."""

    def __init__(
        self, observer: Observer, plan: Plan, endpoint: str, credentials: Credentials
    ) -> None:
        self._credentials = credentials
        self._observer = observer
        self._endpoint = endpoint
        self._forecast = Forecast(peer_count=len(plan.members))
        self._first: Capture | None = None
        self._keys: PrefixTable | None = None
        self._keys_due_s = 0.0
        self._ledger: Ledger | None = None
        self._ledger_due_s = 0.0

    def text(self) -> str:
        """Take a reading, and return it as a text report."""
        capture, prediction = self._read()
        first = self._first = self._first or capture
        page = observed_page(
            first,
            capture,
            prediction,
            self._keys,
            where=self._endpoint,
            ledger=self._ledger,
        )
        return text.write(page)

    def json(self) -> str:
        """Take a reading, and return it as one line of JSON."""
        capture, prediction = self._read()
        document = {**capture.to_json(), "prediction": to_json(prediction)}
        document |= {"keys": to_json(self._keys), "ledger": to_json(self._ledger)}
        return json.dumps(document) + "\n"

    def _read(self) -> tuple[Capture, Prediction]:
        capture = self._observer.capture()
        if time.monotonic() >= self._ledger_due_s:
            self._ledger = self._read_ledger(capture)
            self._ledger_due_s = time.monotonic() + _LEDGER_PERIOD_S
        begun_s = time.monotonic()
        if begun_s >= self._keys_due_s:
            tally = PrefixTally()
            read(self._observer.data_dir, tally=tally)
            self._keys = table_of(tally)
            ended_s = time.monotonic()
            self._keys_due_s = ended_s + (ended_s - begun_s) / _KEYS_SHARE
        return capture, self._forecast.step(capture)

    def _read_ledger(self, learner: Capture) -> Ledger | None:
        url = self._credentials.endpoint(self._endpoint).url
        try:
            member = collect(
                url, credentials=self._credentials, keys=False, interval_s=0
            )
        except ClientError:  # the learner continues while this member restarts
            return None
        return ledger_of(with_learner_counts(member, learner.counts))


def _show(readings: _Readings, for_s: float | None, as_json: bool) -> None:
    ends_s = float("inf") if for_s is None else time.monotonic() + for_s

    def pause() -> bool:
        """Sleep until the next reading; return False if the time limit has passed."""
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
