"""Every attack of the table, small: memory stays in its bounds, others are served.

At full size: `python -m tests.conformance.hostile`.
"""

import zlib
from collections.abc import Iterator

import pytest

from tests.conformance.hostile.assault import FLAGS, assault
from tests.conformance.hostile.attacks import ATTACKS, Attack
from tests.support.nursery import ForkedServed
from tests.support.proc import needs_proc
from tests.support.served import Served

pytestmark = needs_proc


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """One server for all attacks: none may be felt by the next."""
    with ForkedServed(tmp_path_factory.mktemp("server") / "data", *FLAGS) as server:
        yield server
        assert "Traceback" not in server.log, server.log
        assert server.stop() == 0


@pytest.mark.parametrize(("name", "attack"), ATTACKS.items(), ids=ATTACKS)
def test_server_stays_bounded_and_responsive_under_attack(
    server: Served, name: str, attack: Attack
) -> None:
    report = assault(
        name,
        attack,
        attack.small,
        endpoint=server.endpoint,
        pid=server.pid,
        seed=zlib.crc32(name.encode()),
    )
    assert not report.faults, report
