"""Run the toy node in a process. This module needs only the standard library."""

import os
import re
import subprocess
import sys

COMMAND = (sys.executable, "-m", "miniet.demo.toy_node")
COLUMNS = ("raft log", "keyIndex", "lease heap", "watchers", "backend")
UNITS = {"B": 1, "KiB": 1 << 10, "MiB": 1 << 20}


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
        self.endpoint = self._next(r"Serving on (\S+:\d+)")[1]

    def __enter__(self):
        return self

    def __exit__(self, *error):
        with self.process:
            self.process.terminate()
            self.printed += self.process.stdout.read()
        assert self.process.returncode == 0, self.printed
        assert "Traceback" not in self.printed, self.printed

    def row(self, entries=None):
        """Wait for the next row with this many log entries; return its sizes."""
        cells = self._next(rf" +{entries or '[0-9]+'} (.*)")[1].split()
        return {
            column: float(number) * UNITS[unit]
            for column, number, unit in zip(
                COLUMNS, cells[::2], cells[1::2], strict=True
            )
        }

    def _next(self, pattern):
        for line in self.process.stdout:
            self.printed += line
            if found := re.match(pattern, line):
                return found
        raise AssertionError(f"the toy node has exited:\n{self.printed}")
