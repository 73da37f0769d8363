"""Finds the entries that no longer match the source, and where to edit each."""

import ast
from collections.abc import Iterable
from difflib import SequenceMatcher
from pathlib import Path

from tests.repository.mutations.mutation import ROOT, Mutation


def stale_entries(mutations: Iterable[Mutation], root: Path = ROOT) -> list[str]:
    """Return a paragraph for each mutation that cannot be applied and run."""
    return [
        f"{place_of(mutation.name, root)}: {mutation.name}: {problem}"
        for mutation in mutations
        for problem in _problems(mutation, root)
    ]


def report(entries: list[str]) -> str:
    """Return the message for stale entries."""
    advice = "Update these mutations, so that each plants its bug in the current code:"
    return "\n\n".join([advice, *entries])


def place_of(literal: str, root: Path = ROOT) -> str:
    """Return the file and line at which the tables have this string."""
    for path in sorted((root / "tests/repository/mutations").rglob("*.py")):
        if literal[:10] in (text := path.read_text()):
            for node in ast.walk(ast.parse(text)):
                if isinstance(node, ast.Constant) and node.value == literal:
                    return f"{path.relative_to(root)}:{node.lineno}"
    return "tests/repository/mutations"


def _problems(mutation: Mutation, root: Path) -> Iterable[str]:
    for test in mutation.tests:
        if not (root / test.partition("::")[0]).exists():
            yield f"`tests` names {test}, which does not exist"
    file, old = mutation.file, mutation.old
    if not (root / file).exists():
        yield f"`file` names {file}, which does not exist"
        return
    text = (root / file).read_text()
    if old not in text:
        number, closest = _closest(old, text)
        yield (
            f"`old` is not in {file}\n  old:     {old.strip()!r}\n"
            f"  closest: {closest!r} ({file}:{number})"
        )
    elif (count := text.count(old)) > 1:
        yield f"`old` occurs {count} times in {file}; add context\n  old: {old!r}"
    elif mutation.new == old:
        yield "`new` equals `old`"
    else:
        try:
            ast.parse(mutation.mutated(text))
        except SyntaxError as error:
            yield f"`new` causes a syntax error at {file}:{error.lineno}: {error.msg}"


def _closest(old: str, text: str) -> tuple[int, str]:
    lines, length = text.split("\n"), old.strip().count("\n") + 1
    pieces = ("\n".join(lines[n : n + length]).strip() for n in range(len(lines)))
    return max(
        enumerate(pieces, 1),
        key=lambda each: SequenceMatcher(None, each[1], old.strip()).ratio(),
    )
