"""The table of findings, made from the rules themselves.

What must be known for a finding is tried out: every figure of a reading that leads to
it is taken away in turn, and is needed if the rule then cannot judge.
"""

from collections.abc import Iterator, Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from miniet.doctor.diagnosis import diagnose
from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from tests.advice.situations import SITUATIONS
from tests.unit.report.ill_members import ROWS, Row

README = Path(__file__).parent / "README.md"
_PARTS = ("go", "process", "health", "files", "traced")
_HEAD = """\
# What the doctor finds, and who has followed its advice

Each finding with the figures without which it is not made, and the servers on which
`test_advice.py` builds the situation, does what the doctor says and sees it gone.
Written by `python -m tests.advice`.

| Finding | For example | Must be known | Followed on |
|---|---|---|---|
"""


def table() -> str:
    """Return the whole page."""
    seen: dict[str, Row] = {}
    for row in ROWS:
        seen.setdefault(row.kind, row)
    return _HEAD + "".join(
        f"| `{kind}` | {_title(row)} | {', '.join(_needs(row))} | {_servers(kind)} |\n"
        for kind, row in seen.items()
    )


def _title(row: Row) -> str:
    [finding] = diagnose(row.capture, row.prediction).findings
    return finding.title


def _needs(row: Row) -> Sequence[str]:
    """Return what the finding rests on, by taking it away."""
    return [
        name
        for name, reading in _without(row.capture)
        if all(
            finding.kind != row.kind
            for finding in diagnose(reading, row.prediction).findings
        )
        and diagnose(reading, row.prediction).not_judged
    ]


def _without(capture: Capture) -> Iterator[tuple[str, Capture]]:
    for count in fields(Counts):
        yield count.name, replace(capture, unseen=(count.name,))
    for flag in capture.flags:
        rest = {name: text for name, text in capture.flags.items() if name != flag}
        yield f"`--{flag}`", replace(capture, flags=rest)
    for part in _PARTS:
        if getattr(capture, part) is not None:
            without: dict[str, Any] = {part: None}
            yield part, replace(capture, **without)


def _servers(kind: str) -> str:
    """Return the servers on which a situation of this kind is tried."""
    found = {
        server: None
        for situation in SITUATIONS
        if situation.kind == kind
        for server in situation.servers
    }
    names = [server if server == "miniet" else f"etcd {server}" for server in found]
    return ", ".join(names) or "**nowhere yet**"
