"""Present the steps of a finding: preconditions, commands, then side effects."""

from collections.abc import Iterator, Sequence

from miniet.common.commands import ENDPOINT_VARIABLE, script
from miniet.diagnosis.doctor.finding import How, Step
from miniet.report.document import Block, Command, Paragraph

_INTRODUCTIONS = {
    How.RUN: "",
    How.RUN_AT_SERVER: "On the server's host:",
    How.START_WITH: "Start the server with:",
}
_SET_ENDPOINT = (
    f"Set {ENDPOINT_VARIABLE} to the client URL of the diagnosed member, and add your "
    "TLS flags."
)


def step_blocks(steps: Sequence[Step], price: str = "") -> Iterator[Block]:
    """Yield the steps of a fix, then one paragraph with their side effects.

    Args:
        price: sentences on the cost of the steps, which end that paragraph.
    """
    hint = _SET_ENDPOINT
    for group in _groups(steps):
        first, texts = group[0], [step.text for step in group]
        if first.how is How.BY_HAND:
            yield Paragraph(" ".join([first.precondition, *texts]).strip())
            continue
        before = [first.precondition, first.place or _INTRODUCTIONS[first.how]]
        if any(ENDPOINT_VARIABLE in text for text in texts):
            before, hint = [hint, *before], ""
        if any(before):
            yield Paragraph(" ".join(filter(None, before)))
        yield Command(script(texts))
        if first.how is How.START_WITH and first.side_effect:
            # Show the restart's side effect here rather than at the end, because the
            # user restarts before the remaining steps.
            yield Paragraph(first.side_effect)
    effects = (step.side_effect for step in steps if step.how is not How.START_WITH)
    after = dict.fromkeys([*effects, price])
    if any(after):
        yield Paragraph(" ".join(filter(None, after)))


def _groups(steps: Sequence[Step]) -> list[list[Step]]:
    """Group the steps that can be pasted together."""
    groups: list[list[Step]] = []
    for step in steps:
        stands_alone = step.precondition or step.how is How.START_WITH
        if stands_alone or not groups or groups[-1][0].how is not step.how:
            groups.append([])
        groups[-1].append(step)
    return groups
