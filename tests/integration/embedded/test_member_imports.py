"""Where the members of a `miniet.Cluster` import their modules from."""

import os
import subprocess
import sys

import pytest

import miniet
from miniet.embedded.cluster.cluster import MINIET


@pytest.mark.extended
def test_member_ignores_modules_in_the_working_directory(tmp_path, monkeypatch):
    for name in ("secrets", "queue", "miniet"):
        (tmp_path / f"{name}.py").write_text(f"raise SystemExit('ran {name}.py')")
    cluster = miniet.Cluster(1)
    monkeypatch.chdir(tmp_path)

    with cluster:
        assert cluster.client().status().leader


def test_member_command_finds_a_miniet_that_is_not_installed(tmp_path):
    # -S skips the .pth file of an editable install; the dependencies stay importable.
    packages = [path for path in sys.path if path.endswith("-packages")]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(packages)}
    command = [sys.executable, "-S", *MINIET[1:], "--help"]

    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True
    )

    assert done.returncode == 0, done.stderr
    assert "--data-dir" in done.stdout
