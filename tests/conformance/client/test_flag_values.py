"""The doctor reads a setting's value exactly if etcd starts with it."""

import pytest

from miniet.diagnosis.evidence import collect
from miniet.server.errors import ConfigError
from miniet.server.settings.command_line import read_config, split_arguments
from tests.conformance.api.targets import FAST_ELECTION
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import wait_until

ETCD = find_binary("etcd", "3.6")
SETTINGS = {
    "--snapshot-count=010": "8",
    "--snapshot-count=-1": None,
    "--snapshot-count=+5": None,
    "--snapshot-count=18446744073709551616": None,
    "--quota-backend-bytes=-1": "-1",
    "--quota-backend-bytes=8GB": None,
    "--backend-batch-interval=1.5s": "1500ms",
    "--backend-batch-interval=100": None,
    "--auto-compaction-retention=1.5h": "1.5h",
    "--auto-compaction-retention=1.5": None,
    "--auto-compaction-retention=1d": None,
    "--auto-compaction-mode=Periodic": None,
    "snapshot-count: 1e4": "10000",
    'snapshot-count: "500"': None,
    "backend-batch-interval: 200000000": "200ms",
    "backend-batch-interval: 100ms": None,
    'auto-compaction-retention: "1"': "1",
    "auto-compaction-retention: 1": None,
}
"""Flags and lines of a config file, each with its value, or None if it is invalid."""


def words_of(setting, path):
    """Return the command line that applies a flag, or a config file with the line."""
    if setting.startswith("--"):
        return [setting]
    with path.open("a") as file:
        file.write(f"{setting}\nauto-compaction-mode: periodic\n")
    return [f"--config-file={path}"]


@pytest.mark.parametrize(("setting", "value"), SETTINGS.items())
def test_doctor_reads_a_valid_value_and_reports_an_invalid_one(
    setting, value, tmp_path
):
    path = tmp_path / "settings"
    if words_of(setting, path) == [setting]:
        path.write_text(f"etcd {setting}\n")
    name = setting.lstrip("-").replace(":", "=").partition("=")[0]
    evidence = collect(path)
    assert evidence.capture.flags.get(name) == value
    assert (f"{name} was not read" in " ".join(evidence.notes)) == (value is None)


@pytest.mark.parametrize(("setting", "value"), SETTINGS.items())
def test_server_accepts_the_same_values(setting, value, tmp_path):
    try:
        read_config(split_arguments(words_of(setting, tmp_path / "etcd.yaml")), {})
    except ConfigError:
        assert value is None
    else:
        assert value is not None


@pytest.mark.etcd
@pytest.mark.skipif(not ETCD, reason="no etcd 3.6")
@pytest.mark.parametrize(("setting", "value"), SETTINGS.items())
def test_etcd_starts_with_the_same_values(setting, value, tmp_path):
    etcd, path = RealEtcd(tmp_path / "data", binary=ETCD), tmp_path / "etcd.yaml"
    path.write_text(
        f"data-dir: {etcd.data_dir}\n"
        f"listen-client-urls: {etcd.client_url}\n"
        f"advertise-client-urls: {etcd.client_url}\n"
        f"listen-peer-urls: {etcd.peer_url}\n"
    )
    etcd.flags = (*FAST_ELECTION, *words_of(setting, path))
    etcd.spawn()
    try:
        started = "ready to serve client requests"
        wait_until(
            lambda: etcd.has_ended() or started in etcd.log, "it has decided", 30
        )
        assert (started in etcd.log) == (value is not None)
    finally:
        etcd.kill()
