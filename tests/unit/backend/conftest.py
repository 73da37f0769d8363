"""A backend per test, checked and closed at its end."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from miniet.backend import Backend
from tests.support.invariants import check_invariants

Opener = Callable[..., Backend]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "db"


@pytest.fixture
def open_backend(path: Path) -> Iterator[Opener]:
    """Open the test's file; what is still open at the end is checked and closed."""
    opened: list[Backend] = []

    def open_one(*, in_background: bool = False, **settings: Any) -> Backend:
        settings = {"quota_bytes": 1 << 26, "durable": False, **settings}
        backend = Backend(path, **settings)
        backend.open()
        if in_background:
            backend.commit_in_background()
        opened.append(backend)
        return backend

    yield open_one
    for backend in opened:
        if backend._env is not None and backend._failure is None:
            check_invariants(backend)
        backend.close()


@pytest.fixture(params=[False, True], ids=["inline", "in_background"])
def backend(open_backend: Opener, request: pytest.FixtureRequest) -> Backend:
    return open_backend(in_background=request.param)
