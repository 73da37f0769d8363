"""A command replaces only an empty file, or one of the format that it writes."""

import os
import pickle

import click
import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.cli.outputs import HTML, Output
from tests.repository.docs.cli import all_commands

COMMANDS = {
    "capture": "memory capture {endpoint} {output}",
    "tracemalloc": "memory capture {endpoint} {output}.json --tracemalloc {output}",
    "html": "memory {endpoint} --html {output}",
    "record": "record {endpoint} -o {output} --for=0.1 --interval=0.1",
}
OTHER_FILES = [
    b"notes\n",
    b'{"format": "miniet evidence", "capture": {"format": "miniet capture"}}',
    b'{"format":"miniet recording","version":12}\n',
    pickle.dumps({"model": [1, 2]}),
    bytes(4096),
]


def run(line, **values):
    return CliRunner().invoke(main, [word.format(**values) for word in line.split()])


def assert_refused(line, output, **values):
    before = output.read_bytes(), output.stat().st_mode, os.listdir(output.parent)
    result = run(line, output=output, **values)
    assert result.exit_code == 2
    assert "Nothing was changed" in " ".join(result.stderr.split())
    after = output.read_bytes(), output.stat().st_mode, os.listdir(output.parent)
    assert after == before


@pytest.mark.parametrize("name", COMMANDS)
def test_file_of_another_format_is_not_replaced(etcd, tmp_path, name):
    output = tmp_path / "output.html"  # the name proves nothing
    etcd.save(output)
    for content in output.read_bytes(), *OTHER_FILES:
        output.write_bytes(content)
        assert_refused(COMMANDS[name], output, endpoint=etcd.endpoint)


@pytest.mark.extended
@pytest.mark.parametrize("name", COMMANDS)
def test_only_the_same_output_replaces_a_file(tmp_path, name):
    (output := tmp_path / "output").touch()
    with miniet.Server(process=True, memory_trace=True) as etcd:
        for _ in range(2):
            result = run(COMMANDS[name], endpoint=etcd.endpoint, output=output)
            assert result.exit_code == 0, result.output
        for other in COMMANDS.keys() - {name}:
            assert_refused(COMMANDS[other], output, endpoint=etcd.endpoint)


@pytest.mark.parametrize("name", ["run.json", "report.html", "resident.png"])
def test_lab_keeps_other_files_in_its_directory(tmp_path, name):
    (output := tmp_path / name).write_text('{"steps": []}')
    assert_refused("lab run write-path --scale=0.01 --out {out}", output, out=tmp_path)


def test_recording_cannot_be_a_pipe(etcd, tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    assert run(COMMANDS["record"], endpoint=etcd.endpoint, output=pipe).exit_code == 2


def test_pipe_is_accepted_without_being_read(tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    assert HTML.convert(str(pipe), None, None) == pipe


@pytest.mark.parametrize("start", ["<!doctype html>", "\ufeff\r\n<HTML lang=en>"])
def test_page_that_a_browser_has_saved_may_be_replaced(tmp_path, start):
    (page := tmp_path / "page").write_text(start, "utf-8")
    assert HTML.convert(str(page), None, None) == page


def test_every_file_parameter_is_a_checked_output_or_a_known_input():
    unchecked = {
        parameter.name
        for _, command in all_commands()
        for parameter in command.params
        if isinstance(parameter.type, click.Path)
        and not isinstance(parameter.type, Output)
        and parameter.type.file_okay
        and not parameter.type.exists
    }
    assert unchecked == {"a", "b", "counts_file", "replay", "workload_file"}
