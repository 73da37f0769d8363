"""The text of a counterexample, ready for a bug report."""

import re
from collections.abc import Sequence
from itertools import chain, repeat, takewhile

from miniet.common.terminal import escape
from miniet.testing.etcdctl import PREAMBLE, REPEATS_MIN, commands
from miniet.testing.known_issues import KnownIssue
from miniet.testing.properties import Violation

_COMMANDS_MAX = 20
_RESPONSE_LINES_MAX = 5
_LINE_CHARACTERS_MAX = 2000
_KEPT_CHARACTERS = 80
_REPEATED = re.compile(rf"(\\x..|\\\\|.)\1{{{REPEATS_MIN - 1},}}+")
"""A long run of one character, or of one escaped byte."""
_ABBREVIATED = (
    "Long values are abbreviated, and commands that need them are commented out. "
    "The exception's attribute `history` has the whole requests."
)


def violation_text(
    violation: Violation, notes: Sequence[str] = (), *, is_whole: bool = False
) -> str:
    """Format a counterexample. With `is_whole`, keep all commands and values."""
    return counterexample_text(
        violation.property.value,
        commands(violation.history),
        violation.expected,
        violation.actual,
        notes,
        is_whole=is_whole,
    )


def issue_notes(issue: KnownIssue | None) -> list[str]:
    """Return the lines that name a known bug."""
    return [f"This matches a known bug: {issue.summary}.", issue.url] if issue else []


def counterexample_text(
    statement: str,
    lines: Sequence[str],
    expected: Sequence[str],
    actual: Sequence[str],
    notes: Sequence[str] = (),
    *,
    is_whole: bool = False,
) -> str:
    """Format the property, the commands, and the last expected and actual responses."""
    if (extra := len(lines) - _COMMANDS_MAX) > 0 and not is_whole:
        lines = [*lines[:5], f"# ... {extra + 1} lines omitted", *lines[6 + extra :]]
    equal_count = _equal_count(expected, actual)
    is_long = max(len(expected), len(actual)) > _RESPONSE_LINES_MAX
    skipped = max(equal_count - 1, 0) if is_long else 0
    if not is_whole:
        expected, actual = ([*map(_with_products, each)] for each in (expected, actual))
        whole = [*lines], expected, actual
        lines = [*map(_short_command, lines)]
        expected, actual = (
            _short_lines(expected, actual),
            _short_lines(actual, expected),
        )
        if (lines, expected, actual) != whole:
            notes = [_ABBREVIATED, *notes]
    text = [
        f"Violated: {statement}",
        "",
        *(f"    {line}" for line in (*PREAMBLE, *lines)),
        "",
        *_response("Expected:", expected, skipped),
        *_response("Actual:", actual, skipped),
        *([""] if notes else []),
        *notes,
    ]
    return "\n".join(map(escape, text))


def _with_products(line: str) -> str:
    """Replace each long run of one byte with an expression such as `('x' * 500)`."""
    return _REPEATED.sub(
        lambda run: f"('{run[1]}' * {len(run[0]) // len(run[1])})", line
    )


def _short_command(line: str) -> str:
    """Abbreviate a comment, or a command with a long value, which then cannot run."""
    command, mark, remark = line.partition("  # ")
    if command.lstrip().startswith("#"):
        command = _abbreviated(command)
    elif max(map(len, re.split(r"[ \\]", command))) > _LINE_CHARACTERS_MAX:
        command = f"# {_abbreviated(command)}"
    return command + mark + _abbreviated(remark)


def _short_lines(lines: Sequence[str], others: Sequence[str]) -> list[str]:
    """Abbreviate each long line, compared with the line of `others` at its place."""
    return [*map(_abbreviated, lines, chain(others, repeat("")))]


def _equal_count(first: Sequence[str], second: Sequence[str]) -> int:
    """Return how many lines or characters are equal before the first difference."""
    pairs = zip(first, second, strict=False)
    return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], pairs))


def _abbreviated(line: str, other: str = "") -> str:
    """Shorten a long line to its ends, and its first difference from `other`."""
    if len(line) <= _LINE_CHARACTERS_MAX:
        return line
    parts, kept, position = [], _KEPT_CHARACTERS, _equal_count(line, other)
    for part in (line[:position], line[position:]):
        gap = f"...({len(part) - 2 * kept:,} characters)..."
        parts.append(part[:kept] + gap + part[-kept:] if len(part) > 3 * kept else part)
    return "".join(parts)


def _response(label: str, lines: Sequence[str], skipped: int) -> list[str]:
    shown = [f"({skipped} equal lines)"] * bool(skipped) + [*lines[skipped:]]
    if (extra := len(shown) - _RESPONSE_LINES_MAX) > 0:
        shown[_RESPONSE_LINES_MAX - 1 :] = [f"({extra + 1} more lines)"]
    return [f"{'' if n else label:10}{line}" for n, line in enumerate(shown)]
