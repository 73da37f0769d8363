"""A member on real files that the test drives, without an event loop or threads."""

import random
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from google.protobuf.message import Message

from miniet.clock import SystemClock
from miniet.engine.requests import RequestKind
from miniet.errors import RequestError
from miniet.server.member.bootstrap import BuiltMember, build_member
from miniet.server.rpc.recorders import Durations
from miniet.server.settings.config import Config
from tests.support.settling import rounds, settle


class DrivenMember:
    """Performs the steps of the server's `Driver`, in the same order.

    sync: whether to sync the WAL where the real driver would.
    """

    def __init__(self, member: BuiltMember, *, sync: bool = False) -> None:
        self._sync = sync
        self.engine = member.engine
        self.backend = member.backend
        self.log = member.log
        self._answered = 0

    def turn(self) -> bool:
        """Run one iteration of the Ready loop; return whether raft had any work."""
        engine, log = self.engine, self.log
        ready = engine.ready()
        if ready is not None:
            log.append(ready.hard_state, ready.entries)
            log.flush(self._sync and ready.must_sync)
            engine.apply(ready)
            engine.persisted(ready)
        if engine.is_snapshot_due:
            snapshot = engine.make_snapshot()
            log.save_snapshot(snapshot)
            engine.snapshot_saved(snapshot)
        settle(engine.step_compaction, "the compaction")
        return ready is not None

    def propose_all(self, kind: RequestKind, messages: list[Message]) -> None:
        """Put requests into the log together and run until all have succeeded."""
        self._answered = 0
        for message in messages:
            self.engine.propose(kind, message.SerializeToString(), self._take)
        for _ in rounds(lambda: self._answered < len(messages), "the proposals"):
            self.turn()
        self.engine.tick()

    def _take(self, outcome: Any) -> None:
        assert not isinstance(outcome, RequestError)
        self._answered += 1


@contextmanager
def driven_member(data_dir: Path, **settings: Any) -> Iterator[DrivenMember]:
    """Start a single member on `data_dir`. `settings` are fields of `Config`."""
    config = Config(**settings)
    built = build_member(
        config,
        str(data_dir),
        config.client_urls,
        SystemClock(),
        random.Random(1),
        Durations(),
    )
    with closing(built):
        member = DrivenMember(built)
        member.engine.campaign_soon()
        for _ in rounds(lambda: not member.engine.is_serving, "the startup"):
            member.turn()
        yield member
