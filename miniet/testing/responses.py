"""Responses as lines of text. Two responses are equal if their lines are."""

from dataclasses import replace
from math import inf
from typing import Any

from miniet.common.keys import key_text
from miniet.testing.api import (
    Answer,
    Change,
    DeleteAnswer,
    Done,
    HashAnswer,
    Outcome,
    ProgressAnswer,
    PutAnswer,
    RangeAnswer,
    Reason,
    SizeAnswer,
    TxnAnswer,
    WatchAnswer,
    padded_number,
)


def describe(outcome: Outcome) -> list[str]:
    """Return the parts of a response that are compared, as lines of text."""
    match outcome:
        case None:
            return ["success"]
        case str():
            return [outcome]
        case Reason():
            return [f"error: {outcome.value}"]
        case Done():
            return [f"success at revision {outcome.revision}"]
        case HashAnswer():
            return [f"hash {outcome.hash}, compact revision {outcome.compact_revision}"]
        case SizeAnswer():
            bound = "at most " * outcome.is_limit
            return [f"a database of {bound}{outcome.size_bytes:,} bytes"]
        case WatchAnswer():
            lines = [_event(*each) for each in outcome.events]
            if outcome.compact_revision:
                lines.append(f"canceled, compact revision {outcome.compact_revision}")
            return lines or ["no events"]
        case ProgressAnswer():
            lines = [_event(*outcome.event), f"progress at revision {outcome.revision}"]
            return lines[::-1] if outcome.is_early else lines
    first, *rest = _answer(outcome)
    return [f"{first} at revision {outcome.revision}", *rest]


def with_ties_as_in(actual: Outcome, expected: Outcome) -> Outcome:
    """Return `expected`, with equally ranked range results ordered as in `actual`."""
    match expected, actual:
        case RangeAnswer(ties=[_, *_]) as ours, RangeAnswer() as theirs:
            places = {pair.key: place for place, pair in enumerate(theirs.pairs)}
            pairs = [
                pair
                for tie in ours.ties
                for pair in sorted(tie, key=lambda pair: places.get(pair.key, inf))
            ]
            return replace(ours, pairs=pairs[: len(ours.pairs)])
        case TxnAnswer() as txn, TxnAnswer() as other:
            if len(txn.answers) == len(other.answers):
                answers: Any = map(with_ties_as_in, other.answers, txn.answers)
                return replace(txn, answers=[*answers])
    return expected


def _answer(answer: Answer) -> list[str]:
    match answer:
        case RangeAnswer():
            more = " (more)" if answer.more else ""
            return [f"count {answer.count}{more}", *map(_pair, answer.pairs)]
        case PutAnswer():
            return ["put", *([_pair(answer.previous)] if answer.previous else [])]
        case DeleteAnswer():
            return [f"deleted {answer.deleted}", *map(_pair, answer.previous)]
    parts = [f"  {line}" for each in answer.answers for line in _answer(each)]
    return ["SUCCESS" if answer.succeeded else "FAILURE", *parts]


def _event(change: Change, previous: Change | None) -> str:
    after = f", previously {_pair(previous)}" if previous else ""
    if change.is_deletion:
        return f"DELETE {_text(change.key)} (mod {change.revision}){after}"
    return f"PUT {_pair(change)}{after}"


def _text(data: bytes) -> str:
    number = padded_number(data)
    return f"{number} in {len(data)} digits" if number else key_text(data, len(data))


def _pair(pair: Change) -> str:
    lease = f", lease {pair.lease}" if pair.lease else ""
    return (
        f"{_text(pair.key)}={_text(pair.value or b'')} "
        f"(create {pair.create_revision}, mod {pair.revision}, "
        f"version {pair.version}{lease})"
    )
