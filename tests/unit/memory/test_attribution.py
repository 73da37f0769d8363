"""From frames to a component."""

from pathlib import Path

import pytest

import miniet
from miniet.memory.attribution import owner_of, shown_path
from miniet.memory.components import Component

HOME = str(Path(miniet.__file__).parent)
RAFT = (f"{HOME}/raft/log.py", 7)
MVCC = (f"{HOME}/mvcc/store.py", 8)
LIBRARY = ("/usr/lib/python3/sortedcontainers/sorteddict.py", 9)
TEST = (f"{Path(HOME).parent}/tests/raft/log.py", 1)
TRANSPARENT = [
    LIBRARY,
    TEST,
    (f"{HOME}/pb/rpc_pb2.py", 1),
    (f"{HOME}/client/etcd.py", 1),
    (f"{HOME}/lab/runner.py", 1),
    (f"{HOME}/cli/serve.py", 1),
    (f"{HOME}/protowire.py", 1),
    (f"{HOME}/raftish/log.py", 1),
    ("<string>", 1),
    ("<frozen abc>", 1),
]


def test_innermost_component_frame_determines_the_owner() -> None:
    assert owner_of([LIBRARY, RAFT, MVCC]) == (Component.RAFT, RAFT)
    assert owner_of([MVCC, RAFT]) == (Component.MVCC, MVCC)


@pytest.mark.parametrize("frame", TRANSPARENT, ids=lambda frame: Path(frame[0]).name)
def test_frames_outside_components_are_skipped(frame: tuple[str, int]) -> None:
    assert owner_of([frame, MVCC]) == (Component.MVCC, MVCC)
    assert owner_of([frame]) is None


def test_tracing_allocations_are_not_attributed_to_the_caller() -> None:
    assert owner_of([LIBRARY, (f"{HOME}/memory/tracing.py", 1), MVCC]) is None


@pytest.mark.parametrize("component", Component)
def test_every_component_is_a_package(component: Component) -> None:
    package = Path(HOME, component)
    assert package.joinpath("__init__.py").is_file()
    frame = (str(package / "a.py"), 1)
    assert owner_of([frame]) == (component, frame)


def test_shown_path_is_relative_to_the_project_root() -> None:
    assert shown_path(RAFT[0]) == "miniet/raft/log.py"


def test_import_allocations_are_not_attributed_to_the_importer():
    importer = "<frozen importlib._bootstrap>", 1
    assert owner_of([importer, MVCC]) is None
    # A user's module may fill a store while it is being imported.
    assert owner_of([MVCC, importer]) == (Component.MVCC, MVCC)


@pytest.mark.parametrize("file", ["memory/capture.py", "trace/tracer/sampler.py"])
def test_measuring_code_is_not_attributed_to_the_component_that_calls_it(file):
    assert owner_of([LIBRARY, (f"{HOME}/{file}", 1), RAFT]) is None
