import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest

from miniet.common.directories import make_directory
from tests.support.crash_files import Disk


@pytest.mark.parametrize("seed", range(8))
def test_new_directories_survive_a_power_failure(tmp_path: Path, seed: int) -> None:
    root = tmp_path / "root"
    root.mkdir()
    disk = Disk(root)
    with disk.watched():
        make_directory(root / "data" / "member" / "snap", sync=True)
    left = disk.left(tmp_path / "left", Random(seed))
    disk.close()
    assert (left / "data" / "member" / "snap").is_dir()


def test_next_process_removes_only_abandoned_temporary_directories(tmp_path):
    program = """
import sys
from miniet.common.directories import TemporaryDirectory
directory = TemporaryDirectory()
print(directory.name, flush=True)
sys.stdin.read()
"""

    def start():
        process = subprocess.Popen(
            [sys.executable, "-c", program],
            env=os.environ | {"TMPDIR": str(tmp_path)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        return stack.enter_context(process), Path(process.stdout.readline().strip())

    with ExitStack() as stack:
        (_, alive), (killed, abandoned) = start(), start()
        killed.kill()
        killed.wait()
        copy = shutil.copytree(abandoned, tmp_path / "miniet-copy")
        (foreign := tmp_path / "miniet-checkout").mkdir()
        _, new = start()
        assert {*tmp_path.iterdir()} == {alive, copy, foreign, new}
    assert {*tmp_path.iterdir()} == {copy, foreign}
