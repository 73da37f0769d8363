import re
import shutil
import subprocess

import pytest

from miniet.releases import CURRENT, release_of
from miniet.server.errors import ConfigError, UsageError
from miniet.server.settings.command_line import (
    KINDS,
    QUESTIONS,
    read_config,
    split_arguments,
)
from miniet.server.settings.config import Config
from miniet.server.settings.flag import environment_name
from miniet.server.settings.other_flags import OTHER_FLAGS


def read(*words: str, **environment: str) -> Config:
    config, warnings = read_config(split_arguments(words), environment)
    assert warnings == []
    return config


# ---- words


@pytest.mark.parametrize(
    ("words", "pairs"),
    [
        ([], []),
        (["--name", "x"], [("name", "x")]),
        (["-name", "x"], [("name", "x")]),
        (["--name=x"], [("name", "x")]),
        (["-name=x=y"], [("name", "x=y")]),
        (["--name="], [("name", "")]),
        (["--name", ""], [("name", "")]),
        (["--name", "--data-dir"], [("name", "--data-dir")]),
        (["--quota-backend-bytes", "-10"], [("quota-backend-bytes", "-10")]),
        (["--unsafe-no-fsync"], [("unsafe-no-fsync", "true")]),
        (["--unsafe-no-fsync=0"], [("unsafe-no-fsync", "0")]),
        (
            ["--unsafe-no-fsync", "-name", "x"],
            [("unsafe-no-fsync", "true"), ("name", "x")],
        ),
        (["--name", "x", "--name", "y"], [("name", "x"), ("name", "y")]),
        (["--name", "x", "--"], [("name", "x")]),
        (["--enable-v2"], [("enable-v2", "true")]),
        (["--proxy", "off"], [("proxy", "off")]),
        (["-version"], [("version", "true")]),
        (["--name", "x", "-h", "--nope"], [("h", "true")]),
        (["--help"], [("help", "true")]),
    ],
)
def test_arguments_are_split_as_go_splits_them(
    words: list[str], pairs: list[tuple[str, str]]
) -> None:
    assert split_arguments(words) == pairs


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--nope"], "flag provided but not defined: -nope"),
        (["--nope=1"], "flag provided but not defined: -nope"),
        (["---name", "x"], "bad flag syntax: ---name"),
        (["--=x"], "bad flag syntax: --=x"),
        (["-=x"], "bad flag syntax: -=x"),
        (["--data-dir"], "flag needs an argument: -data-dir"),
        (["--cert-file"], "flag needs an argument: -cert-file"),
    ],
)
def test_malformed_command_line_is_a_usage_error(words: list[str], text: str) -> None:
    with pytest.raises(UsageError) as caught:
        split_arguments(words)
    assert str(caught.value) == text


@pytest.mark.parametrize(
    ("words", "positional"),
    [
        (["foo"], "foo"),
        (["-"], "-"),
        ([""], ""),
        (["--", "--name"], "--name"),
        (["--unsafe-no-fsync", "false"], "false"),
    ],
)
def test_positional_argument_is_rejected(words: list[str], positional: str) -> None:
    with pytest.raises(ConfigError) as caught:
        split_arguments(words)
    assert str(caught.value) == f"'{positional}' is not a valid flag"
    assert not isinstance(caught.value, UsageError)


# ---- values


def test_flags_and_variables_set_fields() -> None:
    config = read(
        "--name",
        "m1",
        "-heartbeat-interval=50",
        ETCD_DATA_DIR="/d",
        ETCD_UNSAFE_NO_FSYNC="true",
        ETCD_AUTO_COMPACTION_RETENTION="30m",
        ETCD_QUOTA_BACKEND_BYTES="",
        HOME="/root",
    )
    assert config == Config(
        name="m1",
        heartbeat_interval_ms=50,
        data_dir="/d",
        unsafe_no_fsync=True,
        auto_compaction_retention="30m",
    )


def test_repeated_flag_uses_the_last_value() -> None:
    assert read("--name", "x", "--name", "y").name == "y"


@pytest.mark.parametrize(
    "name", ["experimental-compaction-batch-limit", "compaction-batch-limit"]
)
def test_flag_is_accepted_under_its_old_and_new_names(name: str) -> None:
    config, warnings = read_config([(name, "7")], {})
    assert config.compaction_batch_limit == 7
    assert len(warnings) == name.startswith("experimental-")
    assert read(**{environment_name(name): "7"}).compaction_batch_limit == 7


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (
            ["--snapshot-count", "abc"],
            'invalid value "abc" for flag -snapshot-count: parse error',
        ),
        (
            ["--unsafe-no-fsync=abc"],
            'invalid boolean value "abc" for -unsafe-no-fsync: parse error',
        ),
        (
            ["--grpc-keepalive-min-time", "5"],
            'invalid value "5" for flag -grpc-keepalive-min-time: parse error',
        ),
        (
            ["--listen-client-urls", "http://127.0.0.1"],
            'invalid value "http://127.0.0.1" for flag -listen-client-urls: URL '
            'address does not have the form "host:port": http://127.0.0.1',
        ),
        (
            ["--initial-cluster-state", "foo"],
            'invalid value "foo" for flag -initial-cluster-state: invalid value',
        ),
    ],
)
def test_value_of_the_wrong_type_is_a_usage_error(words: list[str], text: str) -> None:
    with pytest.raises(UsageError) as caught:
        read(*words)
    assert str(caught.value) == text


@pytest.mark.parametrize(
    ("words", "environment", "text"),
    [
        (
            ["--name", "y"],
            {"ETCD_NAME": "x"},
            'conflicting environment variable "ETCD_NAME" is shadowed by corresponding '
            "command-line flag (either unset environment variable or disable flag)",
        ),
        (
            ["--name", "y"],
            {"ETCD_NAME": ""},
            'conflicting environment variable "ETCD_NAME" is shadowed by corresponding '
            "command-line flag (either unset environment variable or disable flag)",
        ),
        (
            [],
            {"ETCD_SNAPSHOT_COUNT": "abc"},
            'invalid value "abc" for ETCD_SNAPSHOT_COUNT: parse error',
        ),
        (
            ["--listen-client-urls", "http://127.0.0.1:9"],
            {},
            "--advertise-client-urls is required when --listen-client-urls is set "
            "explicitly",
        ),
        (
            [],
            {"ETCD_LISTEN_CLIENT_URLS": "http://127.0.0.1:9"},
            "--advertise-client-urls is required when --listen-client-urls is set "
            "explicitly",
        ),
        (["--logger=capnslog"], {}, "--logger=capnslog is removed in v3.5"),
        (
            ["--log-outputs=stderr,default"],
            {},
            'multi logoutput for "default" is not supported yet',
        ),
        (
            ["--heartbeat-interval=0"],
            {},
            "--heartbeat-interval must be >0 (set to 0ms)",
        ),
    ],
)
def test_invalid_setting_is_a_config_error(
    words: list[str], environment: dict[str, str], text: str
) -> None:
    with pytest.raises(ConfigError) as caught:
        read(*words, **environment)
    assert str(caught.value) == text
    assert not isinstance(caught.value, UsageError)


OTHER_VALUES = {bool: "true", str: "x", int: "7", float: "7s", tuple: "http://a:1"}
"""A value that asks for something, by the type of the value that does not."""


@pytest.mark.parametrize(
    "name",
    sorted(
        name
        for name, flag in OTHER_FLAGS.items()
        if flag.reason and not flag.is_diagnostic
    ),
)
def test_unsupported_flag_value_is_rejected_with_the_reason(name: str) -> None:
    # The newest release that has the flag: others do not know it.
    release = next(each for each in CURRENT[::-1] if release_of(each).has_flag(name))
    flag = OTHER_FLAGS[name]
    text = OTHER_VALUES[type(flag.nothing)]
    said = re.escape(f" is not supported by miniet: {flag.reason}")
    with pytest.raises(ConfigError, match=f"^--{name}{said}$"):
        read(f"--emulate={release}", f"--{name}={text}")
    variable = environment_name(name)
    with pytest.raises(ConfigError, match=f"^{variable}{said}$"):
        read(f"--emulate={release}", **{variable: text})


def test_flag_of_etcd_2_is_ignored_with_a_warning() -> None:
    config, warnings = read_config(split_arguments(["--snapshot", "--v=2"]), {})
    assert config == Config()
    assert warnings == [
        f'flag "-{name}" is no longer supported - ignoring'
        for name in ("snapshot", "v")
    ]


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (
            "--emulate=3.7 --experimental-snapshot-catchup-entries=9",
            UsageError(
                "flag provided but not defined: -experimental-snapshot-catchup-entries "
                "(etcd 3.7 has --snapshot-catchup-entries)"
            ),
        ),
        (
            "--emulate=3.7 --experimental-enable-lease-checkpoint",
            UsageError(
                "flag provided but not defined: -experimental-enable-lease-checkpoint "
                "(etcd 3.7 has --feature-gates=LeaseCheckpoint=true)"
            ),
        ),
        (
            "--emulate=3.5 --feature-gates=LeaseCheckpoint=true",
            UsageError("flag provided but not defined: -feature-gates"),
        ),
        (
            "--feature-gates=Nonsense=true",
            UsageError(
                'invalid value "Nonsense=true" for flag -feature-gates: unrecognized '
                "feature gate: Nonsense"
            ),
        ),
        (
            "--emulate=3.6 --compaction-batch-limit=5 "
            "--experimental-compaction-batch-limit=5",
            ConfigError(
                "cannot set --experimental-compaction-batch-limit and "
                "--compaction-batch-limit at the same time, please use "
                "--compaction-batch-limit only"
            ),
        ),
    ],
)
def test_flag_is_rejected_with_the_error_of_the_emulated_release(
    words: str, error: ConfigError
) -> None:
    with pytest.raises(ConfigError) as caught:
        read(*words.split())
    assert (type(caught.value), str(caught.value)) == (type(error), str(error))


def test_variable_for_a_removed_flag_only_warns() -> None:
    name = "ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES"
    config, warnings = read_config([("emulate", "3.7")], {name: "9"})
    assert config == Config(emulate="3.7")
    assert warnings == [f"unrecognized environment variable {name}=9"]


def test_feature_gate_and_experimental_flag_enable_the_same_feature() -> None:
    assert read("--feature-gates=LeaseCheckpoint=true").gates["LeaseCheckpoint"]
    assert read("--experimental-enable-lease-checkpoint").gates["LeaseCheckpoint"]
    assert not Config().gates["LeaseCheckpoint"]


def test_feature_is_enabled_by_its_gate_or_by_the_flag_of_an_older_release() -> None:
    for words in (
        ["--feature-gates=InitialCorruptCheck=true"],
        ["--emulate=3.4", "--experimental-initial-corrupt-check"],
    ):
        assert read(*words).has_feature("InitialCorruptCheck")
    assert not Config().has_feature("InitialCorruptCheck")


def test_ignored_cluster_flags_leave_the_config_unchanged() -> None:
    words = ["--downgrade-check-time=5m"]
    assert read(*words, ETCD_RAFT_READ_TIMEOUT="9s") == Config()


def test_unknown_variable_is_only_a_warning() -> None:
    config, warnings = read_config([], {"ETCD_NOPE": "x", "ETCDCTL_API": "3"})
    assert config == Config()
    assert warnings == ["unrecognized environment variable ETCD_NOPE=x"]


@pytest.mark.etcd
def test_every_flag_of_the_installed_etcd_is_recognized() -> None:
    etcd = shutil.which("etcd")
    if etcd is None:
        pytest.skip("no etcd on this machine")
    answer = subprocess.run(
        [etcd, "--help"], capture_output=True, text=True, check=True
    )
    names = set(re.findall(r"^  --([a-z0-9-]+)", answer.stdout + answer.stderr, re.M))
    assert len(names) >= 80
    assert names - QUESTIONS <= KINDS.keys()


@pytest.mark.parametrize("emulate", [[], ["--emulate=3.4"]])
def test_harmless_flags_only_warn(emulate):
    words = ["--enable-pprof", "--log-package-levels=raft=DEBUG", "--enable-v2=false"]
    config, warnings = read_config(split_arguments([*emulate, *words]), {})
    assert config == read(*emulate)
    assert [w.split()[0] for w in warnings] == [
        "--enable-pprof",
        "--log-package-levels",
    ]
