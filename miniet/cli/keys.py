"""`miniet keys`: show which keys use an etcd's space and memory."""

import json
from collections.abc import Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass

import click

from miniet.cli.errors import give_up
from miniet.cli.pages.memory import file_notes
from miniet.cli.progress import progress
from miniet.cli.reading import read_files
from miniet.cli.signals import exit_on_signals, recording_signals
from miniet.cli.target import (
    choose_endpoint,
    credentials_options,
    print_notes,
    target_argument,
    wal_dir_option,
)
from miniet.cli.types import hide_bounds
from miniet.client import ClientError, Credentials
from miniet.client.endpoint import is_path
from miniet.client.probing import ProbeClient
from miniet.common.units import size
from miniet.diagnosis.evidence.endpoint.download import DownloadError, SnapshotCopy
from miniet.diagnosis.evidence.endpoint.small_scan import scan_keys
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.model import KeyFacts
from miniet.diagnosis.pages.prefixes import keys_page
from miniet.errors import MinietError
from miniet.memory import datadir
from miniet.memory.capture import Capture, Source
from miniet.memory.prefix_table import PrefixTable, table_of
from miniet.memory.prefixes import DEPTH_MAX, PrefixTally
from miniet.memory.records import to_json
from miniet.probe.capture import capture_etcd, own_capture
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.go_heap import read_heap
from miniet.report import text

_OF_LOG = ("log_entry_count", "log_bytes")
_FOR_THE_LOG = "For the raft log, run this command on the server's data directory."
_ONLY_LIVE = (
    "Only the live keys were read, because the server refused a snapshot. Nothing was "
    "changed. For all keys, log in as a user with the root role, or pass the data "
    "directory."
)


@dataclass(slots=True)
class _Answer:
    """The result of reading a target: its capture, and notes for the user.

    `unseen` names the values that were unavailable. `unattributed_bytes` is None unless
    only the live keys were read.
    """

    capture: Capture
    unseen: Sequence[str] = ()
    notes: Sequence[str] = ()
    unattributed_bytes: int | None = None


@click.command("keys")
@target_argument
@wal_dir_option
@click.option(
    "--prefix-depth",
    type=hide_bounds(click.IntRange(1, DEPTH_MAX)),
    metavar="N",
    help=(
        f"Group keys by their first N path segments (1 to {DEPTH_MAX}): 3 gives "
        "/registry/events/default/. By default, the depth adapts to the data."
    ),
)
@click.option(
    "--exact",
    is_flag=True,
    help=(
        "Fail if the server refuses a snapshot. By default, the live keys of a small "
        "store are then read instead, without their history."
    ),
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@credentials_options
def command(
    target: str,
    wal_dir: str | None,
    prefix_depth: int | None,
    exact: bool,
    as_json: bool,
    credentials: Credentials,
) -> None:
    """Show which prefixes and keys use an etcd's storage and memory.

    \b
    miniet keys localhost:2379     a running etcd or miniet server
    miniet keys /var/lib/etcd      a data directory, even while it is in use
    miniet keys backup.db          a file written by etcdctl snapshot save

    For a running server, `keys` downloads a snapshot to a temporary file. It stops with
    an error if the server's quota or the local disk has too little room left.
    To see which keys fill the raft log, pass the data directory instead.

    Exit status: 0 on success, 2 on error.
    """
    tally = KeyTally(prefix_depth or DEPTH_MAX)
    try:
        target = choose_endpoint(target, credentials)
        if is_path(target):
            answer = _read_files(target, tally, wal_dir)
        else:
            answer = _read_server(target, credentials, tally, exact)
    except (MinietError, OSError) as error:
        give_up(error)
    table = table_of(
        tally,
        is_divided=prefix_depth is not None,
        unseen=answer.unseen,
    )
    keys = tally.facts(unseen=answer.unseen)
    click.echo((_json if as_json else _text)(target, answer, table, keys), nl=False)


def _text(target: str, answer: _Answer, table: PrefixTable, keys: KeyFacts) -> str:
    title = f"Keys of {answer.capture.product}: {target}"
    page = keys_page(
        table,
        answer.capture,
        title,
        notes=answer.notes,
        keys=keys,
        unattributed_bytes=answer.unattributed_bytes,
    )
    return text.write(page)


def _json(target: str, answer: _Answer, table: PrefixTable, keys: KeyFacts) -> str:
    capture = answer.capture
    document = {
        "target": target,
        "product": capture.product,
        "source": capture.source,
        "time_s": capture.time_s,
        **to_json(table),
        "unattributed_bytes": answer.unattributed_bytes,
        "largest_keys": to_json(keys.largest),
        "hottest_keys": to_json(keys.hottest),
        "notes": list(answer.notes),
    }
    return json.dumps(document, indent=1) + "\n"


def _read_files(path: str, tally: PrefixTally, wal_dir: str | None) -> _Answer:
    """Count the keys in a data directory or a snapshot file."""
    return _of_files(read_files(path, tally=tally, wal_dir=wal_dir))


def _of_files(capture: Capture) -> _Answer:
    notes = list(file_notes(capture))
    if basis := capture.estimated.get("key_count"):
        notes.append(f"Keys are counted from {basis}.")
    is_alone = capture.source is Source.SNAPSHOT
    return _Answer(capture, unseen=_OF_LOG if is_alone else (), notes=notes)


def _read_server(
    endpoint: str, credentials: Credentials, tally: KeyTally, is_exact: bool
) -> _Answer:
    """Count the keys in a server's snapshot, or else the live keys of a small store."""
    with ProbeClient(endpoint, credentials=credentials) as client:
        server = EtcdServer.open(client, None)
        capture = own_capture(client) or capture_etcd(
            server, read_heap(server), samples=False, is_bounded=True
        )
        try:
            with closing(SnapshotCopy(server, capture)) as copy:
                _download(copy)
                answer = _read_copy(copy, tally)
            return _Answer(capture, answer.unseen, [*answer.notes, _FOR_THE_LOG])
        except ClientError as error:
            # Check the text: before 3.6, this error has the gRPC status UNKNOWN.
            is_denied = str(error).endswith("permission denied")
            if is_exact or not (is_denied or error.code == "UNIMPLEMENTED"):
                raise
            keys = scan_keys(server, capture, tally, has_history=False)
            if keys is None or not keys.is_complete:
                raise ClientError(
                    f"{error}; reading its keys without a snapshot could overload the "
                    "member, so log in as a user with the root role, or pass the data "
                    "directory; nothing was changed",
                    error.code,
                ) from error
    return _Answer(
        capture,
        unseen=keys.prefixes.unseen,
        notes=[_ONLY_LIVE],
        unattributed_bytes=keys.unattributed_bytes(capture.counts.backend_size_bytes),
    )


def _download(copy: SnapshotCopy) -> None:
    advance = None

    def on_progress(done: int, total: int) -> None:
        nonlocal advance
        if suspensions:
            raise DownloadError(
                "cancelled the download at Ctrl-Z, because a suspended download "
                "cannot watch the member",
                "run the command again",
            )
        if advance is None:  # only now has the server accepted the request
            note = f"Downloading a snapshot of {size(total)} to {copy.directory}."
            print_notes([f"{note} Set TMPDIR to use another disk."])
            advance = bar.enter_context(progress("Downloading"))
        advance(done, total)

    with (
        exit_on_signals(),
        recording_signals(["SIGTSTP"]) as suspensions,
        ExitStack() as bar,
    ):
        copy.download(on_progress)


def _read_copy(copy: SnapshotCopy, tally: PrefixTally) -> _Answer:
    def on_progress(done: int, total: int) -> None:
        copy.check_disk("deleted the snapshot before all keys were counted")
        advance(done, total)

    with exit_on_signals(), progress("Reading") as advance:
        return _of_files(datadir.read(copy.path, tally=tally, on_progress=on_progress))
