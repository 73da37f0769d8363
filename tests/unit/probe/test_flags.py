"""Flags in force, from command line, environment and configuration file."""

import pytest

from miniet.pb import rpc_pb2
from miniet.probe.flags import (
    Settings,
    flags_in_force,
    told_by_server,
    variables_in_force,
)
from miniet.probe.metrics import MetricSample
from miniet.releases import release_of

CATCH_UP = "snapshot-catchup-entries"
OLD_CATCH_UP = f"experimental-{CATCH_UP}"


def flags(
    *words: str,
    variables: dict[str, str] | None = None,
    file: str | None = None,
    release: str = "3.5",
) -> dict[str, str]:
    settings = Settings.read(words, variables, lambda _: file)
    return flags_in_force(settings, release_of(release))


@pytest.mark.parametrize(
    "words", [("--snapshot-count", "777"), ("-snapshot-count=777",), ("--name", "a",
     "--snapshot-count=0x309", "--enable-pprof")]
)  # fmt: skip
def test_command_line_is_parsed_with_go_flag_syntax(words: tuple[str, ...]) -> None:
    assert flags(*words) == {"snapshot-count": "777"}


def test_defaults_are_assumed_only_if_the_environment_is_known() -> None:
    assert flags() == {}
    seen = flags(variables={})
    assert seen["snapshot-count"] == "100000"
    assert seen["quota-backend-bytes"] == str(2 << 30)
    assert flags(variables={}, release="3.6")["snapshot-count"] == "10000"


def test_empty_variable_is_treated_as_unset() -> None:
    said = {"ETCD_SNAPSHOT_COUNT": "", "ETCD_QUOTA_BACKEND_BYTES": "0x2710"}
    seen = flags(variables=said)
    assert seen["snapshot-count"] == "100000"
    assert seen["quota-backend-bytes"] == "10000"


def test_zero_value_resolves_to_the_default() -> None:
    seen = flags("--quota-backend-bytes=0", "--backend-batch-interval=0s")
    assert seen == {
        "quota-backend-bytes": str(2 << 30),
        "backend-batch-interval": "100ms",
    }


def test_config_file_overrides_command_line_and_environment() -> None:
    text = "quota-backend-bytes: 16777216\nbackend-batch-interval: 20000000\n"
    seen = flags(
        "--config-file=x", "--snapshot-count=5", variables={"ETCD_NAME": "n"}, file=text
    )
    assert seen["quota-backend-bytes"] == "16777216"
    assert seen["backend-batch-interval"] == "20ms"
    assert seen["snapshot-count"] == "100000"


@pytest.mark.parametrize("text", [None, "a: [", "only text"])
def test_unreadable_config_file_makes_all_flags_unknown(text: str | None) -> None:
    assert flags("--config-file=x", "--snapshot-count=5", file=text) == {}


# (release, name that is given, whether it counts): tried on real servers.
CATCH_UP_NAMES = [
    ("3.5.13", OLD_CATCH_UP, False),
    ("3.5.14", OLD_CATCH_UP, True),
    ("3.5.14", CATCH_UP, False),
    ("3.6.0", OLD_CATCH_UP, True),
    ("3.6.0", CATCH_UP, True),
    ("3.7.1", OLD_CATCH_UP, False),
    ("3.7.1", CATCH_UP, True),
]


@pytest.mark.parametrize(("release", "name", "counts"), CATCH_UP_NAMES)
def test_catch_up_entries_setting_applies_only_under_the_name_its_version_uses(
    release: str, name: str, counts: bool
) -> None:
    variable = f"ETCD_{name.upper().replace('-', '_')}"
    seen = flags(variables={variable: "70"}, release=release)
    assert (seen.get(CATCH_UP) == "70") == counts


def test_config_file_uses_the_hyphenated_experimental_catch_up_key() -> None:
    for name, value in (("catch-up", "70"), ("catchup", "5000")):
        text = f"experimental-snapshot-{name}-entries: 70"
        assert flags("--config-file=x", file=text)[CATCH_UP] == value


def test_quota_and_gc_settings_are_read_from_metrics_and_status() -> None:
    page = "go_gc_gogc_percent 50\ngo_gc_gomemlimit_bytes 9.223372036854776e+18\n"
    status = rpc_pb2.StatusResponse(dbSizeQuota=5)
    assert told_by_server(MetricSample.parse(page), status) == {
        "quota-backend-bytes": "5",
        "GOGC": "50",
        "GOMEMLIMIT": "off",
    }
    quota = "etcd_server_quota_backend_bytes 2.147483648e+09\n"
    told = told_by_server(MetricSample.parse(quota), rpc_pb2.StatusResponse())
    assert told == {"quota-backend-bytes": str(2 << 30)}


def test_go_variables_get_defaults_only_if_the_environment_is_known() -> None:
    assert variables_in_force(None) == {}
    assert variables_in_force({"GOGC": ""}) == {"GOGC": "100", "GOMEMLIMIT": "off"}
