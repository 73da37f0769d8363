"""Data directories that miniet has written, one turn at a time."""

import random
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from google.protobuf.message import Message

from miniet.clock import SystemClock
from miniet.engine.requests import RequestKind
from miniet.memory.counts import Counts
from miniet.pb import rpc_pb2
from miniet.server.member.bootstrap import build_member
from miniet.server.rpc.recorders import Durations
from miniet.server.settings.config import Config
from tests.support.driven_member import DrivenMember, driven_member

LEASES = (7, 8, 9)
"""Two with keys, one without."""


def puts(numbers: range, value: bytes = b"v", lease: int = 0) -> list[Message]:
    return [
        rpc_pb2.PutRequest(key=b"/%d/%d" % (i % 3, i), value=value, lease=lease)
        for i in numbers
    ]


def deletes(numbers: range) -> list[Message]:
    return [rpc_pb2.DeleteRangeRequest(key=b"/%d/%d" % (i % 3, i)) for i in numbers]


def write_history(member: DrivenMember) -> None:
    """Leave live, changed, deleted, revived, leased and large keys behind."""
    grants: list[Message] = [rpc_pb2.LeaseGrantRequest(ID=id, TTL=900) for id in LEASES]
    member.propose_all(RequestKind.LEASE_GRANT, grants)
    member.propose_all(RequestKind.PUT, puts(range(300), b"first"))
    member.propose_all(RequestKind.PUT, puts(range(40), b"leased", LEASES[0]))
    member.propose_all(RequestKind.DELETE_RANGE, deletes(range(10, 30)))
    revision = member.engine.store.current_revision
    compaction: list[Message] = [rpc_pb2.CompactionRequest(revision=revision)]
    member.propose_all(RequestKind.COMPACTION, compaction)
    member.propose_all(RequestKind.PUT, puts(range(5), b"free again"))
    member.propose_all(RequestKind.PUT, puts(range(15, 25), b"revived", LEASES[1]))
    member.propose_all(RequestKind.DELETE_RANGE, deletes(range(20, 45)))
    member.propose_all(RequestKind.PUT, puts(range(2), bytes(100_000)))


@pytest.fixture
def make_member(tmp_path: Path) -> Callable[..., Path]:
    """Write a history with the given settings and return the data directory."""

    def make(**settings: int) -> Path:
        with driven_member(tmp_path / "data", **settings) as member:
            write_history(member)
        return tmp_path / "data"

    return make


@pytest.fixture
def data_dir(make_member: Callable[..., Path]) -> Path:
    # Timed commits would make the page layout depend on the speed of the machine.
    return make_member(snapshot_count=100, backend_batch_interval_s=3600)


def counts_of_start(data_dir: Path) -> Counts:
    """Start a member on the directory and return what it holds before it runs."""
    config = Config()
    member = build_member(
        config, data_dir, (), SystemClock(), random.Random(1), Durations()
    )
    with closing(member):
        return Counts.of(member.statistics())
