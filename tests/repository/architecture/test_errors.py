"""Every refusal that miniet can utter has its code and its text."""

import importlib
import inspect
import pickle
import pkgutil
from collections.abc import Iterator
from pathlib import Path

import pytest

import miniet
from miniet.errors import MinietError, RequestError
from miniet.server.rpc.rpc_errors import STATUSES
from tests.repository.architecture.sources import ROOT

# Refusals without a row, on purpose. Where one did reach a client, it would arrive as
# Unknown with its own text.
NOT_FOR_CLIENTS = {
    # Between the engine and its components.
    "miniet.lease.errors.LeaseExpiredError",
    "miniet.backend.errors.KeySizeError",
    "miniet.raft.errors.CompactedError",
    "miniet.raft.errors.SnapshotOutOfDateError",
    "miniet.raft.errors.StepLocalMessageError",
    "miniet.raft.errors.StepPeerNotFoundError",
    "miniet.raft.errors.StorageError",
    "miniet.raft.errors.UnavailableError",
    # A defragmentation that failed: etcd, too, sends the file system's own words.
    "miniet.backend.errors.BackendBusyError",
    "miniet.backend.errors.DefragmentError",
    "miniet.backend.errors.FakeFilesError",
    # Never raised.
    # It brings its own status.
    "miniet.server.rpc.rpc_errors.CallError",
}


def refusals() -> set[type[RequestError]]:
    """Return all subclasses, after importing everything that could define one."""
    for module in pkgutil.walk_packages(miniet.__path__, "miniet."):
        if not module.name.startswith("miniet.pb.") and module.name not in (
            "miniet.__main__",  # runs when imported
        ):
            importlib.import_module(module.name)
    return set(_below(RequestError))


def _below(kind: type[RequestError]) -> Iterator[type[RequestError]]:
    for subclass in kind.__subclasses__():
        # Tests may have made classes of their own.
        if subclass.__module__.startswith("miniet."):
            yield subclass
        yield from _below(subclass)


def _place(kind: type[RequestError]) -> str:
    file = Path(inspect.getfile(kind)).relative_to(ROOT)
    return f"{file}:{inspect.getsourcelines(kind)[1]}"


def test_every_request_error_has_a_grpc_status() -> None:
    without = [
        f"{_place(kind)}: {kind.__name__} has no row in STATUSES of "
        "miniet/server/rpc/rpc_errors.py (errors: every refusal is mapped)"
        for kind in refusals()
        if f"{kind.__module__}.{kind.__qualname__}" not in NOT_FOR_CLIENTS
        and not any(parent in STATUSES for parent in kind.__mro__)
    ]
    if without:
        pytest.fail("\n".join(sorted(without)), pytrace=False)


def test_status_table_lists_only_miniet_request_errors() -> None:
    assert set(STATUSES) <= refusals()


def test_every_error_survives_pickling():
    """Else `multiprocessing.Pool.map` would wait forever for a worker that raised."""
    refusals()  # imports all modules
    kinds = set(_below(MinietError))
    assert len(kinds) > 80
    for kind in kinds:
        error = kind.__new__(kind)
        error.args = ("a text that is not the constructor's argument",)
        vars(error).update(path="db", offset=3, remedy=None)
        error.add_note("a note")
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), copy.args, vars(copy)) == (kind, error.args, vars(error))
