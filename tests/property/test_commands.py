"""In the commands that miniet prints, each argument survives a real shell unchanged."""

import os
import shutil
import subprocess
import textwrap

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from miniet.common.commands import Etcdctl, command, script
from miniet.common.terminal import escape

SYNTAX = [*" \t\n\r'\"\\$`!*?~#=%;&|(){}-\x1b\x9b\u202e", "$(echo x)", "\\033", "%s"]
TEXT = st.text(st.characters(min_codepoint=1, exclude_categories=["Cs"]), max_size=4)
FILE_NAME = st.binary(max_size=4).map(lambda raw: os.fsdecode(raw.replace(b"\0", b"")))
WORD = st.lists(st.sampled_from(SYNTAX) | TEXT | FILE_NAME, max_size=6).map("".join)


def paste(text, shell="sh", **options):
    indented = textwrap.indent(str(text), "  ")  # as reports print it
    return subprocess.run(
        [shell, "-c", indented], capture_output=True, check=False, **options
    )


@pytest.mark.extended
@pytest.mark.parametrize("shell", list(filter(shutil.which, ["sh", "bash", "zsh"])))
@settings(max_examples=60, deadline=None, derandomize=True)
@given(endpoint=WORD.filter(bool), path=WORD, words=st.lists(WORD, max_size=8))
@example(endpoint="[::1]:1", path="a $(echo b)", words=["", "-\x1b", "=ls", "a\nb\n"])
def test_shell_preserves_arguments(shell, endpoint, path, words, tmp_path_factory):
    if shell == "sh":  # dash has no printable spelling of a trailing newline
        endpoint, path, *words = (
            f"{word}." if word.endswith("\n") else word
            for word in (endpoint, path, *words)
        )
    line = str(Etcdctl(endpoint, (f"--cacert={path}",), {})(*words))
    assert line.isprintable()
    echo = "etcdctl() { printf '%s\\0' \"$@\"; }"
    done = paste(f"{echo}\n{line}", shell, cwd=tmp_path_factory.getbasetemp())
    expected = [
        f"--endpoints={endpoint}",
        "--discovery-srv=",
        f"--cacert={path}",
        *words,
        "",
    ]
    assert done.stdout.split(b"\0") == list(map(os.fsencode, expected))


@given(WORD)
def test_escape_function_is_idempotent_and_returns_printable_text(text):
    assert escape(text).isprintable()
    assert escape(escape(text)) == escape(text)


def test_escape_function_keeps_non_ascii_text():
    assert escape("内存 é\x1b[2J\n") == "内存 é\\x1b[2J\\n"


def test_printed_command_does_not_run_until_its_endpoint_variable_is_set():
    text = f'etcdctl() {{ echo "$@"; }}\n{Etcdctl(environment={})("defrag")}'
    assert paste(text, env={"ETCDCTL_ENDPOINTS": "other:1"}).stdout == b""
    done = paste(text, env={"EXAMINED_ENDPOINT": "db:1"})
    assert done.stdout == b"--endpoints=db:1 --discovery-srv= defrag\n"


def test_script_stops_at_the_first_failure():
    steps = [command("echo", "a"), command("false"), command("echo", "b")]
    assert paste(script(map(str, steps))).stdout == b"a\n"


@pytest.mark.parametrize(
    "name", ["ENDPOINTS", "DISCOVERY_SRV", "CACERT", "USER", "COMMAND_TIMEOUT"]
)
def test_printed_command_unsets_environment_variables_that_conflict_with_its_flags(
    name,
):
    variable = f"ETCDCTL_{name}"
    ctl = Etcdctl("db:1", ("--cacert=ca", "--user=root"), {variable: "other"})
    words = ctl("defrag", "--command-timeout=5m").arguments
    assert words[:5] == ("env", "-u", variable, "etcdctl", "--endpoints=db:1")


def test_password_from_the_environment_is_not_printed():
    ctl = Etcdctl("db:1", ("--user=root",), {"ETCDCTL_USER": "root:secret"})
    assert str(ctl("defrag")) == "etcdctl --endpoints=db:1 --discovery-srv= defrag"
