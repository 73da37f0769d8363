"""Formats the failures of the tests in `compaction/` like `miniet check compaction`.

A test that plays a history calls `require`. A test that drives a `Store` notes what it
does in `TRACE`; `conftest.py` prints the trace of Hypothesis's smallest example.
"""

import re
import traceback
from contextlib import contextmanager
from itertools import groupby
from pathlib import Path

from miniet.clock import monotonic
from miniet.testing.api import Compact, Txn
from miniet.testing.counterexample import counterexample_text, violation_text
from miniet.testing.etcdctl import line
from miniet.testing.properties import Property
from miniet.testing.shrinking import Shrinker

SHRINKING_S = 10
"""The time limit for shrinking a failure; short, because one bug fails many tests."""
_COLUMNS_MAX = 160
_ROOT = Path(__file__).parents[2]
_EXAMPLE = re.compile(r"(Falsifying|Failing) [\w ]+: \w")
_REDUNDANT = re.compile(
    r"(Falsifying|Failing) [\w ]+:$|state = \w+\(\)$|state\.\w+\(|\s*You can reproduce"
)
"""Matches the Hypothesis output that a report omits.

That is the replay blob, and a state machine's steps, which the trace already shows.
"""


class Counterexample(AssertionError):
    """A failure whose message is the complete report."""


def require(history, violations, setup, explain=lambda history: []):
    """If `violations(history)` yields a violation, shrink the history and fail.

    `explain` returns additional report lines about the shrunk history.
    """

    def attempt(candidate):
        return next(violations(candidate), None)

    # Reuse the first report. Hypothesis reruns a failing example, which might then pass
    # because the server's timing differs.
    if report := TRACE.reports.get(example := repr((history, setup))):
        raise Counterexample(report)
    if found := attempt(history):
        shrinker, deadline_s = Shrinker(found, attempt), monotonic() + SHRINKING_S
        for _ in shrinker.fully():
            if monotonic() > deadline_s:
                break
        notes = [*explain(shrinker.violation.history), f"With {setup}"]
        if shrinker.violation.property is Property.AVAILABILITY:
            notes.append("An exception or a failed internal check counts as a crash.")
        TRACE.reports[example] = violation_text(shrinker.violation, notes)
        raise Counterexample(TRACE.reports[example])


class Trace:
    """A log of the operations that the current example has run on a store."""

    def __init__(self):
        self.entries = []
        self.reports = {}  # failure reports of the current test, by example

    def begin(self, setup):
        self.entries = [(None, f"# A store with {setup}.")]

    def write(self, operations, revision):
        request = operations[0] if len(operations) == 1 else Txn((), tuple(operations))
        self.entries.append((request, revision))

    def compact(self, revision):
        self.entries.append((Compact(revision), None))

    @contextmanager
    def reading(self, request, remark=None):
        """Log a read only if its check fails, since reads do not change the store."""
        try:
            yield
        except Exception:
            if remark:
                self.note(remark)
            self.entries.append((request, None))
            raise

    def note(self, text):
        """Log an action that has no client command, such as one compaction step."""
        self.entries.append((None, f"# {text}"))

    def lines(self):
        """Return the logged commands, abbreviating long runs of similar ones."""
        lines = []
        for _, group in groupby(self.entries, _subject):
            first, *rest = (_line(*entry) for entry in group)
            if rest[-1:] == [first]:
                rest = [f"# ... {len(rest) + 1} times in all"]
            elif len(rest) > 2:
                rest = [f"# ... {len(rest)} more like it, up to: {rest[-1]}"]
            lines += [first, *rest]
        return lines


TRACE = Trace()


def _subject(entry):
    request, detail = entry
    return (
        detail if request is None else (type(request), getattr(request, "key", entry))
    )


def _line(request, detail):
    if request is None:
        return detail
    return _cut(line(request)) + (f"  # revision {detail}" if detail else "")


def _cut(text, columns=_COLUMNS_MAX):
    return text if len(text) <= columns else f"{text[:columns]}..."


def traced_report(test_name, error):
    """Return the failure report for an error raised after the operations in `TRACE`."""
    sentence = test_name.removeprefix("test_").replace("_", " ").capitalize()
    frames = traceback.extract_tb(error.__traceback__)
    frames = [each for each in frames if each.filename != __file__]
    check = [each for each in frames if "tests/property/" in each.filename][-1]
    # Drop pytest's "+ where ..." lines, which print whole objects.
    details = [
        each for each in str(error).splitlines()[1:] if each[:2] not in ("", " +")
    ]
    return counterexample_text(
        f"{sentence}.",
        TRACE.lines(),
        [check.line, f"at {_place(check)}"],
        [describe_error(error), *map(_cut, details)],
        [*drawn_example(error), "Pass --full-trace for the traceback and uncut lines."],
    )


def drawn_example(error):
    """Return Hypothesis's arguments, one per line, and the test's own `note`s."""
    lines = []
    for note in getattr(error, "__notes__", ()):
        if _EXAMPLE.match(note):
            note = re.sub(r"  # or any other generated value", "", note)
            note = re.sub(r"\n {4}( +|(?=[])}]))", " ", note)
            lines += [_cut(each, 3 * _COLUMNS_MAX) for each in note.splitlines()]
        elif not _REDUNDANT.match(note):
            lines += note.splitlines()
    return lines


def describe_error(error):
    """Return an exception and its origin as one line."""
    origin = traceback.extract_tb(error.__traceback__)[-1]
    said = str(error).partition("\n")[0] or origin.line
    return f"{type(error).__name__}: {_cut(said)} ({_place(origin)})"


def _place(frame):
    return f"{frame.filename.removeprefix(f'{_ROOT}/')}:{frame.lineno}"
