"""The text of a counterexample, ready for a bug report."""

from collections.abc import Sequence
from itertools import takewhile

from miniet.common.terminal import escape
from miniet.testing.etcdctl import PREAMBLE, commands
from miniet.testing.known_issues import KnownIssue
from miniet.testing.properties import Violation

_COMMANDS_MAX = 20
_RESPONSE_LINES_MAX = 5


def violation_text(
    violation: Violation, notes: Sequence[str] = (), *, is_whole: bool = False
) -> str:
    """Format a violation as a counterexample. With `is_whole`, show every command."""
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
    pairs = zip(expected, actual, strict=False)
    equal_count = len([*takewhile(lambda pair: pair[0] == pair[1], pairs)])
    is_long = max(len(expected), len(actual)) > _RESPONSE_LINES_MAX
    skipped = max(equal_count - 1, 0) if is_long else 0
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


def _response(label: str, lines: Sequence[str], skipped: int) -> list[str]:
    shown = [f"({skipped} equal lines)"] * bool(skipped) + [*lines[skipped:]]
    if (extra := len(shown) - _RESPONSE_LINES_MAX) > 0:
        shown[_RESPONSE_LINES_MAX - 1 :] = [f"({extra + 1} more lines)"]
    return [f"{'' if n else label:10}{line}" for n, line in enumerate(shown)]
