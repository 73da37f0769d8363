"""The JSON of `miniet check compaction`, from which `--replay` reads histories."""

import json
from collections.abc import Iterator
from dataclasses import MISSING, fields
from pathlib import Path
from typing import Any, get_args

from miniet.errors import MinietError
from miniet.testing.api import (
    Compare,
    Grant,
    History,
    OpenWatcher,
    Put,
    Request,
    Txn,
)
from miniet.testing.etcdctl import PREAMBLE, commands
from miniet.testing.search import EXERCISES_MIN, Finding, Search
from miniet.testing.validation import normalized

FORMAT = "miniet-check-compaction/1"
FILE_BYTES_MAX = 32 << 20
HISTORIES_MAX = 100
REQUESTS_MAX = 1000
"""The most requests that a history in a replay file may have.

Each watcher, txn comparison and txn operation counts as a request. Puts do not count
here; `PUTS_MAX` limits them.
"""
PUTS_MAX = 4000
NESTING_MAX = 8
WATCHED_BYTES_MAX = 256 << 20
_TTL_S_MIN = 600
"""The shortest lease TTL that a replay file may use. A lease must not expire while its
history is played, because the model would not predict the expiry."""
_KINDS = {kind.__name__: kind for kind in (*get_args(Request), Compare)}


class ReplayFileError(MinietError):
    """A replay file is invalid, or contains no counterexample."""


def to_json(search: Search) -> dict[str, Any]:
    """Return the results of a search."""
    return {
        "format": FORMAT,
        "command": search.command,
        "added_flags": search.added_flags,
        "version": search.version,
        "seed": search.seed,
        "history_count": search.history_count,
        "replay_count": search.replay_count,
        "exercises_min": EXERCISES_MIN,
        "properties": [
            {
                "name": each.label,
                "statement": each.value,
                "status": search.status(each),
                "checks": search.checks[each],
                "exercises": search.exercises[each],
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
        "failed_replays": finding.failed_replays,
        "etcd_issue": violation.issue and violation.issue.number,
        "emulated": search.is_emulated(violation.issue),
        "accepted": search.is_accepted(violation.issue),
    }


def _encode(value: Any) -> Any:
    if isinstance(value, bytes):
        return value.decode(errors="surrogateescape")
    if isinstance(value, tuple):
        return [*map(_encode, value)]
    if isinstance(value, int | str):
        return value
    given = {name: _encode(each) for name, each in value.given().items()}
    return {"type": type(value).__name__, **given}


def read_counterexamples(path: Path) -> list[tuple[History, bool]]:
    """Return each history, and whether it is minimal; nothing else in the file is used.

    Raises:
        ReplayFileError, OSError
    """
    place, found = "", []
    try:
        with path.open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
        if len(data) > FILE_BYTES_MAX:
            raise ValueError(f"it is larger than {FILE_BYTES_MAX >> 20} MiB")
        saved = json.loads(data)
        if not isinstance(saved, dict) or saved.get("format") != FORMAT:
            raise ValueError(f'its "format" is not "{FORMAT}"')
        if len(saved["counterexamples"]) > HISTORIES_MAX:
            raise ValueError(f"it has more than {HISTORIES_MAX} counterexamples")
        for number, each in enumerate(saved["counterexamples"], 1):
            place = f"counterexample {number}: "
            found.append((_history(each["history"]), each.get("minimal") is not False))
    except (ValueError, TypeError, KeyError, RecursionError) as error:
        problem = f"{error} is missing" if isinstance(error, KeyError) else error
        if isinstance(error, json.JSONDecodeError):
            problem = f"it is not valid JSON at line {error.lineno}"
        raise ReplayFileError(
            f"cannot replay {path}: {place}{problem}; pass the output of "
            "`miniet check compaction --json`"
        ) from None
    if not found:
        raise ReplayFileError(f"{path} has no counterexample to replay")
    return found


def _history(saved: Any) -> History:
    too_long = ValueError(f"a history has more than {REQUESTS_MAX:,} requests")
    if len(saved) > REQUESTS_MAX:
        raise too_long
    if not saved:
        raise ValueError("its history is empty")
    history = normalized(map(_decode, saved))
    parts = [part for request in history for part in _parts(request)]
    opened = [each for each in parts if isinstance(each, OpenWatcher)]
    watcher_count = sum(each.count for each in opened)
    puts = [each for each in parts if isinstance(each, Put)]
    if len(parts) - len(puts) - len(opened) + watcher_count > REQUESTS_MAX:
        raise too_long
    if len(puts) > PUTS_MAX:
        raise ValueError(f"a history has more than {PUTS_MAX:,} puts")
    if len({each.watcher_id for each in opened}) < len(opened):
        raise ValueError("two watchers have the same id")
    if watcher_count * sum(len(p.key) + len(p.value) for p in puts) > WATCHED_BYTES_MAX:
        raise ValueError(f"watchers could get more than {WATCHED_BYTES_MAX >> 20} MiB")
    for position, request in enumerate(history):
        if isinstance(request, Grant) and request.ttl_s < _TTL_S_MIN:
            raise ValueError(
                f"history[{position}]: Grant.ttl_s must be at least {_TTL_S_MIN}"
            )
    return history


def _parts(request: Request | Compare) -> Iterator[Request | Compare]:
    yield request
    if isinstance(request, Txn):
        for each in (*request.compare, *request.success, *request.failure):
            yield from _parts(each)


def _decode(saved: Any, depth: int = 0) -> Any:
    if depth > NESTING_MAX:
        raise ValueError(f"txns are nested more than {NESTING_MAX} deep")
    if not isinstance(saved, dict) or saved.get("type") not in _KINDS:
        raise ValueError(f"{saved!r:.80} is not a request")
    kind = _KINDS[saved["type"]]
    names = {each.name for each in fields(kind)}
    values = {name: value for name, value in saved.items() if name != "type"}
    for name, value in values.items():
        if name not in names:
            raise ValueError(f"{kind.__name__} cannot have {name:.80}={value!r:.80}")
        if kind is Txn and isinstance(value, list):
            values[name] = tuple(_decode(each, depth + 1) for each in value)
    for each in fields(kind):
        if each.default is MISSING and each.name not in values:
            raise ValueError(f"a {kind.__name__} lacks its {each.name!r}")
    return kind(**values)
