"""Option types that accept `100k`, `1e6` and `5m`, or that hide their range."""

from contextlib import suppress
from typing import Any

import click

from miniet.common.units import parse_count, parse_seconds, parse_size, size


class Count(click.IntRange):
    """A whole number in a range, such as `1,000`, `100k` or `1e6`."""

    def _describe_range(self) -> str:
        return "" if self.min is None else super()._describe_range()

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Any:
        try:
            return super().convert(parse_count(str(value)), param, ctx)
        except ValueError as error:
            self.fail(f"{error}.", param, ctx)


class Duration(click.FloatRange):
    """A duration such as `90s` or `5m`, converted to units of `unit_s` seconds.

    A bare number is already in those units: if `unit_s` is 60, `5` and `5m` both give
    5.
    """

    def __init__(self, unit_s: float = 1, *, least: float | None = 0) -> None:
        super().__init__(min=least)
        self._unit_s = unit_s

    def _describe_range(self) -> str:
        return ""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Any:
        with suppress(ValueError):
            return super().convert(float(value), param, ctx)
        try:
            return parse_seconds(str(value), self._unit_s) / self._unit_s
        except ValueError as error:
            self.fail(f"{error}.", param, ctx)


class Size(click.IntRange):
    """A number of bytes in a range, such as `512MiB` or `2Gi`."""

    name = "size"

    def __init__(self, least: int, most: int = 1 << 50) -> None:
        super().__init__(least, most)
        self._least, self._most = least, most

    def _describe_range(self) -> str:
        return ""

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Any:
        try:
            count = parse_size(str(value))
        except ValueError as error:
            self.fail(f"{error}.", param, ctx)
        if count < self._least:
            self.fail(f"{value!r} is less than {size(self._least)}.", param, ctx)
        if count > self._most:
            self.fail(f"{value!r} is more than {size(self._most)}.", param, ctx)
        return count


def hide_bounds(bounded: click.IntRange) -> Any:
    """Return a type that converts like `bounded`, without `[1<=x<=7]` in the help."""

    def integer(value: Any) -> int:
        number: int = bounded.convert(value, None, None)
        return number

    return integer
