"""Runs the scripts about majorities."""

from miniet.raft import NO_LIMIT
from miniet.raft.quorum import committed_index, vote_result
from tests.support.datadriven import Directive


def quorum(directive: Directive) -> str:
    """Say how a vote stands, or what is committed, with a drawing of the indexes."""
    voters = _ids(directive, "cfg")
    if directive.command == "vote":
        votes = dict(zip(voters, directive.arguments.get("votes", ()), strict=True))
        answers = {each: vote == "y" for each, vote in votes.items() if vote != "_"}
        return f"Vote{vote_result(voters, answers).name.capitalize()}\n"
    assert directive.command == "committed"
    known = dict(zip(voters, directive.arguments.get("idx", ()), strict=True))
    indexes = {each: int(index) for each, index in known.items() if index != "_"}
    index = committed_index(voters, indexes)
    shown = "∞" if index == NO_LIMIT else str(index)
    return f"{_drawing(sorted(voters), indexes)}{shown}\n"


def _ids(directive: Directive, key: str) -> list[int]:
    values = directive.arguments.get(key, ())
    return [int(value) for value in values if value not in ("", "zero")]


def _drawing(ids: list[int], indexes: dict[int, int]) -> str:
    """Draw a bar per voter: how many others have a lower index."""
    if not ids:
        return "<empty majority quorum>"
    order = sorted(ids, key=lambda each: (indexes.get(each, 0), each))
    lengths: dict[int, int] = {}
    for position, each in enumerate(order):
        before = order[position - 1] if position else each
        is_higher = indexes.get(each, 0) > indexes.get(before, 0)
        lengths[each] = position if is_higher else lengths.get(before, 0)
    lines = [" " * len(ids) + "    idx"]
    for each in ids:
        bar = "x" * lengths[each] + ">" if each in indexes else "?"
        index = indexes.get(each, 0)
        lines.append(f"{bar:<{len(ids) + 1}} {index:>5}    (id={each:x})")
    return "\n".join(lines) + "\n"
