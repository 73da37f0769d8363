"""The command line: one module per command, imported only when the command runs.

So `miniet serve` starts without the libraries that the reports need.
"""

import sys
from importlib import import_module

from miniet.deprecated import keep_old_names

COMMANDS = {
    "serve": "Run an etcd v3 server.",
    "cluster": "Run several members on this machine, to stop and start them.",
    "memory": "Show what an etcd holds: counts, Python, Go, the process.",
    "predict": "Say what a Go etcd would hold under a load.",
    "doctor": "Say what stops an etcd or holds its memory, and what to do.",
    "keys": "Say which keys hold an etcd's space and memory, by prefix.",
    "lab": "Run an experiment on etcd's memory and report what it shows.",
    "observe": "Join a cluster as a learner; show what its traffic costs.",
}
"""Modules of this package and their help lines; each module has a `command`."""

_HEAD = """\
Usage: miniet [OPTIONS] COMMAND [ARGS]...

  A real etcd v3 server in Python whose memory is visible.

Options:
  --version   Show the version and exit.
  -h, --help  Show this message and exit.

Commands:"""


def overview() -> str:
    """Return the text of `miniet --help`."""
    return _HEAD + "".join(f"\n  {name:9}{line}" for name, line in COMMANDS.items())


def run() -> None:
    """Run the program `miniet`."""
    if sys.argv[1:] in (["-h"], ["--help"]):  # importing click would double its time
        sys.stdout.write(f"{overview()}\n")
    else:
        import_module(f"{__name__}.group").main(prog_name="miniet")


keep_old_names(globals())
