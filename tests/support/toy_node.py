"""Run the toy node in a process. This module needs only the standard library."""

import os
import re
import subprocess
import sys

COMMAND = (sys.executable, "-m", "miniet.node")


class ToyNode:
    """A node on a free port, with its temporary files in `directory`."""

    def __init__(self, directory, command=COMMAND):
        self.process = subprocess.Popen(
            [*command, "localhost:0"],
            env=os.environ | {"TMPDIR": str(directory)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self.printed = ""
        self.rows = []
        self.endpoint = self._next(r"Serving on (\S+:\d+)")[1]
        self.columns = re.split(r"  +", self._next(r"entries .*")[0])

    def __enter__(self):
        return self

    def __exit__(self, kind, error, traceback):
        assert self.stop() == 0, self.printed
        if error:
            error.add_note(self.printed)
        assert "Traceback" not in self.printed, self.printed

    def stop(self):
        """Read the rest of the output, and return the exit status."""
        with self.process:
            self.process.terminate()
            self.printed += self.process.stdout.read()
        return self.process.returncode

    def row(self, entries=None):
        """Wait for the next row with this many log entries; sizes are in bytes."""
        count, *cells = self._next(rf" *{entries or '[0-9]+'}  .*")[0].split()
        sizes = [None if cell == "-" else float(cell) * 2**20 for cell in cells]
        self.rows.append(dict(zip(self.columns, [int(count), *sizes], strict=True)))
        return self.rows[-1]

    def row_where(self, condition):
        while not condition(row := self.row()):
            pass
        return row

    def _next(self, pattern):
        for line in self.process.stdout:
            self.printed += line
            if found := re.match(pattern, line):
                return found
        raise AssertionError(f"the toy node has exited:\n{self.printed}")
