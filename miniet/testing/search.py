"""`Search`: plays histories on new servers, and shrinks those that fail.

A history has puts, deletes, txns, leases, logical and physical compactions, reads and
watches at old revisions, HashKV, defragmentation, restarts and kills, on four keys.
Meanwhile, open watchers idle, fill their stream, request progress, are canceled, and
resume after restarts.

The tenth history, and every 50th after it, is a `wide_history`, whose compactions need
several batches. A wide history is skipped if the server rejects one of its requests, or
takes over 5 s to respond.
"""

import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from random import Random

from miniet.client import ClientError
from miniet.clock import monotonic
from miniet.releases import DEFAULT_RELEASE, Release, release_of
from miniet.testing.api import (
    Compact,
    Defragment,
    HashKV,
    History,
    MeasureSpace,
    Put,
    Restart,
)
from miniet.testing.generator import is_large, random_history
from miniet.testing.known_issues import LOST_DELETION, KnownIssue
from miniet.testing.properties import (
    OF_WATCHES,
    PROPERTY_OF,
    InvalidRequestError,
    Property,
    StricterServerError,
    UndecidedError,
    UnsupportedRequestError,
    Violation,
    play,
)
from miniet.testing.remote import Remote
from miniet.testing.servers import CommandError, check_command, new_server
from miniet.testing.shrinking import Shrinker, without
from miniet.testing.wide import is_wide, wide_history

EXERCISES_MIN = 15
"""How many histories must exercise a property before it is reported as satisfied.

The least often exercised property needs about 60 histories to reach this count. For
comparison, one history in eight triggers etcd's issue 22376.
"""
TOO_FEW = f"fewer than {EXERCISES_MIN} histories exercised it"
DEFAULT_S = 45.0
"""The minimum duration of a search that has no count or time limit."""
HISTORIES_MAX = 300
"""A search without a count or time limit may stop after this many histories, even if
some property has been exercised fewer than `EXERCISES_MIN` times."""
REPLAYS = 10
"""How many times a saved history is played by default, since its bug may be a race."""
SHRINK_GRACE_S = 10.0
"""How long shrinking may continue after the time limit."""
_COLLECT_S = 20.0
"""Seconds to collect failures before shrinking them; at most half of the time limit."""
_STEPS = 30
_WIDE_FIRST, _WIDE_EVERY = 10, 50
"""The 10th, 60th, ... history has many keys."""
_SHRINKING_SILENCE_S = 0.5
"""How long to wait for a watcher's next event while shrinking.

The final run, which confirms the result, uses the normal timeout.
"""
_FAST_STARTUP = ("--heartbeat-interval=2", "--election-timeout=10")
_BATCH_FLAGS = ("compaction-batch-limit", "experimental-compaction-batch-limit")
_BATCH_LIMIT = 2
"""Records per compaction batch. etcd pauses for 10 ms after each batch, so small
batches give a kill time to interrupt the compaction."""
_NOT_OF_RESPONSES = Property.AVAILABILITY, Property.SPACE


@dataclass
class Finding:
    """A violation, with the shortest history found for it so far.

    is_confirmed: whether it occurred again after shrinking; None if not tried.
    failed_replays: how many times its history failed under `--replay`.
    """

    violation: Violation
    is_minimal: bool = False
    is_confirmed: bool | None = None
    failed_replays: int = 0

    @property
    def reported(self) -> Violation:
        """The violation, attributed to the property that most likely caused it.

        If a fully shrunk history with a wrong response still contains a restart or a
        defragmentation, the failure depends on that operation. The violation is then
        reported under the operation's property.
        """
        kinds = {type(request) for request in self.violation.history}
        is_of_response = self.violation.property not in _NOT_OF_RESPONSES
        if self.is_minimal and is_of_response:
            for kind in (Restart, Defragment):
                if kind in kinds:
                    return replace(self.violation, property=PROPERTY_OF[kind])
        return self.violation


def _histories(seed: int) -> Iterator[History]:
    """Yield the endless sequence of histories that `seed` determines.

    miniet's own tests also play the first histories of this sequence.
    """
    random = Random(seed)
    for index in itertools.count():
        if (index + 1) % _WIDE_EVERY == _WIDE_FIRST:
            yield wide_history(Random(seed + index))
        else:
            yield random_history(random, _STEPS)


def _shrinking_cost(finding: Finding) -> tuple[bool, int]:
    """Return a sort key that puts the findings that are cheapest to shrink first.

    A failure right after a restart is slow to reproduce, and may depend on timing.
    """
    history = finding.violation.history
    return any(isinstance(each, Restart) for each in history[-2:]), len(history)


def _interest(violation: Violation) -> tuple[bool, bool, int]:
    """Return a sort key: unknown bugs first, then crashes, then short histories."""
    is_crash = violation.property is Property.AVAILABILITY
    return violation.issue is not None, not is_crash, len(violation.history)


class Search:
    """Checks servers started from one command. Its results can be read at any time.

    added_flags: the flags that `prepare` adds to the command, if the server takes them.
    version: the version from the server's Status response; empty if unavailable.
    checks: how many responses were compared for each property.
    exercises: how many histories exercised each property; see `play`.
    replay_count: how often a replay has played each of its histories.
    findings: one per known issue, and one per property for the other violations.
    unsupported: for each property that the server does not support, the reason.
    undecided: for each property with an inconclusive check, the reason.

    Args:
        accepted: the numbers of the known issues that do not fail the check.
    """

    def __init__(self, command: Sequence[str], accepted: Collection[int] = ()) -> None:
        check_command(command)
        self.command = [*command]
        self.added_flags: list[str] = []
        self.version = ""
        self.is_miniet = False
        self.seed: int | None = None  # None in a replay
        self.history_count = self.replay_count = 0
        self.findings: list[Finding] = []
        self.checks: Counter[Property] = Counter()
        self.exercises: Counter[Property] = Counter()
        self.unsupported: dict[Property, str] = {}
        self.undecided: dict[Property, str] = {}
        self._accepted = accepted
        self._begun_s = monotonic()
        self._issues: dict[Property, set[KnownIssue]] = defaultdict(set)
        self._skipped_kinds: tuple[type, ...] = ()
        self.on_progress: Callable[[str], None] = lambda text: None

    def prepare(self) -> None:
        """Detect the server's version and features, or raise `CommandError`."""
        self.on_progress("Starting a server")
        with new_server(self.command) as server:
            with suppress(ClientError):
                self.version = server.client().status().version
                server.client().inspect()
                self.is_miniet = True
            with suppress(UndecidedError):  # the search will hit the same error
                for found in play([Put(b"a", b"1"), HashKV()], Remote(server)):
                    if found.property is Property.HASHES:
                        self._skip(found.property, "it is not etcd's hash", HashKV)
        flags = [*_FAST_STARTUP]
        if self.release is not None:
            names = [*filter(self.release.has_flag, _BATCH_FLAGS)]
            flags += [f"--{name}={_BATCH_LIMIT}" for name in names[:1]]
        given = " ".join(self.command)
        flags = [f for f in flags if f.partition("=")[0].lstrip("-") not in given]
        with suppress(CommandError), new_server([*self.command, *flags]):
            self.added_flags = flags

    @property
    def release(self) -> Release | None:
        """The etcd release that the server claims to be."""
        try:
            return release_of(self.version)
        except ValueError:
            return None

    def is_emulated(self, issue: KnownIssue | None) -> bool:
        """Return whether the server is miniet and emulates this etcd bug."""
        return self.is_miniet and issue is LOST_DELETION

    def is_accepted(self, issue: KnownIssue | None) -> bool:
        """Return whether the user has accepted this bug."""
        return issue is not None and issue.number in self._accepted

    @property
    def properties(self) -> list[Property]:
        """The properties to report.

        A search reports all properties. A replay reports only those that it tried to
        check.
        """
        reached = self.checks.keys() | self.unsupported.keys() | self.undecided.keys()
        return [each for each in Property if self.seed is not None or each in reached]

    @property
    def lacking(self) -> list[Property]:
        """The properties that fewer than `EXERCISES_MIN` histories exercised.

        Unsupported and inconclusive properties are left out. The list is empty when
        saved histories are replayed.
        """
        settled = self.unsupported.keys() | self.undecided.keys()
        open_ones = (p for p in Property if self.seed is not None and p not in settled)
        return [each for each in open_ones if self.exercises[each] < EXERCISES_MIN]

    @property
    def failures(self) -> list[Finding]:
        """The findings that the user has not accepted."""
        return [f for f in self.findings if not self.is_accepted(f.violation.issue)]

    def reason(self, checked: Property) -> str | None:
        """Return the explanation for a property's status, if there is one.

        It names the bugs found, or says why the check is unsupported or inconclusive.
        """
        if self.status(checked) in ("held", "violated", "accepted"):
            causes = self._causes(checked)
            causes = {each for each in causes if not self.is_accepted(each)} or causes
            names = sorted(f"etcd issue {each.number}" for each in causes if each)
            if names and None in causes:
                names.append("an unknown bug")
            return ", ".join(names) or None
        reasons = self.undecided | self.unsupported
        return reasons.get(checked, TOO_FEW)

    def status(self, checked: Property) -> str:
        """Return `held`, `violated`, `accepted`, `not supported` or `inconclusive`."""
        causes = self._causes(checked)
        if not all(map(self.is_accepted, causes)):
            return "violated"
        if checked in self.unsupported:
            return "not supported"
        if checked in self.undecided or checked in self.lacking:
            return "inconclusive"
        return "accepted" if causes else "held"

    def _causes(self, checked: Property) -> set[KnownIssue | None]:
        """Return the issues that violate a property; None stands for an unknown bug."""
        reported = (finding.reported for finding in self.findings)
        found = {each.issue for each in reported if each.property is checked}
        return found | self._issues[checked]

    def run(self, seed: int, count: int | None, limit_s: float | None) -> None:
        """Play histories generated from `seed` until `count` or `limit_s` is reached.

        Without either limit, the search runs for at least `DEFAULT_S`. It then stops
        once it has a failure, has exercised every property often enough, or has played
        `HISTORIES_MAX` histories. It collects failures for a while before shrinking, so
        that it can start from the shortest failure of each kind.

        Args:
            limit_s: seconds since this object was created.
        """
        self.seed, histories = seed, _histories(seed)
        deadline_s = self._begun_s + (limit_s or DEFAULT_S)
        shrink_from_s = monotonic() + min((deadline_s - monotonic()) / 2, _COLLECT_S)

        def is_done() -> bool:
            is_late = monotonic() >= deadline_s
            if count or limit_s:
                return self.history_count == count or bool(limit_s and is_late)
            has_verdict = bool(self.failures) or not self.lacking
            return is_late and (has_verdict or self.history_count >= HISTORIES_MAX)

        def shrink() -> None:
            end_s = deadline_s if limit_s else max(deadline_s, monotonic() + _COLLECT_S)
            self._shrink_all(end_s + SHRINK_GRACE_S)

        while not is_done():
            self.on_progress(self._progress(count))
            for violation in self._check(without(next(histories), self._skipped_kinds)):
                self._note(violation)
            self.history_count += 1
            if shrink_from_s <= monotonic() and not is_done():
                shrink()
        shrink()

    def _progress(self, count: int | None) -> str:
        total = f" of {count}" if count else ""
        text = (
            f"History {self.history_count + 1}{total}; violations: {len(self.findings)}"
        )
        if not self.lacking:
            return text
        least = min(self.lacking, key=self.exercises.__getitem__)
        exercised = f"{self.exercises[least]} of {EXERCISES_MIN}"
        return f"{text}; least exercised: {least.label}, {exercised}"

    def replay(
        self, saved: Sequence[tuple[History, bool]], count: int, limit_s: float | None
    ) -> None:
        """Play each saved history `count` times; raise `CommandError` on timeout.

        Args:
            saved: pairs of a history and whether that history is minimal.
        """
        failed: dict[int, Finding] = {}
        while self.replay_count < count:
            for number, (history, is_minimal) in enumerate(saved, 1):
                if monotonic() >= self._begun_s + (limit_s or inf):
                    raise CommandError("the time limit ended the replay")
                self.on_progress(
                    f"Replay {self.replay_count + 1} of {count}, history {number}"
                )
                if violation := self._replay_once(number, history):
                    if number not in failed:
                        failed[number] = Finding(violation, is_minimal, True)
                        self.findings.append(failed[number])
                    failed[number].failed_replays += 1
                self.history_count = max(self.history_count, number)
            self.replay_count += 1

    def _replay_once(self, number: int, history: History) -> Violation | None:
        """Play a saved history; return a violation that is not accepted, or None."""
        try:
            found = self._check(history)
        except InvalidRequestError as error:
            raise CommandError(f"cannot replay history {number}: {error}") from None
        # Report a violation that the user has not accepted, if there is one. Prefer the
        # latest, because the history was saved for its last request. An earlier
        # violation may be a known bug.
        found.sort(key=lambda each: (self.is_accepted(each.issue), -len(each.history)))
        if found and self.is_accepted(found[0].issue):
            self._note(found[0])
            return None
        return next(iter(found), None)

    def _check(self, history: History, *, may_retry: bool = True) -> list[Violation]:
        found, exercised = list[Violation](), set[Property]()
        try:
            self._play(history, found, self.checks, exercised)
        except UnsupportedRequestError as error:
            if isinstance(error.request, Compact):
                raise CommandError(f"the server cannot compact: {error}") from None
            self._skip(error.property, str(error), type(error.request))
        except UndecidedError as error:
            if isinstance(error, InvalidRequestError) and self.seed is None:
                raise
            if isinstance(error, StricterServerError) or is_wide(history):
                # Ignore the error, since it need not be a bug. The server may be
                # stricter about txns than etcd, or its flags may limit txns or slow
                # down a large compaction.
                pass
            elif isinstance(error, InvalidRequestError) and is_large(error.request):
                self._skip(Property.SPACE, str(error), MeasureSpace)
            elif may_retry and error.property not in self.undecided:
                return found + self._check(history, may_retry=False)
            else:
                self.undecided[error.property] = str(error)
        self.exercises.update(exercised)
        return found

    def _play(
        self,
        history: History,
        found: list[Violation],
        checks: Counter[Property] | None = None,
        exercised: set[Property] | None = None,
        silence_s: float | None = None,
    ) -> None:
        """Play a history on a new server, and append its violations to `found`.

        They are not returned, so that the caller keeps them even if a later request
        raises.
        """
        release = self.release or release_of(DEFAULT_RELEASE)
        flags = self.added_flags
        # Keep the default compaction batch size: a history with this many keys needs
        # several batches anyway.
        if is_wide(history):
            flags = [flag for flag in flags if flag in _FAST_STARTUP]
        with new_server([*self.command, *flags]) as server:
            target = Remote(server, silence_s)
            for violation in play(
                history, target, checks, release=release, exercised=exercised
            ):
                issue = violation.issue if self._can_have(violation.issue) else None
                found.append(replace(violation, issue=issue))

    def _can_have(self, issue: KnownIssue | None) -> bool:
        return self.is_emulated(issue) if self.is_miniet else self.release is not None

    def _skip(self, checked: Property, reason: str, kind: type) -> None:
        lacking = OF_WATCHES if checked in OF_WATCHES else (checked,)
        self.unsupported |= dict.fromkeys(lacking, reason)
        kinds = [each for each in PROPERTY_OF if PROPERTY_OF[each] in OF_WATCHES]
        self._skipped_kinds += (*kinds,) if checked in OF_WATCHES else (kind,)

    def _note(self, violation: Violation) -> None:
        """Keep the most interesting violation of each kind."""
        kind = violation.issue or violation.property
        for finding in self.findings:
            known = finding.violation
            if kind is (known.issue or known.property):
                if violation.issue and violation.property is not known.property:
                    self._issues[known.property].add(violation.issue)
                    self._issues[violation.property].add(violation.issue)
                if _interest(violation) < _interest(known) and not finding.is_confirmed:
                    finding.violation, finding.is_confirmed = violation, None
                    finding.is_minimal = False
                return
        self.findings.append(Finding(violation))

    def _shrink_all(self, deadline_s: float) -> None:
        """Shrink all new findings roughly first, and only then minimize each one."""
        attempt = partial(self._attempt, silence_s=_SHRINKING_SILENCE_S)
        shrinkers = [
            (each, Shrinker(each.violation, partial(attempt, each)))
            for each in sorted(self.findings, key=_shrinking_cost)
            if each.is_confirmed is None and not self.is_accepted(each.violation.issue)
        ]

        def run(finding: Finding, shrinker: Shrinker, steps: Iterator[None]) -> bool:
            while monotonic() < deadline_s:
                if next(steps, True):
                    return True
                finding.violation = shrinker.violation
                left = len(finding.violation.history)
                self.on_progress(f"Shrinking: {left} requests left")
            return False

        for finding, shrinker in shrinkers:
            run(finding, shrinker, shrinker.roughly())
        for finding, shrinker in shrinkers:
            finding.is_minimal = run(finding, shrinker, shrinker.fully())
            if finding.is_minimal:
                again = self._attempt(finding, finding.violation.history)
                finding.is_confirmed = again is not None
        self.findings.sort(key=lambda finding: _interest(finding.violation))

    def _attempt(
        self, finding: Finding, history: History, silence_s: float | None = None
    ) -> Violation | None:
        wanted, found = finding.violation, list[Violation]()
        with suppress(UndecidedError):
            self._play(history, found, silence_s=silence_s)
        same = (each for each in found if each.issue is wanted.issue)
        return next((each for each in same if each.property is wanted.property), None)
