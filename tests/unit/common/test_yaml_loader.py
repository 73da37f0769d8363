"""Every reader of etcd's configuration file accepts what etcd accepts."""

import pytest

from miniet.diagnosis.evidence.formats.manifests import load_yaml
from miniet.probe.flags import Settings
from miniet.server.errors import ConfigError
from miniet.server.settings.config_file import read_file
from miniet.server.settings.flag import UINT
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd

LINES = [
    "snapshot-count: 5\t# few\n",
    "snapshot-count: 5\t\n",
    "snapshot-count: 5\t\r\n",
    "snapshot-count:\t5\n",
    "snapshot-count\t: 5\n",
]


def read(directory, text):
    path = directory / "etcd.yaml"
    path.write_text(text)
    return read_file(str(path), {"snapshot-count": UINT}, lambda _: True)


@pytest.mark.parametrize("text", [*LINES, '{\n\t"snapshot-count":\t5\n}\n'])
def test_tabs_are_accepted_as_separators_like_spaces(text, tmp_path):
    assert read(tmp_path, text) == ([("snapshot-count", "5")], [])
    assert Settings.of_file(text) == Settings.of_document({"snapshot-count": 5})
    assert load_yaml(text) == [{"snapshot-count": 5}]


@pytest.mark.etcd
@pytest.mark.skipif(not find_binary("etcd", "3.6"), reason="needs etcd 3.6")
def test_real_etcd_accepts_tabs_as_separators(tmp_path):
    path = tmp_path / "etcd.yaml"
    binary = find_binary("etcd", "3.6")
    etcd = RealEtcd(tmp_path / "data", f"--config-file={path}", binary=binary)
    path.write_text(
        f"data-dir: {etcd.data_dir}\nlisten-peer-urls: {etcd.peer_url}\n"
        f"listen-client-urls: {etcd.client_url}\n"
        f"advertise-client-urls: {etcd.client_url}\n" + "".join(LINES)
    )
    with etcd:
        assert '"snapshot-count":5,' in etcd.log


@pytest.mark.parametrize(
    "text",
    ["[" * 200_000, "- " * 200_000, "a: 2020-13-45", "a: \0", "a:\n\tb: 1"],
    ids=["deep flow", "deep block", "date", "null byte", "indented by a tab"],
)
def test_invalid_file_is_reported(text, tmp_path):
    with pytest.raises(ConfigError, match="is not YAML"):
        read(tmp_path, text)
    assert Settings.of_file(text) == Settings.of_file(None)
