"""The files that a killed process leaves, recorded at each step of real work.

A kill loses nothing that the kernel has accepted, so a copy of the directory is exact.
For power failures, which also lose unsynced data, see `crash_files.py`.
"""

import os
import shutil
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from pkgutil import resolve_name
from traceback import walk_stack
from unittest.mock import patch

from miniet.common import steps
from tests.support.crash_files import SYNCING, WRITING

_OS_CALLS = (*WRITING, *SYNCING, "open", "remove", "rmdir", "write")
_CALLS = ("builtins.open", "io.open", *(f"os.{n}" for n in _OS_CALLS if hasattr(os, n)))
_open = open  # not intercepted


class Files:
    """A copy of a directory in memory.

    contents: bytes by relative path; None for a directory.
    """

    def __init__(self, root):
        self.contents, self.inodes = {}, {}
        self._read(root, "")

    def _read(self, directory, prefix):
        for entry in sorted(os.scandir(directory), key=lambda each: each.name):
            name = prefix + entry.name
            self.inodes[name] = entry.inode()
            if entry.is_dir():
                self.contents[name] = None
                self._read(entry, f"{name}/")
            # Opening and closing it would release LMDB's lock.
            elif name.endswith("-lock"):
                self.contents[name] = b""
            else:
                with _open(entry, "rb", buffering=0) as file:
                    self.contents[name] = file.read()

    def restore(self, root):
        """Replace the directory `root` with the copy, hard links included."""
        shutil.rmtree(root)
        root.mkdir()
        paths = {}
        for name, content in self.contents.items():
            path = root / name
            if content is None:
                path.mkdir()
            elif (first := paths.setdefault(self.inodes[name], path)) != path:
                path.hardlink_to(first)
            else:
                path.write_bytes(content)

    def changes_since(self, earlier):
        """Describe the difference, such as `renamed a to b`."""
        old, changes = earlier.contents, []
        gone = [name for name in old if name not in self.contents]
        for name, content in self.contents.items():
            moved = [n for n in gone if earlier.inodes[n] == self.inodes[name]]
            if moved and earlier.inodes.get(name) != self.inodes[name]:
                gone.remove(moved[0])
                changes.append(f"renamed {moved[0]} to {name}")
            elif name not in old:
                changes.append(f"created {name}")
            elif content != old[name]:
                changes.append(f"wrote to {name}")
        return ", ".join(changes + [f"removed {name}" for name in gone])


@dataclass
class KillPoint:
    """The files after one change, and the source lines that made it."""

    files: Files
    change: str
    place: str


class KillPoints(list):
    """Each state that a directory goes through while `recording` is active."""

    def __init__(self, root):
        self._root, self._last = root, Files(root)

    @contextmanager
    def recording(self):
        with file_calls(self.look, self.look), work_steps(self.look):
            yield self
        self.look()

    def fullest(self):
        """Return the files of the point with the most files; the latest wins a tie."""
        return max(reversed(self), key=lambda each: len(each.files.contents)).files

    def look(self, *_):
        """Record a kill point if a file has changed.

        Call this after each backend commit, because LMDB's writes are not intercepted.
        """
        files = Files(self._root)
        if files.contents != self._last.contents:
            self.append(KillPoint(files, files.changes_since(self._last), place()))
            self._last = files


@contextmanager
def file_calls(before, after=lambda name: None):
    """Call `before(name)` and `after(name)` around calls that may change a file."""

    def intercept(name, real):
        def call(*arguments, **options):
            before(name)
            result = real(*arguments, **options)
            after(name)
            return result

        return call

    with ExitStack() as stack:
        for name in _CALLS:
            stack.enter_context(patch(name, intercept(name, resolve_name(name))))
        yield


@contextmanager
def work_steps(callback):
    """Call `callback` whenever a multi-step operation yields between steps."""
    steps.add_observer(callback)
    try:
        yield
    finally:
        steps.remove_observer(callback)


def place(frames=None):
    """Format the innermost miniet frames of `frames`, or of the current stack."""
    found = [
        f"{frame.f_code.co_name} ({Path(*module.split('.'))}.py:{line})"
        for frame, line in frames or walk_stack(sys._getframe())
        if (module := frame.f_globals.get("__name__", "")).startswith("miniet.")
        and module not in ("miniet.common.steps", "miniet.common.system")
    ]
    return " < ".join(found[:4])
