"""The JSON of `miniet check compaction`, from which `--replay` reads histories."""

import json
from dataclasses import fields
from pathlib import Path
from typing import Any, get_args

from miniet.errors import MinietError
from miniet.keys import to_bytes
from miniet.testing import wire
from miniet.testing.api import Compare, History, Request, Restart
from miniet.testing.etcdctl import PREAMBLE, commands
from miniet.testing.search import Finding, Search

FORMAT = "miniet-check-compaction/1"
_KINDS = {kind.__name__: kind for kind in (*get_args(Request), Compare)}


class ReplayFileError(MinietError):
    """A file is not the JSON of a run with counterexamples."""


def to_json(search: Search) -> dict[str, Any]:
    """Return the results of a search."""
    return {
        "format": FORMAT,
        "command": search.command,
        "added_flags": search.added_flags,
        "version": search.version,
        "seed": search.seed,
        "history_count": search.history_count,
        "properties": [
            {
                "name": each.label,
                "statement": each.value,
                "status": search.status(each),
                "checks": search.checks[each],
                "reason": search.reason(each),
            }
            for each in search.properties
        ],
        "counterexamples": [_finding(search, each) for each in search.findings],
    }


def _finding(search: Search, finding: Finding) -> dict[str, Any]:
    violation = finding.reported
    return {
        "property": violation.property.label,
        "history": [*map(_encode, violation.history)],
        "commands": [*PREAMBLE, *commands(violation.history)],
        "expected": violation.expected,
        "actual": violation.actual,
        "minimal": finding.is_minimal,
        "confirmed": bool(finding.is_confirmed),
        "etcd_issue": violation.issue and violation.issue.number,
        "emulated": search.is_emulated(violation.issue),
    }


def _encode(value: Any) -> Any:
    if isinstance(value, bytes):
        return value.decode(errors="surrogateescape")
    if isinstance(value, tuple):
        return [*map(_encode, value)]
    if isinstance(value, int):
        return value
    given = {name: _encode(each) for name, each in value.given().items()}
    return {"type": type(value).__name__, **given}


def read_counterexamples(path: Path) -> list[tuple[History, bool]]:
    """Return each history, and whether it is minimal; nothing else in the file is used.

    Raises:
        ReplayFileError, OSError
    """
    try:
        saved = json.loads(path.read_bytes())
        if not isinstance(saved, dict) or saved.get("format") != FORMAT:
            raise ValueError(f'its "format" is not "{FORMAT}"')
        found = [
            ([*map(_request, each["history"])], each.get("minimal") is not False)
            for each in saved["counterexamples"]
        ]
    except (ValueError, TypeError, KeyError, RecursionError) as error:
        problem = f"{error} is missing" if isinstance(error, KeyError) else error
        raise ReplayFileError(
            f"cannot replay {path}: {problem}; pass the output of "
            "`miniet check compaction --json`"
        ) from None
    if not found or not all(history for history, _ in found):
        raise ReplayFileError(f"{path} has no counterexample to replay")
    return found


def _request(saved: Any) -> Request:
    request: Request = _decode(saved)
    try:
        if not isinstance(request, Restart):
            wire.message(request)
    except (KeyError, AttributeError):
        raise ValueError(f"{request!r} is not a valid request") from None
    return request


def _decode(saved: Any) -> Any:
    if not isinstance(saved, dict) or saved.get("type") not in _KINDS:
        raise ValueError(f"{saved!r:.80} is not a request")
    kind = _KINDS[saved["type"]]
    types = {each.name: each.type for each in fields(kind)}
    values = {name: value for name, value in saved.items() if name != "type"}
    for name, value in values.items():
        if isinstance(value, list) and name in ("compare", "success", "failure"):
            values[name] = tuple(map(_decode, value))
            continue
        values[name] = to_bytes(value) if isinstance(value, str) else value
        wanted = types.get(name)
        allowed = get_args(wanted) or (wanted,)
        if type(values[name]) not in allowed or (name, value) == ("key", ""):
            raise ValueError(f"{kind.__name__} cannot have {name}={value!r:.80}")
    return kind(**values)
