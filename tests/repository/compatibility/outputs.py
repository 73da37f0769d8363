"""Runs the installed miniet's commands, and reads their JSON."""

from click.testing import CliRunner

from miniet.cli.group import main


def run(line):
    """Run a miniet command in this process."""
    return CliRunner().invoke(main, line.split(), catch_exceptions=False)


def walk(value, path=""):
    """Yield the path and value of each node of a JSON document."""
    yield path, value
    if isinstance(value, dict):
        for key, part in value.items():
            yield from walk(part, f"{path}.{key}")
    elif isinstance(value, list):
        for index, part in enumerate(value):
            yield from walk(part, f"{path}[{index}]")
