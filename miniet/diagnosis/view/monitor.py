"""`Monitor`: read each member independently, and track the age of each reading.

A reading is stale once the next one fails or is over 10 seconds late. The page then
shows a banner, as it does while updates are paused or `view` itself does not respond.

If the backend's size changes by a fifth, the largest prefixes are hidden until a new
key scan, which follows within a minute. Only one member is scanned at a time.
"""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import NoReturn

from miniet.diagnosis.doctor.diagnosis import Diagnosis
from miniet.diagnosis.evidence import Evidence
from miniet.diagnosis.evidence.deployment import with_cluster_context
from miniet.diagnosis.evidence.endpoint.live import INTERRUPTED
from miniet.diagnosis.evidence.peers import with_peers
from miniet.diagnosis.pages.cluster_page import MemberReport
from miniet.diagnosis.pages.html_page import Age, StaleReport
from miniet.diagnosis.view.history import MemberHistory
from miniet.diagnosis.view.roster import Roster, Seat, Target
from miniet.errors import MinietError

GRACE_S = 10
"""A member is shown as stale if its next reading is this many seconds overdue."""
_NO_URL = "it has not responded at a client URL that is safe to use from this host"


@dataclass(frozen=True, slots=True)
class Reading:
    """The last known state of every member."""

    members: Sequence[MemberReport]
    ages: Sequence[Age] = ()
    """One age for each of `members`, in order, followed by those of the members that
    were never read. Empty if the sources are files."""


class Monitor:
    """Keeps the latest reading of each member. Any thread may call it.

    Args:
        members: the initial evidence of each member, including a key scan.
        collect: reads a target again; its second argument is whether to scan keys.
        named: the URLs that the user gave, whether they have responded or not.
        interval_s: the pause between two readings of a member.
    """

    def __init__(
        self,
        members: Sequence[Evidence],
        collect: Callable[[Target, bool], Evidence],
        diagnose: Callable[[Evidence], Diagnosis],
        clock: Callable[[], float] = time.monotonic,
        *,
        named: Sequence[str],
        follows_cluster: bool,
        interval_s: float,
    ) -> None:
        self._collect, self._diagnose, self._clock = collect, diagnose, clock
        self._interval_s = interval_s
        self._lock, self._scanning = threading.Lock(), threading.Lock()
        self._histories: dict[Seat, MemberHistory] = {}
        self._due_s: dict[Seat, float] = {}
        own = [_named_target(each, named) for each in members]
        silent = (url for url in named if not any(url in each.urls for each in own))
        self._roster = Roster(
            [*(each for each in own if each.urls), *(Target((url,)) for url in silent)],
            follows_cluster=follows_cluster,
        )
        now_s = clock()
        for evidence, target in zip(members, own, strict=True):
            if not target.urls:
                urls = (evidence.endpoint,)
                found = (each for each in self.targets() if each.urls == urls)
                target = next(found, Target(urls))
            self._add(evidence, target, now_s, is_scan=True)

    @property
    def latest(self) -> Reading:
        """The members and the ages of their readings, as of now."""
        with self._lock:
            reports = self._reports()
            seats = sorted(self._roster.seats, key=lambda seat: seat not in reports)
            return Reading([*self._shown(reports)], [self._age(seat) for seat in seats])

    def targets(self) -> list[Target]:
        """Return the targets that should currently be read."""
        with self._lock:
            return self._roster.targets()

    def follow(self) -> NoReturn:
        """Give each target a thread, so that a frozen member delays no other."""

        def repeat(target: Target) -> None:
            while target in self.targets():
                try:
                    self.refresh(target)
                except RuntimeError:  # no new threads may start after Ctrl-C
                    if threading.main_thread().is_alive():
                        raise
                time.sleep(self._interval_s)

        time.sleep(self._interval_s)
        threads: dict[Target, threading.Thread] = {}
        while True:
            threads = {key: each for key, each in threads.items() if each.is_alive()}
            for target in set(self.targets()) - threads.keys():
                thread = threading.Thread(target=repeat, args=[target], daemon=True)
                threads[target] = thread
                thread.start()
            time.sleep(1)

    def refresh(self, target: Target) -> None:
        """Read one target. A member that does not respond keeps its last diagnosis."""
        with self._lock:
            read_s = self._clock()
            is_due = any(
                self._is_current(seat) and self._histories[seat].needs_scan(read_s)
                for seat in self._roster.expected_at(target)
            )
        # A key scan puts load on a member, so scan only one member at a time.
        scans = is_due and self._scanning.acquire(blocking=False)
        try:
            evidence = self._collect(target, scans)
            if INTERRUPTED in evidence.notes:
                raise MinietError("it stopped responding while it was read")
        except (MinietError, OSError) as error:
            with self._lock:
                self._roster.fail(target, str(error))
        else:
            with self._lock:
                self._add(evidence, target, read_s, is_scan=scans)
        finally:
            if scans:
                self._scanning.release()

    def _add(
        self, evidence: Evidence, target: Target, read_s: float, *, is_scan: bool
    ) -> None:
        if (seat := self._roster.place(evidence, target, read_s)) is None:
            return
        # A partial reading may lack the member's name, so keep the name that is already
        # known.
        if seat.listed or seat.advertised:
            identity = replace(evidence.identity, name=seat.name)
            evidence = replace(evidence, identity=identity)
        reports = self._reports()
        others = [report.evidence for report in reports.values()]
        current = [each.evidence for s, each in reports.items() if self._is_current(s)]
        evidence = with_peers(evidence, current)
        history = self._histories.get(seat) or MemberHistory(self._diagnose)
        history.add(with_cluster_context(evidence, others), read_s, is_scan=is_scan)
        self._histories[seat] = history
        self._due_s[seat] = self._clock() + self._interval_s
        self._roster.drop_departed([*filter(self._is_current, self._roster.seats)])
        for departed in self._histories.keys() - set(self._roster.seats):
            del self._histories[departed], self._due_s[departed]

    def _is_current(self, seat: Seat) -> bool:
        is_timely = seat in self._due_s and self._clock() < self._due_s[seat] + GRACE_S
        return is_timely and not seat.error

    def _reports(self) -> dict[Seat, MemberReport]:
        return {
            seat: report
            for seat in self._roster.seats
            if seat in self._histories and (report := self._histories[seat].report)
        }

    def _shown(self, reports: dict[Seat, MemberReport]) -> Iterator[MemberReport]:
        """Yield the reports to display, with stale members marked.

        If several members report being the leader, only the latest reading keeps that
        role.
        """
        leaders = {
            seat.cluster_id: seat
            for seat in sorted(reports, key=lambda seat: seat.read_s)
            if reports[seat].role == "leader" and self._is_current(seat)
        }
        for seat, report in reports.items():
            evidence, status = report.evidence, report.evidence.status
            if not self._is_current(seat):
                yield StaleReport(evidence, report.diagnosis)
            elif status and leaders.get(seat.cluster_id, seat) is not seat:
                status = replace(status, is_leader=False)
                yield replace(report, evidence=replace(evidence, status=status))
            else:
                yield report

    def _age(self, seat: Seat) -> Age:
        has_url = seat.source or seat.advertised
        return Age(
            key=seat.key,
            name=seat.name,
            age_s=self._clock() - seat.read_s if seat in self._histories else None,
            is_stale=not self._is_current(seat),
            reason=seat.error or ("" if has_url else _NO_URL),
        )


def _named_target(evidence: Evidence, named: Sequence[str]) -> Target:
    """Return a member's user-given URLs, such as its client URL and metrics port."""
    origins = {origin.name.removesuffix("/metrics") for origin in evidence.origins}
    return Target(tuple(url for url in named if url in origins))
