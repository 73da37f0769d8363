"""`Explorer`: the state that the page shows, and the actions that change it.

Most read-only actions keep the user's place in a lesson. After any other action, the
Resume button replays the lesson up to the same step. Going to another lesson, or to a
step that has not run yet, starts a new server. If that would erase the user's own
changes, the user must confirm it first.
"""

import gc
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from miniet.common.directories import TemporaryDirectory
from miniet.embedded.server import Server
from miniet.errors import MinietError
from miniet.memory.stacks import Lines
from miniet.tools.explore import actions
from miniet.tools.explore.fields import ActionError, Fields
from miniet.tools.explore.lessons import LESSONS, Lesson
from miniet.tools.explore.moments import (
    Moment,
    Scene,
    describe_history,
    describe_traced,
)
from miniet.tools.explore.sandbox import Sandbox, wait_until

_HISTORY_MAX = 24
_STEP_S_MAX = 20.0
_FIRST_LESSON = next(iter(LESSONS))
_OUTSIDE = "request by another client"
_OUTSIDE_READ = "read by another client"
_REJECTED = "rejected request"


class UnconfirmedError(ActionError):
    """The action would erase the user's changes. Ask, and repeat it with `erase`."""


class Explorer:
    """A started sandbox with its history. All methods are thread-safe."""

    def __init__(self, sandbox: Sandbox) -> None:
        self.sandbox = sandbox
        self._lock = threading.Lock()
        self._history: deque[Moment] = deque(maxlen=_HISTORY_MAX)
        self._change_count = 0
        self._lesson_name = _FIRST_LESSON
        self._steps: list[Moment] = []  # the lesson's start, then each completed step
        # If set, the page shows this moment instead of the newest.
        self._earlier: Moment | None = None
        self._member = ""
        # Each member's traced memory before the first action.
        self._empty: dict[str, Lines] = {}
        # Whether the user or another client has changed the sandbox since its reset.
        self._has_own_changes = False
        self._begin_history()

    def state(self) -> dict[str, Any]:
        """Return everything that the page draws, as JSON values."""
        with self._lock:
            self._refresh(_OUTSIDE)
            return self._describe()

    def act(self, request: object) -> dict[str, Any]:
        """Run an action, and return the new `state`.

        In addition to the actions in the `actions` module, there are:
            lesson   start a lesson on a new server, and run it up to `step`
            open     show a `step` of a `lesson`; start over only if it has not run
            reset    start the same lesson again
            next     run or show the next step
            back     show the previous step
            show     show a `row` of the history
            select   show the structures of a `member`

        Raises:
            UnconfirmedError: `lesson`, `open` or `next` would erase the user's changes,
                and the field `erase` is not `yes`. Nothing has changed.
            MinietError: the action is invalid, or the server has rejected it.
        """
        fields = Fields(request)
        own = {
            "lesson": self._choose_lesson,
            "open": self._open,
            "reset": lambda _: self._begin_lesson(self._lesson_name, 0, fields),
            "next": self._next,
            "back": self._back,
            "show": self._show,
            "select": self._select,
        }
        with self._lock:
            # Ignore errors, so that the user can still reset a failed server.
            with suppress(MinietError):
                self._refresh(_OUTSIDE)
            own.get(fields.text("action"), self._experiment)(fields)
            return self._describe()

    def measure(self) -> dict[str, int]:
        """Measure the newest moment with tracemalloc; return the bytes by component.

        Measuring takes as long as an action, so the page requests it separately, after
        it has drawn the action's result.
        """
        with self._lock:
            self._refresh(_OUTSIDE)
            self._measure()
            traced = self._history[-1].traced.get(self._member, {})
            return {component: each["bytes"] for component, each in traced.items()}

    def close(self) -> None:
        """Stop the sandbox after the current action."""
        with self._lock:
            self.sandbox.stop()

    @property
    def _lesson(self) -> Lesson:
        return LESSONS[self._lesson_name]

    @property
    def _shown(self) -> Moment:
        return self._earlier or self._history[-1]

    # ---- lessons

    def _choose_lesson(self, fields: Fields) -> None:
        earlier = self._lesson_name
        try:
            self._begin_lesson(*_place(fields), fields)
        except MinietError:
            # If no member started, as with a cluster on Windows, return to the previous
            # lesson.
            if self._lesson_name != earlier and not self.sandbox.running():
                self._begin_lesson(earlier, 0, fields)
            raise

    def _open(self, fields: Fields) -> None:
        name, position = _place(fields)
        if name == self._lesson_name and position < len(self._steps):
            self._view_step(position)
        else:
            self._choose_lesson(fields)

    def _begin_lesson(self, name: str, position: int, fields: Fields) -> None:
        """Replace the server with an empty one, and run `position` steps of a lesson.

        This is the only method that erases the server's data. If the user has changed
        that data, it raises `UnconfirmedError` unless `fields` has the user's consent.
        """
        may_erase = fields.text("action") == "reset" or fields.text("erase") == "yes"
        if self._has_own_changes and not may_erase:
            raise UnconfirmedError("Erase your own changes to run the lesson?")
        self._lesson_name, self._has_own_changes = name, False
        self.sandbox.reset(self._lesson.process_count)
        self._begin_history()
        for _ in range(position):
            self._run_step()

    def _begin_history(self) -> None:
        self.sandbox.settle()
        scene = Scene.of(self.sandbox)
        self._history.clear()
        self._add("new server" if len(scene.members) == 1 else "new cluster", 0, scene)
        self._steps, self._earlier = [self._history[-1]], None
        self._member, self._empty = next(iter(scene.members)), {}

    def _next(self, fields: Fields) -> None:
        position = self._shown.position
        if position is None or position == len(self._lesson.steps):
            raise ActionError("the lesson has ended; select a lesson to begin one")
        if position + 1 < len(self._steps):
            self._view_step(position + 1)
        elif self._history[-1].position is None:
            self._begin_lesson(self._lesson_name, position + 1, fields)
        else:
            self._run_step()

    def _back(self, _: Fields) -> None:
        if not (position := self._shown.position):
            raise ActionError("there is no previous step")
        self._view_step(position - 1)

    def _view_step(self, position: int) -> None:
        """Show the state after a lesson step that has already run.

        Read-only actions, such as Watch, add history rows without leaving the step. If
        the newest row still belongs to this step, show that row, so that they appear.
        """
        newest = self._history[-1]
        self._view(newest if newest.position == position else self._steps[position])

    def _run_step(self) -> None:
        position, sandbox = len(self._steps), self.sandbox
        step = self._lesson.steps[position - 1]
        self._measure_for_back()
        try:
            for number, each in enumerate(step.actions):
                # Inspect the members between actions too: the RSS simulation sees only
                # the states that are inspected.
                if number:
                    sandbox.settle()
                    Scene.of(sandbox)
                self._run(Fields(each))
        except MinietError as error:
            self._record(getattr(error, "summary", "") or _REJECTED, None)
            raise
        if is_reached := step.is_reached:
            sandbox.settle()
            wait_until(lambda: is_reached(Scene.of(sandbox)), _STEP_S_MAX)
        self._record(step.button[0].lower() + step.button[1:], position)
        self._history[-1].has_actions = bool(step.actions)
        self._steps.append(self._history[-1])
        self._view(self._history[-1])

    # ---- other actions

    def _experiment(self, fields: Fields) -> None:
        paused_at = self.sandbox.paused_at
        self._measure_for_back()
        try:
            summary = self._run(fields)
        except MinietError as error:
            if effect := getattr(error, "summary", ""):
                self._has_own_changes = True
                self._record(effect, None)
            # The server rejects some requests only when it applies their entries, so
            # even a rejected request may have changed the raft log.
            elif self.sandbox.paused_at == paused_at:
                self._refresh(_REJECTED)
            # The server rejected a paused put when it resumed. Its entry was logged
            # earlier, so `_refresh` would add no history row.
            else:
                self._record(_REJECTED, None)
            raise
        is_harmless = self._lesson.allows(fields.text("action"))
        self._has_own_changes |= not is_harmless
        self._record(summary, self._history[-1].position if is_harmless else None)

    def _run(self, fields: Fields) -> str:
        summary = actions.run(self.sandbox, fields)
        if fields.text("action") in ("put", "delete", "lease"):
            # Stop showing the clients of earlier step-by-step puts. On the page, they
            # would look like the clients of this write.
            self.sandbox.put_clients.clear()
        return summary

    def _show(self, fields: Fields) -> None:
        row = fields.integer("row", self._change_count, default=self._change_count)
        moment = next((each for each in self._history if each.number == row), None)
        if moment is None:
            raise ActionError(f"row {row} is no longer in the history")
        self._view(moment)

    def _select(self, fields: Fields) -> None:
        self._member = fields.choice("member", self._shown.scene.members)

    def _view(self, moment: Moment) -> None:
        self._earlier = None if moment is self._history[-1] else moment
        if moment.position and (name := self._lesson.steps[moment.position - 1].member):
            self._member = name

    # ---- the history

    def _refresh(self, cause: str) -> None:
        """Add a history row with the text `cause` if there are new requests.

        Without any, update the newest row with the current state. Reads keep the user's
        place in the lesson.
        """
        scene, newest = Scene.of(self.sandbox), self._history[-1]
        text = _OUTSIDE_READ if cause == _OUTSIDE else cause
        if scene.has_changes_since(newest.scene):
            self._has_own_changes |= cause == _OUTSIDE
            self._add(cause, None, scene)
            if newest.text == cause and newest is not self._earlier:
                del self._history[-2]
        elif scene.has_reads_since(newest.scene) and newest.text != text:
            self._add(text, newest.position, scene)
        else:
            newest.scene = scene

    def _measure(self) -> None:
        newest, traced = self._history[-1], {}
        with suppress(MinietError):  # This fails if a member has just stopped.
            traced = self.sandbox.traced()
        if newest is self._steps[0]:
            self._empty = traced
        newest.traced = {
            name: describe_traced(traced.get(name, {}), self._empty.get(name))
            for name in newest.scene.members
        }

    def _measure_for_back(self) -> None:
        """Measure the current lesson step's memory, so that Back can show it later."""
        if self._history[-1] is self._steps[-1] and not self._history[-1].traced:
            self._measure()

    def _record(self, summary: str, position: int | None) -> None:
        self.sandbox.settle()
        self._add(summary, position, Scene.of(self.sandbox))
        self._earlier = None

    def _add(self, text: str, position: int | None, scene: Scene) -> None:
        before = self._history[-1].scene if self._history else None
        self._change_count += 1
        self._history.append(Moment(self._change_count, text, position, scene, before))

    def _describe(self) -> dict[str, Any]:
        return self._shown.describe(self._member) | {
            "change_count": self._change_count,
            "is_earlier": self._earlier is not None,
            "has_own_changes": self._has_own_changes,
            "is_put_paused": self.sandbox.paused_at is not None,
            "has_processes": bool(self.sandbox.processes),
            "endpoints": self.sandbox.endpoints,
            "lesson": self._lesson_name,
            "steps_done": len(self._steps) - 1,
            "history": describe_history(self._history, self._member),
        }


def _place(fields: Fields) -> tuple[str, int]:
    """Return the requested lesson's name and step number."""
    name = fields.choice("lesson", LESSONS)
    return name, fields.integer("step", len(LESSONS[name].steps), default=0)


@contextmanager
def exploring(*, owns_process: bool = False) -> Iterator[Explorer]:
    """Run an explorer in a temporary directory, which is deleted afterwards.

    Args:
        owns_process: the process runs nothing else, so `gc.freeze` may be called.
    """
    _import_untraced()
    if owns_process:
        # Exclude the imported modules from garbage collection, to speed up the
        # collection before each measurement.
        gc.freeze()
    with TemporaryDirectory() as directory:
        sandbox = Sandbox(Path(directory, "data"))
        sandbox.start()
        with closing(Explorer(sandbox)) as explorer:
            yield explorer


def _import_untraced() -> None:
    """Run the server's lazy imports before tracing starts.

    Under tracemalloc they are slow, and would count as the server's memory.
    """
    with Server() as server:
        server.client().put("key", "value")
        server.inspect()
        server.capture()
