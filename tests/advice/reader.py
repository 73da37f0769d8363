"""`Reader`: follows the doctor's steps literally, with each condition in them."""

import re
import shlex
import urllib.request
from collections.abc import Sequence
from pathlib import Path

import miniet
from miniet.doctor.finding import Finding, How, Step
from miniet.evidence import collect
from tests.advice.full_backends import connect, restart
from tests.advice.patient import Patient
from tests.support.real_etcd import RealEtcd

ABOUT_SPACE = ("no-space", "quota")
_UNITS = {"kB": 1e3, "MB": 1e6, "GB": 1e9}
_SIZE = r"([\d.]+) ([kMG]B)"
_CONDITION = re.compile(r"\b(?:[Ii]f|[Uu]nless|Skip|each)\b")


class Reader:
    """Diagnoses members from their host, or from a scrape."""

    def __init__(self, patient: Patient, view: str, folder: Path) -> None:
        self._patient = patient
        self._view = view
        self._folder = folder
        self._printed = ""
        self._examined: list[RealEtcd] = []

    def examine(self, etcd: RealEtcd) -> Finding | None:
        """Return the finding about space, if there is one."""
        if self._view == "host":
            return _about_space(etcd.client_url)
        scrape, alarms = self._folder / "metrics.txt", self._folder / "alarms.txt"
        urllib.request.urlretrieve(f"{etcd.client_url}/metrics", scrape)
        if finding := _about_space(str(scrape)):
            return finding
        # Before 3.6, metrics do not show alarms.
        listed = self._patient.run(f"etcdctl --endpoints={etcd.client_url} alarm list")
        alarms.write_text(listed)
        return _about_space(str(scrape), str(alarms)) if listed.strip() else None

    def follow(self, finding: Finding, etcd: RealEtcd) -> None:
        """Carry out the steps of a finding about `etcd`, in order."""
        self._examined.append(etcd)
        for step in finding.steps:
            for member in self._targets(step, etcd):
                if step.how is How.START_WITH:
                    restart(member, shlex.split(step.text))
                elif step.how is not How.BY_HAND:
                    prefix = f"export EXAMINED_ENDPOINT={member.client_url}"
                    self._printed = self._patient.run(f"{prefix}\n{step.text}")

    def _targets(self, step: Step, etcd: RealEtcd) -> Sequence[RealEtcd]:
        """Return the members to which a step applies. An unknown condition fails."""
        text, members = step.precondition, _leader_last(self._patient.etcds)
        if step.how is How.START_WITH:
            if "Only if DB SIZE" in text and _bytes(self._printed) <= _bytes(text):
                return []
            if "Skip any member whose quota is larger" in text:
                wanted = int(step.text.rpartition("=")[2])
                members = [each for each in members if quota_of(each) <= wanted]
            return members if "one member at a time" in step.side_effect else [etcd]
        if "with each member's endpoint" in text:
            return members
        if "If the list shows NOSPACE and no other alarm" in text:
            kinds = set(re.findall(r"alarm:(\w+)", self._printed))
            return [etcd] * (kinds == {"NOSPACE"})
        if "Run `miniet doctor` on each other member" in text:
            for other in members:
                if other not in self._examined and (finding := self.examine(other)):
                    self.follow(finding, other)
            return [etcd]
        assert not _CONDITION.search(text), text
        return [etcd]


def quota_of(etcd: RealEtcd) -> int:
    """Return the quota with which a member was started."""
    given = [flag for flag in etcd.flags if flag.startswith("--quota-backend-bytes=")]
    return int(given[-1].partition("=")[2]) if given else 2 << 30


def _about_space(*sources: str) -> Finding | None:
    findings = miniet.diagnose(collect(*sources, interval_s=0)).findings
    return next((each for each in findings if each.kind in ABOUT_SPACE), None)


def _bytes(text: str) -> float:
    number, unit = re.findall(_SIZE, text)[0]
    return float(number) * _UNITS[unit]


def _leader_last(etcds: Sequence[RealEtcd]) -> list[RealEtcd]:
    def is_leader(etcd: RealEtcd) -> bool:
        with connect(etcd) as client:
            status = client.status()
        return bool(status.leader == status.header.member_id)

    return sorted(etcds, key=is_leader)
