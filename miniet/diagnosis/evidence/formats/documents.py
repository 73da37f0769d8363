"""Detects the kind of a text by its content, and hands it to that kind's parser."""

import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any, TextIO

from miniet.common.decoding import decode
from miniet.diagnosis.evidence.errors import ForeignError, LimitError
from miniet.diagnosis.evidence.formats import alarms, commands, manifests, signs, status
from miniet.diagnosis.evidence.formats.described import parse_described
from miniet.diagnosis.evidence.formats.scrapes import parse_scrapes
from miniet.diagnosis.evidence.formats.volumes import parse_with_volumes
from miniet.diagnosis.evidence.history import query_range, recording
from miniet.diagnosis.evidence.logfiles.digest import read_log
from miniet.diagnosis.evidence.model import FORMAT, Evidence, Identity, Kind, Origin
from miniet.diagnosis.evidence.node.collector import parse_host_copy
from miniet.diagnosis.evidence.profiles.parser import parse_top
from miniet.diagnosis.evidence.profiles.programs import is_of_other_program
from miniet.diagnosis.evidence.text import clean, json_documents
from miniet.memory import capture
from miniet.probe.heap_profile import HeapProfile, parse_text

DOCUMENT_BYTES_MAX = 32 << 20
"""Size limit for files that are parsed whole. Logs and databases are streamed, and are
exempt."""
LINE_BYTES_MAX = 64 << 10
"""Log lines are truncated to this many characters."""
_BLOCK_BYTES = 1 << 20
_MANIFEST = re.compile(r'(?:---\s+|\{\s*")?(?:apiVersion|kind)"? ?:')
_OF_REPORTS = {"product", "profile"}


class TooLargeError(LimitError):
    """A file is too large to be parsed whole."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"{name}: the file is larger than {DOCUMENT_BYTES_MAX >> 20} MiB, which is "
            "supported only for etcd logs and backends; pass only the relevant part"
        )


def read_text(file: TextIO, name: str, *, is_named: bool = True) -> list[Evidence]:
    """Return the partial evidence in a text; empty if its kind is unknown.

    Args:
        is_named: the user passed this file. A file that was found in a folder or
            archive is parsed only if it passes a quick check in `signs`.

    Raises:
        ValueError: the kind is known, but the text is invalid.
        EvidenceError: the text is too large, or describes another program.
    """
    text = file.readline(LINE_BYTES_MAX)
    if recording.is_recording(text):
        # Allow twice the maximum size of a recording, because converting its line
        # endings may have made it larger.
        text = file.read(2 * recording.BYTES_MAX)
        if file.read(1):
            raise ValueError(
                "the file is too large to be one recording; if you concatenated "
                "recordings, pass each recording as its own file"
            )
        return recording.parse_recording(text.splitlines(), name)
    if not is_named and signs.is_audit_log(text):
        raise ForeignError(f"{name}: this is an audit log of Kubernetes")
    text += file.read(_BLOCK_BYTES)
    if len(text) >= _BLOCK_BYTES:
        return _read_blocks(_blocks(text, file), name, is_named=is_named)
    if is_named or signs.may_be_document(text) or commands.UNIT.search(name):
        return _parse(text, name, is_named=is_named)
    return _parse_log(clean(text), name) if signs.may_be_log(text) else []


def read_container_log(file: TextIO, name: str) -> list[Evidence]:
    """Read a text that is known to be a log, such as the output of a container."""
    return read_log(_lines(_blocks(file.read(_BLOCK_BYTES), file)), name)


def _blocks(block: str, file: TextIO) -> Iterator[str]:
    while block:
        yield block + file.readline(LINE_BYTES_MAX)
        block = file.read(_BLOCK_BYTES)


def _read_blocks(blocks: Iterator[str], name: str, *, is_named: bool) -> list[Evidence]:
    """Read a large text: stream it if it is an etcd log, or else parse it whole.

    Streaming starts at the first block that has a line of etcd's.
    """
    first = next(blocks)
    is_manifest = _is_manifest(first)
    is_document = is_manifest or signs.starts_like_document(first)
    kept, size = [], 0
    for block in chain([first], blocks):
        is_probed = not (is_document if size else is_manifest)
        if is_probed and signs.may_be_log(block) and read_log(_lines([block]), name):
            return read_log(_lines(chain([block], blocks)), name)
        size += len(block)
        if size <= DOCUMENT_BYTES_MAX:
            kept.append(block)
        elif is_document:
            break
    if size > DOCUMENT_BYTES_MAX:
        if is_named or (is_document and signs.may_be_document(first)):
            raise TooLargeError(name)
        return []
    # A large text that does not start like a scrape, profile, JSON or similar is taken
    # to be another program's log. Skip it, even if it quotes etcd's settings.
    is_whole = is_document or first.lstrip().startswith(("{", "[", "Name:"))
    if not (is_named or (is_whole and any(map(signs.may_be_document, kept)))):
        return []
    return _parse("".join(kept), name, is_named=is_named)


def _is_manifest(text: str) -> bool:
    """Detect a Kubernetes object, which can look like a log.

    The status of a pod may quote the end of its log.
    """
    return bool(_MANIFEST.match(text.lstrip()))


def load_json(path: Path) -> Any:
    """Read a file's first JSON document, skipping shell prompts.

    Raises:
        OSError, ValueError: the file cannot be read, or is not JSON.
    """
    with path.open("rb") as file:
        data = file.read(DOCUMENT_BYTES_MAX)
    text = clean(decode(data))
    try:
        return next(json_documents(text), None) or json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"{path}: the file is not JSON ({error})") from None


def heap_part(profile: HeapProfile | None, file: str = "") -> list[Evidence]:
    """Wrap a parsed heap profile as partial evidence; empty if it is None.

    Raises:
        ForeignError: the profile is that of another program.
    """
    if profile is None:
        return []
    if is_of_other_program(profile, file):
        raise ForeignError(
            f"{profile.origin}: this is the heap profile of another program; fetch "
            "/debug/pprof/heap from an etcd member"
        )
    part = Evidence.part(Kind.HEAP, profile.origin, profile.time_s)
    return [replace(part, heap=profile)]


def _lines(blocks: Iterable[str]) -> Iterator[str]:
    for block in blocks:
        for line in block.split("\n"):
            yield line[:LINE_BYTES_MAX]


def _parse(raw: str, name: str, *, is_named: bool) -> list[Evidence]:
    text = clean(raw)
    if parts := parse_host_copy(text, name):
        return parts
    invalid, responses = None, []
    try:
        for document in json_documents(text):
            if isinstance(document, dict) and query_range.is_response(document):
                responses.append(document)
            else:
                parts += _parse_json(document, name)
    except json.JSONDecodeError as error:
        invalid = f"invalid JSON at line {error.lineno}: {error.msg}"
    if responses:
        parts += query_range.parse_responses(responses, name)
    if parts:
        note = f"{name}: skipped the rest of the file after {invalid}."
        return [part.with_notes(note) if invalid else part for part in parts]
    # A pasted terminal session may contain several formats, so try each parser.
    parts += parse_scrapes(text, name)
    file = "".join(re.findall(r"(?m)^File: (\S+)", text)[-1:])
    parts += heap_part(parse_text(text, name) or parse_top(text, name), file)
    parts += status.parse_status_text(text, name)
    parts += alarms.parse_alarm_text(text, name)
    is_manifest = _is_manifest(text)
    parts += [] if is_manifest else parse_described(text, name)
    if parts := parts + _parse_log(text, name):
        return parts
    if invalid and text.lstrip().startswith(("{", "[")):
        raise ValueError(invalid)
    for document in manifests.load_yaml(text):
        parts += parse_with_volumes(document, name, is_named=is_named)
    if (
        parts
        or "containers:" in text
        or "services:" in text
        or (is_manifest and not is_named)
    ):
        return parts
    # `raw` is the whole input, and `text` is the input without the commands typed at
    # shell prompts. Look for settings in those commands only if `text` has none.
    parts = commands.parse_commands(text, name, is_named=is_named)
    if parts or raw == text:
        return parts
    return commands.parse_commands(raw, name, is_named=is_named)


def _parse_log(text: str, name: str) -> list[Evidence]:
    if _is_manifest(text):
        return []
    if parts := read_log(_lines([text]), name):
        return parts
    try:
        return read_log(_log_records(text), name)
    except json.JSONDecodeError:
        return []


def _log_records(text: str) -> Iterator[str]:
    """Restore the lines of a log that jq has indented or put into an array."""
    for document in json_documents(text):
        yield from map(
            json.dumps, document if isinstance(document, list) else [document]
        )


def _parse_json(document: Any, name: str) -> list[Evidence]:
    head = document if isinstance(document, dict) else {}
    if head.get("format") == FORMAT.name:
        # Drop the saved endpoint: from this machine, its URL may reach another cluster.
        return [replace(Evidence.from_json(head), endpoint="")]
    if head.get("format") == capture.FORMAT.name:
        saved = capture.Capture.from_json(head)
        origin = Origin(Kind.CAPTURE, name, saved.time_s)
        return [Evidence(capture=saved, origins=(origin,), identity=Identity.of(saved))]
    if head.keys() & {"findings", "stages", "rows"} and head.keys() & _OF_REPORTS:
        raise ValueError(
            "this file is a miniet report, not evidence; pass the files that the "
            "report was made from, or a file written by `miniet memory capture`"
        )
    if "msg" in head:  # a log line
        return []
    return (
        status.parse_status_json(document, name)
        or alarms.parse_alarm_json(document, name)
        or parse_with_volumes(document, name)
    )
