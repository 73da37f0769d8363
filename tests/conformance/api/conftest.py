"""Fixtures: a fresh server per test, miniet and real etcds, release by release."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from miniet.releases import CURRENT, DEFAULT_RELEASE
from tests.conformance.api.targets import (
    ETCD,
    MINIET,
    MINIET_ON_DISK,
    Target,
    etcd_binary,
    running,
)
from tests.support.binaries import find_binary


def needs_etcd(release: str) -> list[pytest.MarkDecorator]:
    """Return the marks of a test that needs a real etcd of this release."""
    return [
        pytest.mark.etcd,
        pytest.mark.skipif(
            etcd_binary(release) is None,
            reason=f"no etcd {release}: tests/conformance/api/install_etcd brings it",
        ),
    ]


NEEDS_ETCD = needs_etcd("3.4")
REAL = pytest.param(ETCD, marks=NEEDS_ETCD)

NEEDS_ETCD_3_6 = [
    pytest.mark.etcd,
    pytest.mark.skipif(
        find_binary("etcd", "3.6") is None,
        reason="no etcd 3.6: tests/conformance/api/install_etcd builds it",
    ),
]

EVERY_ETCD = [
    pytest.param(etcd_binary(release), marks=needs_etcd(release), id=release)
    for release in CURRENT
]
"""Paths of the servers of every release to compare with."""

_ALWAYS = DEFAULT_RELEASE
"""The release that miniet emulates in the default run. The others, and the real etcds,
take `make oracle`; a short `test_lockstep.py` compares with all of them."""


def servers(miniet: str) -> list[Any]:
    """Return (kind, release) of miniet and the real etcd, for each release."""
    params = []
    for release in CURRENT:
        for kind, marks in ((miniet, []), (ETCD, needs_etcd(release))):
            slow = [] if (kind, release) == (miniet, _ALWAYS) else [pytest.mark.slow]
            name = f"{kind}-{release}"
            params.append(pytest.param((kind, release), marks=[*marks, *slow], id=name))
    return params


@pytest.fixture(params=servers(MINIET))
def server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Target]:
    """A client of an empty server."""
    kind, release = request.param
    with running(kind, tmp_path, release=release) as target:
        yield target


@pytest.fixture(params=servers(MINIET_ON_DISK))
def durable_server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Target]:
    """A client of an empty server that keeps its data on disk."""
    kind, release = request.param
    with running(kind, tmp_path, release=release) as target:
        yield target
