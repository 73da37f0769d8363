from pathlib import Path

import pytest

from miniet.server.errors import ConfigError
from miniet.server.settings.command_line import read_config
from miniet.server.settings.config import Config

WHOLE = """
name: m1
data-dir: /var/lib/etcd
snapshot-count: 5000
listen-peer-urls: https://10.0.0.1:2380
listen-client-urls: https://10.0.0.1:2379,http://127.0.0.1:2379
initial-advertise-peer-urls: https://10.0.0.1:2380
initial-cluster: m1=https://10.0.0.1:2380
wal-dir:
discovery: ''
cors: ''
pre-vote: true
auto-compaction-retention: "1"
grpc-keepalive-min-time: 5000000000
corrupt-check-time: 10800000000000
log-outputs: [stderr]
client-transport-security:
  cert-file: server.crt
  key-file: server.key
  client-cert-auth: true
  trusted-ca-file: ca.crt
  auto-tls: false
peer-transport-security:
  cert-file: peer.crt
  auto-tls: true
"""


def read(directory: Path, text: str, *words: str) -> tuple[Config, list[str]]:
    path = directory / "etcd.yaml"
    path.write_text(text)
    pairs = [(word, "true") for word in words]
    return read_config([("config-file", str(path)), *pairs], {"ETCD_NAME": "x"})


def test_file_keys_set_the_same_fields_as_flags(tmp_path: Path) -> None:
    config, warnings = read(tmp_path, WHOLE)
    assert warnings == []
    assert config == Config(
        name="m1",
        data_dir="/var/lib/etcd",
        snapshot_count=5000,
        listen_peer_urls=("https://10.0.0.1:2380",),
        listen_client_urls=("http://127.0.0.1:2379", "https://10.0.0.1:2379"),
        initial_advertise_peer_urls=("https://10.0.0.1:2380",),
        initial_cluster="m1=https://10.0.0.1:2380",
        pre_vote=True,
        auto_compaction_retention="1",
        corrupt_check_time_s=10_800,
        log_outputs="stderr",
        cert_file="server.crt",
        key_file="server.key",
        client_cert_auth=True,
        trusted_ca_file="ca.crt",
        peer_cert_file="peer.crt",
        peer_auto_tls=True,
    )


def test_file_overrides_etcd_flags_but_not_miniet_flags(tmp_path: Path) -> None:
    config, warnings = read(tmp_path, "name: y", "memory-only", "unsafe-no-fsync")
    assert config == Config(name="y", memory_only=True)
    path = tmp_path / "etcd.yaml"
    assert warnings == [f"using {path}; etcd flags on the command line are ignored"]


def test_miniet_flag_in_the_file_is_ignored_with_a_warning(tmp_path):
    config, [warning] = read(tmp_path, "max-raft-log-bytes: 67108864")
    assert config == Config()
    assert "pass --max-raft-log-bytes on the command line" in warning


def test_etcd_config_file_variable_selects_the_file(tmp_path: Path) -> None:
    path = tmp_path / "etcd.yaml"
    path.write_text("name: y")
    variables = {"ETCD_CONFIG_FILE": str(path), "ETCD_EMULATE": "3.5"}
    config, warnings = read_config([("wal-dir", "x")], variables)
    assert config == Config(name="y", emulate="3.5")
    assert warnings == [f"using {path}; etcd flags on the command line are ignored"]


def test_unknown_keys_are_ignored_with_a_warning(tmp_path: Path) -> None:
    text = "nope: 1\ncert-file: x\nenable-v2: true\nsocket-options: {nope: 1}"
    config, warnings = read(tmp_path, text)
    assert config == Config()
    assert [warning.split()[3] for warning in warnings] == [
        "nope",
        "cert-file",
        "enable-v2",
        "socket-options.nope",
    ]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("name: 5", "name must be a string; put it in quotes"),
        ("auto-compaction-retention: 1", "must be a string; put it in quotes"),
        ("snapshot-count: abc", "snapshot-count must be an integer"),
        ("snapshot-count: true", "snapshot-count must be an integer"),
        ("snapshot-count: -5", 'invalid value "-5" for snapshot-count in '),
        ("initial-cluster-state: Existing", '"Existing" for initial-cluster-state in '),
        ("initial-cluster-state: Existing", "etcd.yaml: use one of new, existing"),
        ("tls-min-version: TLS1", "tls-min-version"),
        ("tls-max-version: TLS1", "tls-max-version"),
        (
            "{auto-compaction-mode: daily, auto-compaction-retention: '1'}",
            "auto-compaction-mode",
        ),
        ("listen-client-urls: nonsense", '"nonsense" for listen-client-urls in '),
        ("corrupt-check-time: 5s", "must be an integer (nanoseconds)"),
        ("pre-vote: 1", "pre-vote must be true or false"),
        ("log-outputs: stderr", "log-outputs must be a list of strings"),
        ("client-transport-security: x", "must be a map of settings"),
        ("client-transport-security: {allowed-cn: x}", "is not supported by miniet"),
        ("memory-mlock: true", "memory-mlock is not supported by miniet"),
        ("snapshot-count: 1.5", "snapshot-count must be an integer"),
        ("discovery-config: {token: x}", "discovery-token is not supported"),
        ("listen-client-urls: nonsense", "URL scheme must be http, https, unix"),
        ("name: [x", "etcd.yaml is not YAML: "),
        ("abc", "must be a YAML mapping, with one `name: value` line per setting"),
        ("- a", "must be a YAML mapping, with one `name: value` line per setting"),
    ],
)
def test_invalid_file_is_rejected(tmp_path: Path, text: str, reason: str) -> None:
    with pytest.raises(ConfigError) as caught:
        read(tmp_path, text)
    assert reason in str(caught.value)


def test_missing_file_is_rejected() -> None:
    with pytest.raises(
        ConfigError, match=r"^open /no/file: no such file or directory$"
    ):
        read_config([("config-file", "/no/file")], {})


@pytest.mark.parametrize("quota", ["8e9", "8.0e+09", "8E+9", "8000000000.0"])
def test_values_as_written_by_config_generators_are_accepted(tmp_path, quota):
    text = f"quota-backend-bytes: {quota}\nlog-level: WARN\nenable-pprof: true\n"
    config, [warning] = read(tmp_path, text)
    assert (config.quota_bytes, config.log_level) == (8 * 10**9, "warn")
    assert "enable-pprof is ignored" in warning
