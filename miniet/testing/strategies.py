"""`histories`: the generator as a Hypothesis strategy."""

from hypothesis import strategies as st

from miniet.testing.api import History
from miniet.testing.generator import Generator


@st.composite
def histories(
    draw: st.DrawFn, *, min_steps: int = 1, max_steps: int = 40, restarts: bool = True
) -> History:
    """Draw a list of requests for an empty server.

    Args:
        min_steps, max_steps: a step is a request, with the reads that check it.
        restarts: include restarts and kills.
    """
    generator = Generator(
        lambda count: draw(st.integers(0, count - 1)), restarts=restarts
    )
    # As elements of a list, whole steps can be deleted when Hypothesis shrinks.
    draw(st.lists(st.builds(generator.step), min_size=min_steps, max_size=max_steps))
    return generator.history
