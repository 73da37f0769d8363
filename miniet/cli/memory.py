"""`miniet memory`: report a server's memory usage, watch it, or compare captures."""

import json
import pickle
import time
from datetime import datetime
from pathlib import Path

import click

from miniet.cli.errors import give_up
from miniet.cli.html_report import html_option, save_report
from miniet.cli.outputs import TRACEMALLOC, Output
from miniet.cli.pages.live import view
from miniet.cli.pages.memory import capture_page, memory_page
from miniet.cli.reading import Reader, read_files
from miniet.cli.target import (
    credentials_options,
    pid_option,
    sources_argument,
    targets,
    wal_dir_option,
)
from miniet.client import ClientError, Credentials
from miniet.client.endpoint import is_path
from miniet.common.private_files import open_private
from miniet.common.terminal import escape
from miniet.common.units import parse_seconds
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.errors import MinietError
from miniet.memory.capture import FORMAT, Capture
from miniet.memory.predict.prediction import Prediction
from miniet.memory.records import to_json
from miniet.probe.capture import read_snapshot, set_tracing
from miniet.report import text
from miniet.report.growth import growth_page
from miniet.report.html.flame_pages import diff_page

_WATCH_S = 2.0
_TRACING = {
    "on": "Tracing is now on. Puts are slower until you pass --trace off.",
    "off": "Tracing is now off.",
}


class _Group(click.Group):
    """A group that accepts a target in place of a command, and then runs `show`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        known = {*self.commands, *ctx.help_option_names}
        if args and args[0] not in known:
            args = ["show", *args]
        return super().parse_args(ctx, args)

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return ["TARGET | COMMAND ..."]

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self.commands)


def _seconds(ctx: click.Context, option: click.Parameter, text: str) -> float | None:
    """Parse the period of `--watch`."""
    if text is None:
        return None
    try:
        seconds = parse_seconds(text)
    except ValueError:
        message = f"{text!r} is not a duration such as 5s; put TARGET before --watch."
        raise click.BadParameter(message) from None
    if not 0.1 <= seconds <= 86_400:
        raise click.BadParameter(f"{text} is not between 0.1 and 86400 seconds.")
    return seconds


@click.group("memory", cls=_Group, no_args_is_help=True)
def command() -> None:
    """Show a server's memory usage by component, measured and predicted.

    \b
    miniet memory localhost:2379                  report once
    miniet memory /var/lib/etcd                   read data files
    miniet memory localhost:2379 --watch          refresh every 2 seconds
    miniet memory localhost:2379 --trace on       start tracemalloc
    miniet memory capture localhost:2379 a.json   save a capture
    miniet memory diff a.json b.json              compare two captures

    Exit status: 0 on success, 2 on error.
    """


@command.command("show", short_help="Report memory usage (the default command).")
@sources_argument
@wal_dir_option
@pid_option
@credentials_options
@click.option(
    "--watch",
    is_flag=False,
    flag_value=str(_WATCH_S),
    callback=_seconds,
    metavar="[DURATION]",
    help=f"Refresh the report at this interval until Ctrl-C. [default: {_WATCH_S:g}s]",
)
@click.option(
    "--trace",
    type=click.Choice(["on", "off"]),
    help=(
        "Start or stop tracemalloc in a miniet server. Tracing attributes Python "
        "memory to components, and makes puts much slower."
    ),
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON line per report.")
@html_option
def show(
    sources: tuple[str, ...],
    wal_dir: str | None,
    pid: int | None,
    credentials: Credentials,
    watch: float | None,
    trace: str | None,
    as_json: bool,
    html_path: Path | None,
) -> None:
    """Report the memory usage of TARGET: an endpoint, or one member's data files."""
    if html_path and watch is not None:
        raise click.UsageError("--html saves one report; leave out --watch.")
    reader = Reader(sources, pid, credentials, wal_dir)
    if trace and is_path(reader.target):
        raise click.UsageError(
            "--trace needs the endpoint of a miniet server, not a path."
        )
    if trace:
        try:
            set_tracing(reader.target, trace == "on", credentials=credentials)
        except ClientError as error:
            give_up(error)
        click.echo(_TRACING[trace], err=True)
    page = _json_page if as_json else _text_page
    if watch is None:
        reading = reader.read()
        click.echo(page(*reading, reader.ledger), nl=False)
        if html_path:
            save_report(memory_page(*reading, reader.ledger), html_path)
        return
    first = page(*reader.read(), reader.ledger)  # exits if the server does not respond
    try:
        if as_json:
            _repeat(reader, first, watch)
        else:
            _watch(reader, first, watch)
    except KeyboardInterrupt:
        pass  # Ctrl-C is the normal way to end `--watch`


@command.command("capture", short_help="Save a memory capture to a file.")
@targets("target", from_environment=False)
@wal_dir_option
@click.argument("file", type=Output.of_json(FORMAT.name))
@click.option(
    "--label", default="", metavar="TEXT", help="Label to store in the capture."
)
@click.option(
    "--tracemalloc",
    "snapshot_path",
    type=TRACEMALLOC,
    help=(
        "Also save a snapshot for tracemalloc.Snapshot.load. Needs a miniet server "
        "with tracing on."
    ),
)
@pid_option
@credentials_options
def capture(
    target: str,
    wal_dir: str | None,
    file: Path,
    label: str,
    snapshot_path: Path | None,
    pid: int | None,
    credentials: Credentials,
) -> None:
    """Save the memory usage of TARGET to FILE, for `miniet memory diff`."""
    reader = Reader([target], pid, credentials, wal_dir)
    if snapshot_path and is_path(reader.target):
        raise click.UsageError(
            "--tracemalloc needs the endpoint of a miniet server, not a path."
        )
    if snapshot_path and snapshot_path.resolve() == file.resolve():
        raise click.UsageError("--tracemalloc and FILE must be different files.")
    try:
        if snapshot_path:
            reading, snapshot = read_snapshot(
                reader.target, credentials=credentials, label=label
            )
            with open_private(snapshot_path, "wb") as output:
                pickle.dump(snapshot, output)  # the format of `Snapshot.dump`
            click.echo(escape(f"Saved a tracemalloc snapshot to {snapshot_path}."))
        else:
            reading, _ = reader.read(label)
        reading.save(file)
    except (ClientError, OSError) as error:
        give_up(error)
    click.echo(escape(f"Saved a memory capture of {reading.product} to {file}."))


@command.command("diff", short_help="Compare two memory captures.")
@click.argument("a", type=click.Path(path_type=Path))
@click.argument("b", type=click.Path(path_type=Path))
@html_option
def diff(a: Path, b: Path, html_path: Path | None) -> None:
    """Show what has changed from capture A to capture B.

    If tracing was on, the report includes growth by component and source line, and
    --html adds flame graphs.
    """
    try:
        before, after = read_files(str(a)), read_files(str(b))
    except MinietError as error:
        give_up(error)
    click.echo(text.write(growth_page(before, after)), nl=False)
    if html_path:
        save_report(diff_page(before, after), html_path)


def _text_page(reading: Capture, prediction: Prediction, ledger: Ledger) -> str:
    return text.write(capture_page(reading, prediction, ledger))


def _json_page(reading: Capture, prediction: Prediction, ledger: Ledger) -> str:
    document = {
        **reading.to_json(),
        "prediction": to_json(prediction),
        "ledger": to_json(ledger),
    }
    return json.dumps(document) + "\n"


def _repeat(reader: Reader, first: str, period_s: float) -> None:
    click.echo(first, nl=False)
    while True:
        time.sleep(period_s)
        click.echo(_json_page(*reader.read(), reader.ledger), nl=False)


def _watch(reader: Reader, first: str, period_s: float) -> None:
    with view() as show:
        page = first
        show(page)
        while True:
            time.sleep(period_s)
            try:
                page = _text_page(*reader.try_read(), reader.ledger)
            except ClientError as error:
                # The server may come back, so keep the last page. The error is on top,
                # because the page may be longer than the screen.
                show(f"{datetime.now():%H:%M:%S}: {escape(str(error))}\n\n{page}")
            else:
                show(page)
