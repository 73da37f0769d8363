"""Commands write their files for the owner only, and print no password of a URL."""

import stat

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main


@pytest.mark.parametrize(
    "words",
    [
        "doctor {} --html",
        "memory show {} --html",
        "memory capture {}",
        "record {} --for=1s --interval=1s --output",
    ],
)
def test_output_file_becomes_private(tmp_path, words):
    path = tmp_path / "output"
    path.touch()
    path.chmod(0o644)
    with miniet.Server() as server:
        url = f"http://me:hunter2@{server.endpoint}"
        result = CliRunner().invoke(main, [*words.format(url).split(), str(path)])
    assert path.stat().st_size, result.output
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert "hunter2" not in result.output + path.read_text()


def test_check_does_not_repeat_the_password_of_a_refused_endpoint():
    words = ["check", "compaction", "http://me:hunter2@127.0.0.1:1"]
    output = CliRunner().invoke(main, words).output
    assert "http://127.0.0.1:1 looks like an endpoint" in output
