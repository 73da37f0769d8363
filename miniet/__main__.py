"""`python -m miniet`: the command line."""

from miniet.cli import run

run()
