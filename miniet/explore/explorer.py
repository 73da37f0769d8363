"""`Explorer`: what the page shows, and the actions that change it."""

import threading
from collections import deque
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from miniet.embedded.server import Server
from miniet.errors import MinietError
from miniet.explore import actions
from miniet.explore.fields import ActionError, Fields
from miniet.explore.lessons import LESSONS
from miniet.explore.sandbox import ROWS, Sandbox
from miniet.inspection import Inspection

_HISTORY_MAX = 8
_FIRST_LESSON = next(iter(LESSONS))
_OUTSIDE = "write by another client"
_REJECTED = "rejected request"


class Explorer:
    """A started sandbox with its history. All methods are thread-safe."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self._lock = threading.Lock()
        self._history: deque[dict[str, Any]] = deque(maxlen=_HISTORY_MAX)
        self._change_count = 0
        self._last_index = 0
        self._inspected: tuple[object, Inspection] | None = None  # with its statistics
        self._lesson = _FIRST_LESSON
        # Steps done; None after another action, which makes the lesson's texts untrue.
        self._position: int | None = 0
        self._record("new server")

    def state(self) -> dict[str, Any]:
        """Return everything that the page draws, as JSON values."""
        with self._lock:
            return self._refresh(_OUTSIDE)

    def act(self, request: object) -> dict[str, Any]:
        """Run an action, and return the new `state`.

        Besides those of `actions`, there are `lesson`, which begins one on a new
        server, and `next`, which runs its next step.

        Raises:
            MinietError: the action is invalid, or the server has rejected it.
        """
        fields = Fields(request)
        with self._lock:
            with suppress(MinietError):  # even a failed server can be reset
                self._refresh(_OUTSIDE)
            paused_at = self.sandbox.paused_at
            try:
                if fields.text("action") == "lesson":
                    summary = self._begin_lesson(fields.text("lesson"))
                elif fields.text("action") == "next":
                    summary = self._continue_lesson()
                else:
                    summary = self._run(fields)
            except MinietError:
                # The server rejects some requests only when it applies their entries.
                if self.sandbox.paused_at == paused_at:
                    self._refresh(_REJECTED)
                else:  # a stepped put, whose entry is in the log already
                    self._position = None
                    self._record(_REJECTED)
                raise
            return self._record(summary)

    def close(self) -> None:
        """Stop the sandbox after the current action."""
        with self._lock:
            self.sandbox.stop()

    def _run(self, fields: Fields) -> str:
        summary = actions.run(self.sandbox, fields)
        self._position = None
        if fields.text("action") == "reset":
            self._history.clear()
            self._position = 0
        return summary

    def _begin_lesson(self, name: str) -> str:
        if name not in LESSONS:
            raise ActionError(f"unknown lesson {name!r:.40}; use {', '.join(LESSONS)}")
        self._lesson = name
        return self._run(Fields({"action": "reset"}))

    def _continue_lesson(self) -> str:
        steps, position = LESSONS[self._lesson].steps, self._position
        if position is None or position == len(steps):
            raise ActionError("the lesson has ended; select a lesson to begin one")
        step = steps[position]
        summaries = [self._run(Fields(each)) for each in step.actions]
        for reader in self.sandbox.watchers.values():
            reader.wait_for(step.event_count)
        self._position = position + 1
        return "; ".join(summaries)

    def _inspect(self) -> Inspection:
        """Inspect the server, unless its counts show that nothing has changed."""
        statistics = self.sandbox.server.statistics()
        if self._inspected is None or self._inspected[0] != statistics:
            self._inspected = statistics, self.sandbox.server.inspect(limit=ROWS)
        return self._inspected[1]

    def _refresh(self, cause: str) -> dict[str, Any]:
        """Return the state. If the raft log has grown, add `cause` to the history."""
        inspection = self._inspect()
        if _last_index(inspection) != self._last_index:
            self._position = None
            if self._history[-1]["text"] == cause:
                self._history.pop()
            self._add_history(cause, inspection)
        return self._describe(inspection)

    def _record(self, summary: str) -> dict[str, Any]:
        self.sandbox.settle()
        self._inspected = None  # moving the clock changes no count
        inspection = self._inspect()
        self._add_history(summary, inspection)
        return self._describe(inspection)

    def _add_history(self, text: str, inspection: Inspection) -> None:
        self._history.append({"text": text})
        self._change_count += 1
        self._last_index = _last_index(inspection)

    def _describe(self, inspection: Inspection) -> dict[str, Any]:
        sandbox = self.sandbox
        requests = sandbox.server.statistics().requests
        # An action's effects may still be arriving, so its sizes stay up to date.
        sizes = _sizes(inspection) | {"server": requests.response_in_flight_bytes}
        self._history[-1] = self._history[-1] | {"sizes": sizes}
        return {
            "change_count": self._change_count,
            "inspection": inspection.to_json(),
            "response_bytes": requests.response_in_flight_bytes,
            "response_bytes_max": requests.response_in_flight_bytes_max,
            "watch_clients": [
                {
                    "number": number,
                    "key": reader.key,
                    "is_stalled": reader.is_stalled,
                    "event_count": reader.event_count,
                    "last_event": reader.last_event,
                    "compact_revision": reader.compact_revision,
                }
                for number, reader in sorted(sandbox.watchers.items())
            ],
            "unread_range_count": len(sandbox.ranges),
            "paused_at": sandbox.paused_at,
            "lesson": self._lesson,
            "position": self._position,
            "history": [*self._history],
        }


@contextmanager
def exploring() -> Iterator[Explorer]:
    """Run an explorer in a temporary directory, and delete that afterwards."""
    _import_untraced()
    with TemporaryDirectory(prefix="miniet-explore-") as directory:
        sandbox = Sandbox(Path(directory, "data"))
        sandbox.start()
        with closing(Explorer(sandbox)) as explorer:
            yield explorer


def _import_untraced() -> None:
    """Run the server's lazy imports now: traced, they are slow and count as memory."""
    with Server() as server:
        server.client().put("key", "value")
        server.inspect()
        server.capture()


def _last_index(inspection: Inspection) -> int:
    assert inspection.raft_log is not None  # only files lack a structure
    return inspection.raft_log.last_index


def _sizes(inspection: Inspection) -> dict[str, int]:
    assert inspection.raft_log is not None
    assert inspection.watchers is not None
    return {
        "raft_log": inspection.raft_log.size.miniet_bytes,
        "index": inspection.index.size.miniet_bytes,
        "leases": inspection.leases.size.miniet_bytes,
        "watchers": inspection.watchers.size.miniet_bytes,
        "in_use": inspection.backend.in_use_bytes,
        "free": inspection.backend.free_bytes,
    }
