"""How much the property tests do."""

from hypothesis import Phase, settings

_USUAL = 100  # hypothesis' own number, which the default profile leaves alone


def effort(examples: int, steps: int = 50, *, shrink: bool = True) -> settings:
    """Return settings of a test or a machine.

    Args:
        examples: in the default profile; the others do that many times more.
        steps: rules per example, for a machine.
        shrink: False for a test that shrinks its own failures.
    """
    share = settings().max_examples / _USUAL
    skipped = {Phase.explain} if shrink else {Phase.explain, Phase.shrink}
    return settings(
        max_examples=round(examples * share),
        stateful_step_count=steps,
        phases=[phase for phase in settings().phases if phase not in skipped],
        report_multiple_bugs=False,
    )
