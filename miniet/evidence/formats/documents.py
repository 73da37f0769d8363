"""Detects the kind of a text by its content, and hands it to that kind's parser."""

import io
import json
from collections.abc import Iterator
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any, TextIO

from miniet.evidence.formats import manifests, status
from miniet.evidence.formats.scrapes import parse_scrapes
from miniet.evidence.history import query_range, recording
from miniet.evidence.logfiles.digest import read_log
from miniet.evidence.model import FORMAT, Evidence, HeapProfile, Identity, Kind, Origin
from miniet.evidence.profiles.parser import parse_text, parse_top
from miniet.evidence.text import clean, encoding_of, json_documents
from miniet.memory import capture

DOCUMENT_BYTES_MAX = 32 << 20
"""Limit for everything that is not streamed, as logs and databases are."""
LINE_BYTES_MAX = 64 << 10
"""A longer log line is skipped."""
_PROBE_BYTES = 1 << 20
_OF_REPORTS = {"product", "profile"}


def read_text(file: TextIO, name: str) -> list[Evidence]:
    """Return the parts in a text; none if its kind is unknown.

    Raises:
        ValueError: the kind is known, but the text is invalid or too large.
    """
    text = file.readline(LINE_BYTES_MAX)
    if recording.is_recording(text):
        # Twice the size leaves room for converted line ends.
        text = file.read(2 * recording.BYTES_MAX)
        if file.read(1):
            raise ValueError(
                "the file is too large to be one recording; if you concatenated "
                "recordings, pass each recording as its own file"
            )
        return recording.parse_recording(text.splitlines(), name)
    for size in (_PROBE_BYTES, DOCUMENT_BYTES_MAX):
        text += file.read(size - len(text))
        if len(text) < size:
            return _parse(text, name)
        text += file.readline(LINE_BYTES_MAX)
        if read_log(_lines(_reopened(text)), name):
            return read_log(chain(_lines(_reopened(text)), _lines(file)), name)
    raise ValueError(
        f"the file is larger than {DOCUMENT_BYTES_MAX >> 20} MiB, which is supported "
        "only for etcd logs and databases; pass only the relevant part"
    )


def load_json(path: Path) -> Any:
    """Read the first JSON document of a file, in any encoding and after any prompt.

    Raises:
        OSError, ValueError: the file cannot be read, or is not JSON.
    """
    with path.open("rb") as file:
        data = file.read(DOCUMENT_BYTES_MAX)
    text = clean(data.decode(encoding_of(data) or "utf-8", "replace"))
    try:
        return next(json_documents(text), None) or json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"{path}: the file is not JSON ({error})") from None


def heap_part(profile: HeapProfile | None) -> list[Evidence]:
    """Return the part for a parsed profile, if there is one."""
    if profile is None:
        return []
    part = Evidence.part(Kind.HEAP, profile.origin, profile.time_s)
    return [replace(part, heap=profile)]


def _reopened(text: str) -> TextIO:
    # StringIO would take four bytes per character.
    return io.TextIOWrapper(io.BytesIO(text.encode()), encoding="utf-8")


def _lines(file: TextIO) -> Iterator[str]:
    while line := file.readline(LINE_BYTES_MAX):
        yield line
        while len(line) == LINE_BYTES_MAX and not line.endswith("\n"):
            line = file.readline(LINE_BYTES_MAX)


def _parse(raw: str, name: str) -> list[Evidence]:
    text = clean(raw)
    parts: list[Evidence] = []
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
    # A pasted terminal session may hold several of these.
    parts += parse_scrapes(text, name)
    parts += heap_part(parse_text(text, name) or parse_top(text, name))
    parts += status.parse_status_text(text, name)
    parts += manifests.parse_described(text, name)
    parts += read_log(_lines(_reopened(text)), name)
    if parts:
        return parts
    if not invalid and (parts := read_log(_log_records(text), name)):
        return parts
    if invalid and text.lstrip().startswith(("{", "[")):
        raise ValueError(invalid)
    for document in manifests.load_yaml(text):
        parts += manifests.parse_manifest(document, name)
    if parts or "containers:" in text or "services:" in text:
        return parts
    # The command after a prompt counts only if nothing else does.
    return manifests.parse_commands(text, name) or manifests.parse_commands(raw, name)


def _log_records(text: str) -> Iterator[str]:
    """Restore the lines of a log that jq has indented or put into an array."""
    for document in json_documents(text):
        yield from map(
            json.dumps, document if isinstance(document, list) else [document]
        )


def _parse_json(document: Any, name: str) -> list[Evidence]:
    head = document if isinstance(document, dict) else {}
    if head.get("format") == FORMAT:
        # A saved URL may lead to another cluster from here.
        return [replace(Evidence.from_json(head), endpoint="")]
    if head.get("format") == capture.FORMAT:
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
    return status.parse_status_json(document, name) or manifests.parse_manifest(
        document, name
    )
