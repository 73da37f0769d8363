"""`Output`: a file that a command writes, and the check that protects other files.

A forgotten argument turns an input into an output, as in `doctor --html backup.db
etcd.log`. So a command writes only to a new file, an empty one, or one of its format.
"""

import re
from pathlib import Path
from typing import Any

import click

from miniet.common.terminal import escape

_HEAD_BYTES = 1024


class Output(click.Path):
    """The path of a file in one format.

    Args:
        what: the format's name in an error, such as "an HTML page".
        start: a regular expression for the first bytes of such a file.
        is_reread: the command also reads the file, so a pipe or a device cannot work.
    """

    def __init__(self, what: str, start: bytes, *, is_reread: bool = False) -> None:
        super().__init__(dir_okay=False, writable=True, path_type=Path)
        self._what, self._is_reread = what, is_reread
        self._start = re.compile(start, re.DOTALL)

    @classmethod
    def of_json(cls, name: str) -> Output:
        """Return the type for a JSON file whose first field is `"format": name`."""
        return cls(f"a {name}", rb'\s*\{\s*"format":\s*"%b"' % name.encode())

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Path:
        if not value:
            self.fail("the file name is empty.", param, ctx)
        super().convert(value, param, ctx)
        if not self._may_write(path := Path(value)):
            self.fail(
                f"{escape(str(path))} exists and is not {self._what}, so it will not "
                "be overwritten. Nothing was changed. Choose another output path.",
                param,
                ctx,
            )
        return path

    def _may_write(self, path: Path) -> bool:
        if not path.is_file():
            return not (self._is_reread and path.exists())
        with path.open("rb") as file:
            head = file.read(_HEAD_BYTES)
        return not head or bool(self._start.match(head))


HTML = Output("an HTML page", rb"(?i)(\xef\xbb\xbf)?\s*<(!doctype\s+)?html")
PNG = Output("a PNG image", rb"\x89PNG")
TRACEMALLOC = Output("a tracemalloc snapshot", rb"\x80.{,16}tracemalloc.{,8}Snapshot")
