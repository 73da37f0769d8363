import re
import shutil
import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner, Result

from miniet import __version__
from miniet.cli.group import COMMANDS, main
from miniet.embedded.cluster.ports import free_ports
from miniet.errors import DataError
from miniet.server import serve
from miniet.server.settings.config import FIELD_OF_FLAG, Config


@pytest.fixture
def served(monkeypatch: pytest.MonkeyPatch) -> list[Config]:
    """The configurations that a server was asked to run with; none is started."""
    configs: list[Config] = []

    def run(config: Config) -> None:
        config.check_initial_cluster()  # as the start of a new member does
        configs.append(config)

    monkeypatch.setattr(serve, "run", run)
    return configs


def invoke(*words: str, **environment: str) -> Result:
    return CliRunner(env=environment).invoke(main, list(words))


@pytest.mark.parametrize("option", ["--scale=nan", "--html=missing/report.html"])
def test_demo_rejects_a_bad_option_before_it_runs(option):
    result = CliRunner().invoke(main, ["demo", option])
    assert result.exit_code == 2
    assert option.partition("=")[0] in result.stderr


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("tree", "key-index"),
        ("leases --scale=2", "only without STRUCTURE"),
        ("leases --html=report.html", "only without STRUCTURE"),
    ],
)
def test_demo_rejects_a_structure_that_it_cannot_show(words, text):
    result = invoke("demo", *words.split())
    assert result.exit_code == 2
    assert text in result.stderr


def test_version_is_one_line() -> None:
    assert invoke("--version").output == f"miniet {__version__} (interpreted)\n"


@pytest.mark.parametrize(
    "words", [["--version"], ["-version"], ["-name=x", "--version"]]
)
def test_serve_version_prints_four_lines(
    words: list[str], served: list[Config]
) -> None:
    result = invoke("serve", *words)
    names = [line.partition(": ")[0] for line in result.output.splitlines()]
    assert result.output.startswith("etcd Version: 3.6.14\n")
    assert names == [
        "etcd Version",
        "miniet Version",
        "Python Version",
        "Python OS/Arch",
    ]
    assert result.exit_code == 0
    assert served == []


@pytest.mark.parametrize("word", ["-h", "--help", "-help", "--h"])
def test_help_names_every_flag_within_80_columns(
    word: str, served: list[Config]
) -> None:
    result = invoke("serve", word)
    assert result.exit_code == 0
    assert max(map(len, result.output.splitlines())) <= 80
    words = result.output.replace("[=", " ").split()
    for flag in FIELD_OF_FLAG:
        assert {f"--{name}" for name in flag.names} <= set(words)
    for section in {flag.section for flag in FIELD_OF_FLAG}:
        assert f"\n{section}:\n" in result.output
    assert served == []


def test_top_level_help_lists_every_command() -> None:
    result = invoke("--help")
    assert re.search(r"  serve +Run an etcd v3 server.\n", result.output)
    for name in COMMANDS:
        assert f"\n  {name} " in result.output
        assert invoke(name, "--help").exit_code == 0
    assert max(map(len, result.output.splitlines())) <= 80


def test_help_lists_the_three_uses_before_the_tools_for_a_real_etcd() -> None:
    names = re.findall(r"^  ([a-z]+)  ", invoke("--help").output, re.MULTILINE)
    assert names[:7] == [
        "serve",
        "cluster",
        "demo",
        "explore",
        "trace",
        "check",
        "doctor",
    ]
    assert sorted(names) == sorted(COMMANDS)


def test_serve_help_lists_the_current_flag_name_first() -> None:
    words = invoke("serve", "--help").output.split()
    name = "snapshot-catchup-entries"
    assert words.index(f"--{name}") < words.index(f"--experimental-{name}")


@pytest.mark.parametrize("name", COMMANDS)
def test_short_help_matches_the_command_list(name: str) -> None:
    assert main.get_command(click.Context(main), name).short_help == COMMANDS[name]


@pytest.mark.parametrize("option", ["--members=8", "--gogc=0", "--listing-clients=-1"])
def test_option_bounds_are_enforced_but_not_shown_in_help(option: str) -> None:
    assert "<=x" not in invoke("predict", "--help").output
    result = invoke("predict", "--puts=1", option)
    assert result.exit_code == 2
    assert f"Invalid value for '{option.partition('=')[0]}'" in result.stderr


def test_serve_builds_its_config_from_flags_and_environment(
    served: list[Config],
) -> None:
    result = invoke("serve", "-name", "m1", "--unsafe-no-fsync", ETCD_DATA_DIR="/d")
    assert (result.exit_code, result.output) == (0, "")
    assert served == [Config(name="m1", unsafe_no_fsync=True, data_dir="/d")]


def test_unknown_environment_variable_prints_a_warning(served: list[Config]) -> None:
    result = invoke("serve", ETCD_NOPE="x")
    assert result.exit_code == 0
    assert result.stderr == "miniet: unrecognized environment variable ETCD_NOPE=x\n"
    assert served == [Config()]


@pytest.mark.parametrize(
    ("words", "environment", "exit_code", "text"),
    [
        (["--nope"], {}, 2, "flag provided but not defined: -nope"),
        (["--snapshot-count=a"], {}, 2, 'invalid value "a" for flag -snapshot-count'),
        (["foo"], {}, 1, "'foo' is not a valid flag"),
        (
            ["--memory-mlock"],
            {},
            1,
            "--memory-mlock is not supported by miniet",
        ),
        (
            [],
            {"ETCD_MEMORY_MLOCK": "true"},
            1,
            "ETCD_MEMORY_MLOCK is not supported by miniet",
        ),
        (["--name=x"], {"ETCD_NAME": "y"}, 1, "conflicting environment variable"),
        (["--election-timeout=1"], {}, 1, "--election-timeout[1ms] should be at least"),
    ],
)
def test_invalid_configuration_exits_with_the_same_code_as_etcd(
    words: list[str],
    environment: dict[str, str],
    exit_code: int,
    text: str,
    served: list[Config],
) -> None:
    result = invoke("serve", *words, **environment)
    assert result.exit_code == exit_code
    assert result.stdout == ""
    assert result.stderr.startswith(f"miniet: {text}")
    assert result.stderr.endswith(". See 'miniet serve --help'.\n")
    assert served == []


@pytest.mark.etcd
@pytest.mark.parametrize(
    "words",
    [
        ["--nope"],
        ["---name", "x"],
        ["--data-dir"],
        ["--snapshot-count", "abc"],
        ["--snapshot-count", "99999999999999999999"],
        ["--max-txn-ops", "-4"],
        ["--unsafe-no-fsync=abc"],
        ["--grpc-keepalive-min-time", "5"],
        ["--initial-cluster-state", "foo"],
        ["--listen-client-urls", "ftp://127.0.0.1:9"],
        ["--listen-client-urls", "http://127.0.0.1"],
        ["--listen-client-urls", "http://127.0.0.1:9/x"],
        ["--listen-client-urls", "http://127.0.0.1:9"],
        ["--listen-peer-urls", "http://foo.bar:9"],
        ["foo"],
        ["--unsafe-no-fsync", "false"],
        ["--heartbeat-interval", "0"],
        ["--election-timeout", "0"],
        ["--election-timeout", "400"],
        ["--election-timeout", "60000"],
        ["--auto-compaction-mode", "foo"],
        ["--auto-compaction-retention", "foo"],
        ["--name", ""],
        ["--initial-cluster", "x=http://localhost:2380"],
        ["--initial-cluster", "default=http://localhost:2381"],
        ["--initial-cluster", "default=foo"],
        ["--initial-advertise-peer-urls", "http://127.0.0.1:12380"],
    ],
)
def test_configuration_error_matches_the_installed_etcd(
    words: list[str], served: list[Config], tmp_path: Path
) -> None:
    etcd = shutil.which("etcd")
    if etcd is None:
        pytest.skip("no etcd on this machine")
    # etcd listens before it checks some flags, and its own ports may be taken.
    if not any("-client-urls" in word for word in words):
        client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
        words = [
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            *words,
        ]
    theirs = subprocess.run(
        [etcd, *words],
        capture_output=True,
        text=True,
        cwd=tmp_path,
        env={},
        timeout=10,
        check=False,
    )
    ours = invoke("serve", *words)
    assert ours.exit_code == theirs.returncode
    text = ours.stderr.removeprefix("miniet: ").partition(". See 'miniet")[0]
    text = text.removesuffix(" (--auto-compaction-retention)")  # etcd names no flag
    # 3.5 logs the same texts inside JSON.
    assert text in (theirs.stdout + theirs.stderr).replace('\\"', '"')


def test_corrupt_file_is_reported_without_a_traceback(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def run(config: Config) -> None:
        raise DataError("checksum differs", path="a.wal", offset=8)

    monkeypatch.setattr(serve, "run", run)
    result = invoke("serve")
    assert result.exit_code == 1
    assert result.stderr == "miniet: a.wal: checksum differs (offset 8)\n"


def test_link_named_etcd_prints_the_etcd_version(tmp_path):
    link = tmp_path / "etcd"
    link.symlink_to(Path(sys.executable).with_name("miniet"))
    output = subprocess.check_output(
        [link, "--version"], env={"ETCD_EMULATE": "3.5.14"}
    )
    assert output.startswith(b"etcd Version: 3.5.14\n")


def test_package_runs_as_a_module() -> None:
    line = [sys.executable, "-m", "miniet", "--version"]
    done = subprocess.run(line, capture_output=True, text=True, check=True)
    assert done.stdout == f"miniet {__version__} (interpreted)\n"


@pytest.mark.parametrize("words", [["--data-dir=keys"], ["-data-dir", "keys"]])
def test_server_flags_without_a_subcommand_run_the_serve_command(words, served):
    assert invoke(*words).exit_code == 0
    assert served == [Config(data_dir="keys")]
