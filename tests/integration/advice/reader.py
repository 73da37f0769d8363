"""`Reader`: follows the doctor's steps literally, with each condition in them."""

import re
import shlex
import urllib.request
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path

import miniet
from miniet.diagnosis.doctor.finding import Finding, How, Step
from miniet.diagnosis.evidence import collect
from tests.integration.advice.full_backends import STOPPED_VIEWS, connect, restart
from tests.integration.advice.patient import Patient
from tests.support.real_etcd import RealEtcd

ABOUT_SPACE = ("no-space", "quota")
_UNITS = {"kB": 1e3, "MB": 1e6, "GB": 1e9, "KiB": 1 << 10, "MiB": 1 << 20}
_SIZE = r"([\d.]+) ([kMG]B|[KM]iB)"
_QUOTA = "--quota-backend-bytes="
_CONDITION = re.compile(r"\b(?:[Ii]f|[Uu]nless|Skip|each)\b")


class Reader:
    """Diagnoses members from their host, a scrape or, while stopped, their files."""

    def __init__(self, patient: Patient, view: str, folder: Path) -> None:
        self._patient = patient
        self._view = view
        self._folder = folder
        self._printed = self._printed_sizes = ""
        self._examined: list[RealEtcd] = []
        self._flags: dict[RealEtcd, list[str]] = defaultdict(list)
        """Flags that were set, and wait for the member's next start."""
        self._has_raised_quota = False
        self.starts: Counter[RealEtcd] = Counter()

    def examine(self, etcd: RealEtcd) -> Finding | None:
        """Return the finding about space, if there is one."""
        if not etcd.is_running:
            settings = self._folder / "etcd.yaml"
            settings.write_text(
                f"data-dir: {etcd.data_dir}\nquota-backend-bytes: {quota_of(etcd)}\n"
            )
            has_settings = self._view == "directory-and-settings"
            return _about_space(str(etcd.data_dir), *[str(settings)] * has_settings)
        if self._view in ("host", *STOPPED_VIEWS):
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
        steps = list(finding.steps)
        if "only clear the alarm" in steps[0].text:
            has_room = quota_of(etcd) > _bytes(steps[0].text)
            steps = [s for s in steps[1:] if " alarm " in s.text or not has_room]
            if has_room and not etcd.is_running:
                self._start(etcd)
        for step in steps:
            if step.how is How.START_WITH:
                self._configure(step, etcd)
            elif step.how is not How.BY_HAND:
                for member in self._targets(step, etcd):
                    prefix = f"export EXAMINED_ENDPOINT={member.client_url}"
                    self._printed = self._patient.run(f"{prefix}\n{step.text}")
                if "endpoint status" in step.text:
                    self._printed_sizes = self._printed
            elif step.text.startswith("Start "):
                self._apply(step.text, etcd)
            else:
                assert not _CONDITION.search(step.text), step.text
        assert not any(self._flags.values()), "no step applies the settings"

    def _configure(self, step: Step, etcd: RealEtcd) -> None:
        """Set a step's flags, and start or restart the members that it names."""
        text, members = step.precondition, _restart_order(self._patient.etcds)
        if "Only if DB SIZE" in text and _bytes(self._printed_sizes) <= _bytes(text):
            return
        if "Skip this if you set the flags above" in text and self._has_raised_quota:
            return
        for member in members:
            for flag in _flags_of(step):
                if flag.startswith(_QUOTA):
                    if not _takes_quota(member, int(flag.removeprefix(_QUOTA)), text):
                        continue
                    self._has_raised_quota = True
                self._flags[member].append(flag)
        if step.side_effect:
            self._apply(step.side_effect, etcd)

    def _apply(self, text: str, etcd: RealEtcd) -> None:
        is_rolling = "one member at a time" in text
        for member in _restart_order(self._patient.etcds) if is_rolling else [etcd]:
            if self._flags[member] or not member.is_running:
                self._start(member)

    def _start(self, etcd: RealEtcd) -> None:
        restart(etcd, self._flags.pop(etcd, ()))
        self.starts[etcd] += 1

    def _targets(self, step: Step, etcd: RealEtcd) -> Sequence[RealEtcd]:
        """Return the members on which to run a step. An unknown condition fails."""
        text, members = step.precondition, _restart_order(self._patient.etcds)
        if "clear the alarm" in text:
            assert step.text.endswith("alarm disarm")
        if "with each member's endpoint" in text:
            return members
        if "If DB SIZE is still above" in text:
            return [etcd] * (_bytes(self._printed_sizes) > _bytes(text))
        if "If the list shows NOSPACE and no other alarm" in text:
            kinds = set(re.findall(r"alarm:(\w+)", self._printed))
            return [etcd] * (kinds == {"NOSPACE"})
        if "Run `miniet doctor` on each other member" in text:
            for other in members:
                if other not in self._examined and (finding := self.examine(other)):
                    self.follow(finding, other)
            return [etcd]
        # These members have no memory limit.
        text = text.replace("If it has a memory limit", "")
        assert not _CONDITION.search(text), text
        return [etcd]


def quota_of(etcd: RealEtcd) -> int:
    """Return the quota with which a member was started."""
    given = [flag for flag in etcd.flags if flag.startswith(_QUOTA)]
    return int(given[-1].partition("=")[2]) if given else 2 << 30


def _flags_of(step: Step) -> list[str]:
    """Return a step's settings as flags, also if they are lines of a config file."""
    return shlex.split(re.sub(r"(?m)^([\w-]+): ", r"--\1=", step.text))


def _takes_quota(etcd: RealEtcd, quota: int, condition: str) -> bool:
    if "Only if the quota is below" in condition:
        return quota_of(etcd) < _bytes(condition)
    return quota_of(etcd) <= quota or "Do not lower" not in condition


def _about_space(*sources: str) -> Finding | None:
    findings = miniet.diagnose(collect(*sources, interval_s=0)).findings
    return next((each for each in findings if each.kind in ABOUT_SPACE), None)


def _bytes(text: str) -> float:
    number, unit = re.findall(_SIZE, text)[0]
    return float(number) * _UNITS[unit]


def _restart_order(etcds: Sequence[RealEtcd]) -> list[RealEtcd]:
    """Return the stopped members, then the followers, then the leader."""

    def rank(etcd: RealEtcd) -> int:
        if not etcd.is_running:
            return -1
        with connect(etcd) as client:
            status = client.status()
        return int(status.leader == status.header.member_id)

    return sorted(etcds, key=rank)
