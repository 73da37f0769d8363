"""The commands in the table of the article's claims."""

import re

import pytest

from tests.docs.examples import ROOT
from tests.docs.test_examples import run

SHOWS = {
    "case-study": "The raft log is the cause",
    "write-path": "unstable log and the WAL buffer hold the entry only until",
    "raft-log": "grows until a snapshot truncates it",
    "slow-follower": "the follower needed a snapshot",
    "tree-index": "A key of 256 B",
    "backend": "A restart makes the backend resident",
    "watchers": "1,280 events are queued",
    "watchers --emulate=3.4.9": "10,240 events are queued",
    "leases": "A lease takes",
    "expensive-range": "etcd needs 2 times the response size",
}
PAGE = (ROOT / "docs/etcd-memory.md").read_text("utf-8")
COMMANDS = set(re.findall(r"(?m)^\|.*\| `(miniet .*?)` \|", PAGE))


def expected(command):
    arguments = command.removeprefix("miniet lab run ")
    return SHOWS.get(arguments) or SHOWS[arguments.split()[0]]


def test_every_command_has_an_expected_result():
    assert set(map(expected, COMMANDS)) == set(SHOWS.values())


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("command", sorted(COMMANDS))
def test_command_shows_its_subject(command, tmp_path):
    printed = run([*command.split(), "--scale=0.02"], tmp_path)
    assert expected(command) in " ".join(printed.split())
