"""`miniet keys`: show which keys use an etcd's space and memory."""

import json
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import click

from miniet.cli.bounds import hide_bounds
from miniet.cli.errors import give_up
from miniet.cli.pages.memory import file_notes
from miniet.cli.progress import progress
from miniet.cli.reading import read_files
from miniet.cli.signals import exit_on_signals
from miniet.cli.target import (
    choose_endpoint,
    credentials_options,
    target_argument,
    wal_dir_option,
)
from miniet.client import Credentials, EtcdClient
from miniet.client.endpoint import is_path
from miniet.common.directories import TemporaryDirectory
from miniet.common.private_files import open_private
from miniet.common.terminal import escape
from miniet.common.units import counted, duration, number, size
from miniet.diagnosis.evidence.endpoint.key_pages import (
    LOADED_VALUES_MAX,
    KeyReader,
    KeyReading,
    page_keys_max,
    pair_bytes_max,
)
from miniet.diagnosis.evidence.key_sizes import KeyTally
from miniet.diagnosis.evidence.model import KeyFacts
from miniet.diagnosis.pages.prefixes import keys_page
from miniet.errors import MinietError
from miniet.memory.capture import Capture, Source
from miniet.memory.prefix_table import PrefixTable, table_of
from miniet.memory.prefixes import DEPTH_MAX, PrefixTally
from miniet.memory.records import to_json
from miniet.probe.capture import capture_etcd, own_capture
from miniet.probe.etcd_server import EtcdServer
from miniet.releases import release_of
from miniet.report import text

_OF_LOG = ("log_entry_count", "log_bytes")
_KEY_S = 120e-6
_PAGE_S = 0.003
"""A scan takes `_KEY_S` seconds per key plus `_PAGE_S` seconds per page of keys, mostly
in rate-limiting pauses."""


@dataclass(slots=True)
class _Answer:
    """The result of reading a target: its capture, and notes for the user.

    `unseen` names the values that were unavailable, and `estimated` the estimated ones.
    """

    capture: Capture
    unseen: Sequence[str] = ()
    estimated: Mapping[str, str] = field(default_factory=dict)
    notes: Sequence[str] = ()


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
        "Download a snapshot of the server and count exactly. By default, value "
        "sizes and history are estimated from a sample."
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

    A running server is scanned in small, rate-limited pages. Raft log usage is
    available only from a data directory.

    Exit status: 0 on success, 2 on error.
    """
    tally = KeyTally(prefix_depth or DEPTH_MAX)
    try:
        target = choose_endpoint(target, credentials)
        if is_path(target):
            answer = _read_files(target, tally, wal_dir)
        elif exact:
            answer = _fetch(target, credentials, tally)
        else:
            answer = _ask(target, credentials, tally)
    except (MinietError, OSError) as error:
        give_up(error)
    table = table_of(
        tally,
        is_divided=prefix_depth is not None,
        unseen=answer.unseen,
        estimated=answer.estimated,
    )
    keys = tally.facts(unseen=answer.unseen, estimated=answer.estimated)
    click.echo((_json if as_json else _text)(target, answer, table, keys), nl=False)


def _text(target: str, answer: _Answer, table: PrefixTable, keys: KeyFacts) -> str:
    capture = answer.capture
    page = keys_page(
        table,
        title=f"Keys of {capture.product}: {target}",
        profile=capture.profile,
        notes=answer.notes,
        keys=keys,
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
        "largest_keys": to_json(keys.largest),
        "hottest_keys": to_json(keys.hottest),
        "notes": list(answer.notes),
    }
    return json.dumps(document, indent=1) + "\n"


def _read_files(path: str, tally: PrefixTally, wal_dir: str | None = None) -> _Answer:
    """Count the keys in a data directory or a snapshot file."""
    capture = read_files(path, tally=tally, wal_dir=wal_dir)
    notes = list(file_notes(capture))
    if basis := capture.estimated.get("key_count"):
        notes.append(f"Keys are counted from {basis}.")
    is_alone = capture.source is Source.SNAPSHOT
    return _Answer(capture, unseen=_OF_LOG if is_alone else (), notes=notes)


def _fetch(endpoint: str, credentials: Credentials, tally: PrefixTally) -> _Answer:
    """Fetch a server's whole backend and count its keys."""
    with (
        EtcdClient(endpoint, credentials=credentials) as client,
        exit_on_signals(),
        TemporaryDirectory() as directory,
        open_private(f"{directory}/snapshot.db", "wb") as file,
    ):
        total = client.status().dbSize
        _say(
            f"Downloading a snapshot of {size(total)} to {file.name}. Set TMPDIR to "
            "use another disk."
        )
        with progress("Downloading") as advance:
            for part in client.snapshot():
                file.write(part.blob)
                advance(total - part.remaining_bytes, total)
        file.flush()
        return _read_files(file.name, tally)


def _ask(endpoint: str, credentials: Credentials, tally: PrefixTally) -> _Answer:
    """Read the keys of a server page by page, and count them."""
    with EtcdClient(endpoint, credentials=credentials) as client:
        server = EtcdServer.open(client, None)
        capture = own_capture(client) or capture_etcd(
            server, None, samples=False, is_bounded=True
        )
    counts = capture.counts
    is_known = "compact_revision" not in capture.unseen
    release = release_of(capture.profile)
    total = counts.backend_in_use_bytes or counts.backend_size_bytes
    at_once = LOADED_VALUES_MAX * pair_bytes_max(server.settings.values)
    # A scan of a small database loads at most twice the database's size, because the
    # server holds each response both decoded and encoded.
    if is_small := 0 < 2 * total <= at_once:
        at_once = 2 * total
    _say(_cost(capture, page_keys_max(release, is_small), at_once, total))
    started = time.monotonic()
    with (
        EtcdClient(endpoint, credentials=credentials) as client,
        progress("Reading") as advance,
    ):
        reader = KeyReader(
            client,
            tally,
            release=release,
            is_small=is_small,
            compact_revision=counts.compact_revision if is_known else None,
            on_keys=lambda done: advance(done, counts.key_count),
        )
        reading = reader.read()
    took_s = time.monotonic() - started
    return _Answer(
        capture,
        unseen=reading.unseen,
        estimated=reading.estimated,
        notes=[*_reading_notes(reading, took_s), _note_on_exact(capture)],
    )


def _cost(capture: Capture, page_keys: int, at_once: int, total: int) -> str:
    """Describe the scan's worst-case cost to the server, and a cheaper alternative."""
    count = capture.counts.key_count
    keys = "the keys" if "key_count" in capture.unseen else counted(count, "key")
    said = f"Reading {keys} in small pages"
    if (seconds := count * (_KEY_S + _PAGE_S / page_keys)) > 5:
        said += f"; this takes about {duration(seconds)} or longer"
    return (
        f"{said}. At worst, the server holds {size(at_once)} for one request, reads "
        f"{size(total)} of its backend, and doubles its heap with garbage. A snapshot "
        "needs less of its memory, and is faster for many keys: run this command on a "
        "file from `etcdctl snapshot save`, or with --exact."
    )


def _reading_notes(reading: KeyReading, took_s: float) -> Iterator[str]:
    yield (
        f"Read {counted(reading.key_count, 'key')} at revision "
        f"{number(reading.revision)} in {duration(took_s)} with "
        f"{counted(reading.request_count, 'request')}."
    )
    if reading.compacted_count:
        yield (
            "A compaction occurred during the scan; the remaining keys were read at "
            "a later revision."
        )


def _note_on_exact(capture: Capture) -> str:
    """Return a note on how to get exact sizes and the raft log's usage."""
    held = size(capture.counts.backend_size_bytes)
    return (
        f"For exact sizes, use --exact, which downloads {held}. To include the raft "
        "log, run this command on the server's data directory."
    )


def _say(line: str) -> None:
    click.echo(escape(line), err=True)
