"""`miniet doctor` on healthy servers; `tests/integration/advice` has the others."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from miniet.cli.group import main
from tests.conformance.api.conftest import NEEDS_ETCD
from tests.conformance.api.targets import etcd_binary
from tests.support.nursery import ForkedServed
from tests.support.real_etcd import RealEtcd
from tests.support.served import Served


def doctor(*words: str) -> Result:
    return CliRunner().invoke(main, ["doctor", *words])


@pytest.fixture
def served(tmp_path: Path) -> Iterator[Served]:
    with ForkedServed(tmp_path / "data", "--unsafe-no-fsync") as served:
        yield served


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[RealEtcd]:
    flags = ("--enable-pprof", "--unsafe-no-fsync")
    with RealEtcd(tmp_path / "data", *flags, binary=etcd_binary()) as etcd:
        yield etcd


@pytest.mark.extended
def test_fresh_miniet_has_no_findings(served: Served) -> None:
    result = doctor(served.endpoint)
    assert result.exit_code == 0
    assert "No findings. Largest part of RSS: " in result.stdout


class TestRealEtcd:
    pytestmark = NEEDS_ETCD

    def test_fresh_etcd_is_healthy_and_shows_its_memory_breakdown(
        self, etcd: RealEtcd
    ) -> None:
        result = doctor(etcd.client_url, f"--pid={etcd.pid}")
        assert result.exit_code == 0
        assert "unexplained" in result.stdout
