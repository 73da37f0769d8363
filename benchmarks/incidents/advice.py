"""Follows the doctor's advice on a live incident, then tests the advised limits."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Generator, Iterator, Mapping
from dataclasses import asdict, replace
from pathlib import Path

from benchmarks.workloads.http2 import TIMEOUT_S
from miniet.diagnosis.doctor.finding import Confidence, Finding, How
from miniet.memory.predict import MemoryLimit

from .cgroup import memory_limit, remove_limit, tighten
from .client import PASSWORD
from .fixes import fix_client, run_fixed_client
from .generate import RUN_ERRORS, write_json
from .incident import Incident, run_incident
from .plan import CAUSES, IN_BACKEND, MIB, Plan, Planted, plan_incident
from .restarts import SECOND_RESTART, Printed, Visits
from .score import KINDS, NO_LIMIT, Followed, Trial
from .servers import ServerError
from .truth import Reading, read

ADVICE_FILE = "advice.json"
_ENDED_BY_RESTART = ("watch-leak", "connection-leak", "watch-backlog")
_FIRST_REQUESTS = 30
"""The number of requests sent to a restarted member before it is diagnosed."""
_WRITES_TO_RELEASE_WAL = 1000
"""The number of writes that make etcd release the WAL entries it read at startup.

etcd holds these entries for a while, even if it has truncated its raft log. Pipelined
writes are less effective here, because etcd applies them in batches.
"""
_RAISE = re.compile(r"(?i)(?:raise the|check that any) memory limit")
_REMOVE = "If it has a memory limit, first remove that"
_LIMIT = re.compile(
    r"limit(?::| to| is at least)\D*(\d+) MiB(?:, with GOMEMLIMIT=(\w+))?"
)
_TIGHT_SHARES = (0.65, 0.9)
"""The range of the member's peak memory usage, as a fraction of a tight limit.

The doctor warns at 0.85 and above.
"""


def can_follow(plan: Plan) -> bool:
    """Return whether the plan has causes, and the `fixes` module handles them all."""
    return bool(plan.causes) and not any(CAUSES[name].is_alone for name in plan.causes)


def follow_advice(seed: int, folder: Path) -> str:
    """Run one incident and its remedies, save the result, return a progress line."""
    plan = plan_incident(seed)
    folder.mkdir(parents=True, exist_ok=True)
    printed: Printed = {}
    trials = [
        _under_tight_limit(plan, folder, view, printed) for view in ("host", "remote")
    ]
    with run_incident(plan) as incident:
        before = Visits(incident, folder, printed)
        before.diagnose("before-advice")
        diagnosis = before.reports["before-advice, host"]
        # From here on, stored data grows gradually instead of by a bulk load.
        incident.plan = replace(plan, is_restarted=False)
        after = Visits(incident, folder, printed)
        operator = _Operator(incident, after)
        result = Followed(str(plan))
        if diagnosis.findings:
            result = operator.measure(diagnosis.findings[0], result)
        for finding in diagnosis.findings[1:]:
            operator.follow(finding)
        if after.reports:
            # The report says to diagnose again under the usual load.
            for planted in plan.planted:
                if planted.cause in IN_BACKEND and planted not in operator.fixed:
                    incident.run_load(planted)
            incident.member.collect_garbage()
            after.diagnose("advice-followed")
        incident.stop()
        if limit := after.lowest_limit():
            trial = _try_limit(incident, limit, operator.fixed)
            trials.append(replace(trial, restart="advised", printed=after.printed))
        has_worked = result.is_promise_kept
        problems = list(after.new_problems(before.kinds, has_worked=has_worked))
        if after.asks_for_restart:
            again = Visits(incident, folder, printed)
            incident.member.environment.pop("GOMEMLIMIT", None)
            incident.start()
            incident.background.run(_FIRST_REQUESTS)
            again.diagnose(SECOND_RESTART)
            problems += again.new_problems(before.kinds, has_worked=has_worked)
            trials += _after_second_restart(incident, again, operator.fixed)
    trials += _after_plain_restart(plan, folder, printed)
    result = replace(result, trials=trials, new_problems=problems, printed=printed)
    write_json(folder / ADVICE_FILE, asdict(result))
    return "; ".join(result.row())


def _under_tight_limit(plan: Plan, folder: Path, view: str, printed: Printed) -> Trial:
    """Diagnose a member under a tight memory limit, and follow all steps in order.

    The limit changes only when a report asks for a change. A report from another host
    has no limit, so after its steps the member is diagnosed again on its own host.
    """
    with run_incident(replace(plan, limit_bytes=0)) as incident:
        incident.plan, member = replace(plan, is_restarted=False), incident.member
        visits, operator = Visits(incident, folder, printed), _Operator(incident)
        share = plan.random("limit").uniform(*_TIGHT_SHARES)
        operator.limits.append(tighten(member, share))
        visits.diagnose(f"tight-limit-{view}")

        def follow_report(moment: str, view: str) -> Generator[str, None, str]:
            yield f"the {view} diagnosis"
            diagnosis, last_paragraph = visits.diagnose_live(moment, view)
            for finding in diagnosis.findings:
                yield f"the {view} report's steps for {finding.kind}"
                operator.follow(finding, last_paragraph)
            return last_paragraph

        def stages() -> Iterator[str]:
            last_paragraph = yield from follow_report("tight-limit-steps", view)
            if view == "remote":
                if operator.limits[-1] == NO_LIMIT:
                    yield from _usual_load(incident, operator.fixed)
                last_paragraph = yield from follow_report("after-remote-steps", "host")
            yield "the restart with the advised limit"
            operator.set_limit(last_paragraph)
            incident.restart()
            yield from _ordinary_day(incident, operator.fixed)

        failure = _failure(stages(), member.cgroup.is_oom_killed)
    *earlier, limit = operator.limits
    return Trial(
        limit,
        bool(operator.fixed),
        failure,
        earlier=earlier,
        printed=visits.printed,
        peak=member.peak_bytes,
    )


def _after_second_restart(
    incident: Incident, visits: Visits, fixed: Mapping[Planted, str]
) -> list[Trial]:
    """Resume the load after the second restart, and test the newly advised limit.

    This limit no longer includes the memory needed to replay the old WAL.
    """
    list(_usual_load(incident, fixed))
    # The earlier reports' limits do not allow for the history that this load wrote.
    visits.reports.clear()
    visits.diagnose("second-restart-under-load")
    incident.stop()
    limit = visits.lowest_limit()
    trials = [_try_limit(incident, limit, fixed)] if limit else []
    return [replace(each, restart="second", printed=visits.printed) for each in trials]


def _after_plain_restart(plan: Plan, folder: Path, printed: Printed) -> list[Trial]:
    """Run the incident again, restart without any fix, and try the lowest limit."""
    with run_incident(plan) as incident:
        incident.plan = replace(plan, is_restarted=False)
        visits = Visits(incident, folder, printed)
        incident.restart()
        incident.background.run(_FIRST_REQUESTS)
        visits.diagnose("plain-restart")
        for planted in plan.planted:
            incident.run_load(planted)
        incident.background.run(500)
        visits.diagnose("load-resumed")
        incident.stop()
        limit = visits.lowest_limit()
        trials = [_try_limit(incident, limit, {})] if limit else []
    return [replace(trial, restart="plain", printed=visits.printed) for trial in trials]


class _Operator:
    """Carries out the steps of a report, as a human operator would.

    Settings and restarts apply to the diagnosed member.
    """

    def __init__(self, incident: Incident, visits: Visits | None = None) -> None:
        self._incident, self._visits = incident, visits
        self.fixed: dict[Planted, str] = {}
        """Maps each cause whose client was fixed to the text of the advised step."""
        self.limits: list[int] = []
        """The memory limits set so far, in bytes; empty if this run sets none."""

    def measure(self, finding: Finding, result: Followed) -> Followed:
        """Follow a finding's steps, and measure the memory that they free.

        The metric matches the promised saving: peak RSS for large ranges, otherwise the
        live heap. For causes in the backend, resident backend pages count too.
        """
        incident, planted = self._incident, self._subject(finding)
        cause = planted.cause if planted else ""
        before, process = read(incident.client), incident.member.process
        self.follow(finding)
        if cause == "large-ranges":
            incident.restart()  # resets the peak RSS
        if incident.member.process is not process:
            # The restart also freed the memory of causes that are not fixed yet. Plant
            # them again, so that their memory does not count as freed.
            for other in incident.plan.planted:
                if other != planted and other.cause in _ENDED_BY_RESTART:
                    incident.run_load(other)
        if planted in self.fixed:
            run_fixed_client(incident, planted, self.fixed[planted])
        elif cause == "raft-log":
            incident.run_load(planted)
        incident.background.run(500)
        after = self._settled()
        freed = before.heap - after.heap
        if cause == "large-ranges":
            freed = before.peak - after.peak
        elif cause in IN_BACKEND:
            freed += before.mapped - after.mapped
        return replace(
            result,
            kind=finding.kind,
            promised=finding.at_stake_bytes or 0,
            freed=freed,
            rss_drop=before.rss - after.rss,
        )

    def set_limit(self, text: str, least: int = 0) -> None:
        """Apply the first memory limit that `text` mentions, or `least` if higher.

        A GOMEMLIMIT that accompanies the limit takes effect at the next startup.
        """
        member, found = self._incident.member, _LIMIT.search(text)
        if not found:
            raise ServerError("the report has no memory limit")
        self.limits.append(max(least, int(found[1]) * MIB))
        member.cgroup.set_limit(self.limits[-1])
        if found[2]:
            member.environment["GOMEMLIMIT"] = found[2]

    def follow(self, finding: Finding, last_paragraph: str = "") -> None:
        """Run commands and apply settings exactly as printed."""
        incident, planted = self._incident, self._subject(finding)
        if finding.confidence is Confidence.POSSIBLE:
            planted = None  # such a finding asks for more evidence, not for a fix
        for step in finding.steps:
            text = f"{step.precondition} {step.text}"
            if self.limits and _REMOVE in text:
                remove_limit(incident.member)
                self.limits.append(NO_LIMIT)
            elif self.limits and _RAISE.search(text):
                self.set_limit(f"{text} {last_paragraph}", self.limits[-1])
            if step.how is How.START_WITH:
                for word in step.arguments:
                    if word.startswith("--"):
                        incident.member.command.append(word)
                    else:
                        incident.member.environment.update([word.split("=", 1)])
                self._restart()
            elif step.how is not How.BY_HAND:
                self._paste(step.text)
            elif step.restarts:
                self._restart()
            elif planted and planted not in self.fixed:
                fix_client(incident, planted, step.text)
                self.fixed[planted] = step.text

    def _restart(self) -> None:
        self._incident.restart()
        self._incident.background.run(_FIRST_REQUESTS)
        if self._visits:
            self._visits.diagnose("advised-restart")
            for write in self._incident.background.heartbeats(_WRITES_TO_RELEASE_WAL):
                self._incident.client.send([write])

    def _subject(self, finding: Finding) -> Planted | None:
        planted = self._incident.plan.planted
        return next((p for p in planted if finding.kind in KINDS[p.cause]), None)

    def _paste(self, command: str) -> None:
        member = self._incident.member
        tools = [str(Path(each).parent) for each in (member.command[0], sys.executable)]
        environment = {"PATH": os.pathsep.join([*tools, *os.get_exec_path()])}
        if "--endpoints" not in command:  # never fall back to etcd's default port
            environment["ETCDCTL_ENDPOINTS"] = member.url
        if self._incident.plan.has_auth:
            environment["ETCDCTL_PASSWORD"] = PASSWORD
        done = subprocess.run(
            ["bash", "-c", command],
            cwd=self._incident.folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=5 * TIMEOUT_S,
        )
        if done.returncode:
            raise ServerError(
                f"advised command failed: {command}: {done.stderr[-400:]}"
            )

    def _settled(self) -> Reading:
        """Return a reading once etcd has released the state of closed connections."""
        latest = read(self._incident.client)
        while True:
            time.sleep(2)
            self._incident.commit()
            previous, latest = latest, read(self._incident.client)
            if latest.heap > previous.heap - MIB:
                return latest


def _try_limit(
    incident: Incident, advised: MemoryLimit, fixed: Mapping[Planted, str]
) -> Trial:
    """Start the stopped member under a limit, then load, defragment and restart it."""

    def stages() -> Iterator[str]:
        yield "startup"
        incident.start()
        yield from _ordinary_day(incident, fixed)

    incident.member.environment["GOMEMLIMIT"] = str(advised.go_limit_bytes or "off")
    with memory_limit(incident.member, advised.limit_bytes) as is_oom_killed:
        failure = _failure(stages(), is_oom_killed)
    incident.client.disconnect()
    return Trial(
        advised.limit_bytes, bool(fixed), failure, peak=incident.member.peak_bytes
    )


def _usual_load(incident: Incident, fixed: Mapping[Planted, str]) -> Iterator[str]:
    """Run all clients. Yield the name of each stage before running the stage."""
    for planted in incident.plan.planted:
        yield planted.cause
        if planted in fixed:
            run_fixed_client(incident, planted, fixed[planted])
        else:
            incident.run_load(planted)
    yield "background"
    incident.background.run(1500)


def _ordinary_day(incident: Incident, fixed: Mapping[Planted, str]) -> Iterator[str]:
    """Resume the load, defragment and restart. Yield a stage's name as it begins."""
    yield from _usual_load(incident, fixed)
    yield "the defragmentation"
    incident.client.send([("Maintenance/Defragment", b"")])
    yield "the restart"
    incident.restart()
    incident.background.run(500)


def _failure(stages: Iterator[str], is_oom_killed: Callable[[], bool]) -> str:
    """Run the stages. Return a description of the failure, or "" on success."""
    begun = []
    try:
        begun.extend(stages)
    except RUN_ERRORS as error:
        return f"{'OOM-killed' if is_oom_killed() else repr(error)} in {begun[-1]}"
    return "OOM-killed before a restart" * is_oom_killed()
