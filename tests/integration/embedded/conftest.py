"""What the tests of embedded servers share."""

import pytest

import miniet
from miniet.server import node


@pytest.fixture
def long_grace_s(monkeypatch: pytest.MonkeyPatch) -> float:
    """Let servers that start from now on wait this long for open calls when they stop.

    So a test can tell a stop that waited from a stop on a busy machine.
    """
    grace_s = 30.0
    monkeypatch.setattr(node, "_STOP_GRACE_S", grace_s)
    return grace_s


@pytest.fixture(
    scope="module",
    params=[
        "thread",
        pytest.param("process", marks=pytest.mark.extended),
    ],
)
def process(request):
    """The argument `process` of `Server`: a test that uses it runs in both modes.

    In `make test`, `test_process.py` and `test_modes.py` cover the child process.
    """
    return request.param == "process"


@pytest.fixture(scope="module")
def _frozen(process):
    with miniet.Server(
        clock="frozen", auto_compaction_retention="1h", process=process
    ) as server:
        yield server


@pytest.fixture
def frozen(_frozen):
    """An empty server with a frozen clock that keeps an hour of history."""
    _frozen.reset()
    return _frozen
