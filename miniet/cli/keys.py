"""`miniet keys`: show which keys use an etcd's space and memory."""

import json
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import click

from miniet.cli.reading import credentials_options, give_up, target_argument
from miniet.cli.target import is_path, progress, read_files
from miniet.client import Credentials, EtcdClient
from miniet.errors import MinietError
from miniet.evidence import read_capture
from miniet.evidence.key_pages import KeyReader, KeyReading
from miniet.memory.capture import Capture, Source
from miniet.memory.prefix_table import PrefixTable, table_of
from miniet.memory.prefixes import DEPTH_MAX, PrefixTally
from miniet.memory.records import to_json
from miniet.releases import release_of
from miniet.report import text
from miniet.report.prefixes import keys_page
from miniet.units import counted, duration, number, size

_OF_LOG = ("log_entry_count", "log_bytes")
_KEY_S = 250e-6
"""Seconds to read a key if there are 100,000 or more; most of it is pauses."""


@dataclass(slots=True)
class _Answer:
    """What was read, and notes on it."""

    capture: Capture
    unseen: Sequence[str] = ()
    estimated: Mapping[str, str] = field(default_factory=dict)
    notes: Sequence[str] = ()


@click.command("keys", short_help="Say which keys hold space and memory.")
@target_argument
@click.option(
    "--prefix-depth",
    type=click.IntRange(1, DEPTH_MAX),
    metavar="N",
    help="Directories of a key that make a prefix: 3 is /registry/events/default/. "
    "Without it, a prefix is divided as long as that tells something.",
)
@click.option(
    "--exact",
    is_flag=True,
    help="Of a running server: fetch its whole backend, as a backup does, and count "
    "that. Without it, lengths of values and history are estimated.",
)
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@credentials_options
def command(
    target: str,
    prefix_depth: int | None,
    exact: bool,
    as_json: bool,
    credentials: Credentials,
) -> None:
    """Say which keys hold the space and the memory of an etcd, by their prefix.

    \b
    miniet keys localhost:2379     a running server, miniet or etcd
    miniet keys /var/lib/etcd      a data directory, whether a server runs or not
    miniet keys backup.db          a file of etcdctl snapshot save

    Only a data directory tells what the raft log holds. A running server is asked for
    its keys in small pages, at a pace that leaves its other clients alone.

    Exit status: 0, or 2 with a line that says why not.
    """
    tally = PrefixTally(prefix_depth or DEPTH_MAX)
    try:
        if is_path(target):
            answer = _read_files(target, tally)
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
    click.echo((_json if as_json else _text)(target, answer, table), nl=False)


def _text(target: str, answer: _Answer, table: PrefixTable) -> str:
    capture = answer.capture
    page = keys_page(
        table,
        title=f"Keys of {capture.product}: {target}",
        profile=capture.profile,
        notes=answer.notes,
    )
    return text.write(page)


def _json(target: str, answer: _Answer, table: PrefixTable) -> str:
    capture = answer.capture
    document = {
        "target": target,
        "product": capture.product,
        "source": capture.source,
        "time_s": capture.time_s,
        **to_json(table),
        "notes": list(answer.notes),
    }
    return json.dumps(document, indent=1) + "\n"


def _read_files(path: str, tally: PrefixTally) -> _Answer:
    """Count the keys in a data directory or a snapshot file."""
    capture = read_files(path, tally=tally)
    damages = capture.files.damages if capture.files else ()
    notes = [
        f"Damaged: {damage.path} at byte {number(damage.offset)}, {damage.message}."
        for damage in damages
    ]
    if basis := capture.estimated.get("key_count"):
        notes.append(f"Keys are counted from {basis}.")
    is_alone = capture.source is Source.SNAPSHOT
    return _Answer(capture, unseen=_OF_LOG if is_alone else (), notes=notes)


def _fetch(endpoint: str, credentials: Credentials, tally: PrefixTally) -> _Answer:
    """Fetch a server's whole backend and count its keys."""
    with (
        EtcdClient(endpoint, credentials=credentials) as client,
        tempfile.NamedTemporaryFile(suffix=".db") as file,
    ):
        total = client.status().dbSize
        _say(f"Fetching the whole backend, {size(total)}, into {file.name} (TMPDIR).")
        with progress("Fetching") as advance:
            for part in client.snapshot():
                file.write(part.blob)
                advance(total - part.remaining_bytes, total)
        file.flush()
        return _read_files(file.name, tally)


def _ask(endpoint: str, credentials: Credentials, tally: PrefixTally) -> _Answer:
    """Read the keys of a server page by page, and count them."""
    capture = read_capture(endpoint, credentials=credentials, samples=False)
    counts = capture.counts
    is_known = "compact_revision" not in capture.unseen
    _say(_cost(capture))
    started = time.monotonic()
    with (
        EtcdClient(endpoint, credentials=credentials) as client,
        progress("Reading") as advance,
    ):
        reader = KeyReader(
            client,
            tally,
            release=release_of(capture.profile),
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


def _cost(capture: Capture) -> str:
    """Say what reading the keys will cost the server."""
    count = capture.counts.key_count
    keys = "the keys" if "key_count" in capture.unseen else counted(count, "key")
    said = f"Reading {keys} in small pages"
    if count * _KEY_S > 5:
        said += f", some {duration(count * _KEY_S)}"
    if release_of(capture.profile).reads_values_for_keys:
        held = size(capture.counts.backend_in_use_bytes)
        said += f"; the server reads their values, too, up to {held}"
    return f"{said}."


def _reading_notes(reading: KeyReading, took_s: float) -> Iterator[str]:
    yield (
        f"{counted(reading.key_count, 'key')} at revision {number(reading.revision)}, "
        f"read in {duration(took_s)} with {counted(reading.request_count, 'request')}."
    )
    if reading.compacted_count:
        yield (
            "A compaction came in between: the keys after it are counted as they were "
            "later."
        )


def _note_on_exact(capture: Capture) -> str:
    """Say how to get exact figures, and those of the raft log."""
    held = size(capture.counts.backend_size_bytes)
    return (
        f"--exact counts all of it, but for the log, and fetches {held} for that; "
        "miniet keys DATA_DIR on the server's machine counts the log as well."
    )


def _say(line: str) -> None:
    click.echo(line, err=True)
