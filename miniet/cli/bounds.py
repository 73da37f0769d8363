"""An option type that checks a range without printing it in the help."""

from typing import Any

import click


def hide_bounds(bounded: click.IntRange) -> Any:
    """Return a type that converts like `bounded`, without `[1<=x<=7]` in the help."""

    def integer(value: Any) -> int:
        number: int = bounded.convert(value, None, None)
        return number

    return integer
