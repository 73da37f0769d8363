"""`miniet cluster` as it is typed."""

import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.embedded.cluster.ports import free_ports


@contextmanager
def running(directory: Path, *flags: str) -> Iterator[subprocess.Popen[str]]:
    """Run the command with one member, on free ports that its directory names."""
    directory.mkdir()
    client, peer = free_ports(2)
    address = {"name": "one", "client_port": client, "peer_port": peer}
    (directory / "cluster.json").write_text(json.dumps([address]))
    command = [sys.executable, "-m", "miniet", "cluster", "--members=1"]
    with subprocess.Popen(
        [*command, f"--data-dir={directory}", *flags],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        bufsize=1,
        # What runs in the background is started with this signal ignored.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


def read_until(process: subprocess.Popen[str], pattern: str) -> list[str]:
    """Read lines up to one that matches, and return what the groups have found."""
    assert process.stdout is not None
    seen = []
    for line in process.stdout:
        seen.append(line)
        if found := re.search(pattern, line):
            return list(found.groups())
    raise AssertionError(f"no line matches {pattern}:\n{''.join(seen)}")


@pytest.mark.extended
def test_command_prints_each_event_and_stops_all_members_on_ctrl_c(
    tmp_path: Path,
) -> None:
    with running(tmp_path / "data", "--snapshot-count", "100") as process:
        assert process.stdin is not None
        (pid,) = read_until(process, r"one serves http://127.0.0.1:\d+ \(process (\d+)")
        flags = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
        assert flags[flags.index("--snapshot-count") + 1] == "100"
        read_until(process, "ETCDCTL_ENDPOINTS=127.0.0.1")
        read_until(process, r"one is the leader in term \d+")
        process.stdin.write("stop one\n")
        read_until(process, "one is stopped")
        read_until(process, "the cluster has no leader")
        process.stdin.write("halt\n")
        read_until(process, "type an action .stop, start, .* and a member .one")
        process.stdin.write("start one\n")
        read_until(process, "one is running")
        process.send_signal(signal.SIGINT)
        read_until(process, "all members stopped")
        assert process.wait(20) == 0
        assert not Path(f"/proc/{pid}").exists()


def test_user_cannot_pass_a_flag_that_the_cluster_sets_for_each_member() -> None:
    result = CliRunner().invoke(main, ["cluster", "--listen-client-urls=http://x"])
    assert result.exit_code == 1
    assert result.stderr == (
        "miniet: the cluster sets --listen-client-urls for each member; "
        "do not pass this flag\n"
    )


def test_data_dir_with_a_different_member_count_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text("[]")
    result = CliRunner().invoke(main, ["cluster", f"--data-dir={tmp_path}"])
    assert result.exit_code == 1
    assert "has the data of 0 members, not of 3" in result.stderr
    assert os.listdir(tmp_path) == ["cluster.json"]
