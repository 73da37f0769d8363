"""Scales the number of examples in a property test to the Hypothesis profile."""

from hypothesis import Phase, settings

_USUAL = 100  # Hypothesis's default `max_examples`, which the default profile keeps


def effort(examples: int, steps: int = 50, *, shrink: bool = True) -> settings:
    """Return the Hypothesis settings for a test or a state machine.

    Args:
        examples: the number of examples in the default profile. Other profiles scale it
            in proportion to their `max_examples`.
        steps: rules per example, for a state machine.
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
