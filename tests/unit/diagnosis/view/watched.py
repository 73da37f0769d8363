"""A `Monitor` of members whose scrapes and clock the test sets."""

from dataclasses import replace

import miniet
from miniet.client import ClientError
from miniet.common.units import MIB
from miniet.diagnosis.evidence.model import (
    Identity,
    KeyFacts,
    Kind,
    MemberStatus,
    Origin,
)
from miniet.diagnosis.pages.html_page import diagnosis_page
from miniet.diagnosis.view.monitor import Monitor
from miniet.diagnosis.view.server import ages_json
from miniet.memory.health import Health, Member
from tests.support.report_records import prefix_table
from tests.unit.diagnosis.doctor.members import on_host, scraped

KEYS = KeyFacts(
    live_bytes=MIB,
    history_bytes=0,
    is_exact=True,
    is_complete=True,
    prefixes=prefix_table(),
)


def member(name, names, *, cluster_id=7, leads=False, unverified="", **values):
    """Return a member of the cluster `names`. Each letter is a name and a URL."""
    evidence = on_host(scraped(**values))
    listed = [
        Member(
            member_id=ord(each),
            name=each,
            endpoint=each,
            applied_index=1,
            verified_endpoint="" if each in unverified else each,
        )
        for each in names
    ]
    health = Health(alarms=(), member_id=ord(name), has_leader=True, members=listed)
    return replace(
        evidence,
        identity=Identity(name=name, member_id=ord(name), cluster_id=cluster_id),
        capture=replace(evidence.capture, health=health),
        status=MemberStatus(is_leader=leads),
    )


class Watched:
    """The keyword arguments are the servers that respond, by URL."""

    def __init__(self, interval_s=10, *, named=None, cluster=False, **members):
        self.members, self.now_s, self.wall_offset_s = members, 1000, 0
        self.scans, self.asked = [], set()
        self.monitor = Monitor(
            [self.evidence(url, True) for url in members],
            lambda target, keys: self.evidence(target.urls[0], keys),
            miniet.diagnose,
            lambda: self.now_s,
            named=list(named or members),
            follows_cluster=cluster,
            interval_s=interval_s,
        )

    def evidence(self, url, keys):
        self.asked.add(url)
        if (found := self.members.get(url)) is None:
            raise ClientError("connection refused")
        self.scans += [self.now_s] * keys
        time_s = self.now_s + self.wall_offset_s
        return replace(
            found,
            endpoint=url,
            origins=[Origin(Kind.ENDPOINT, url)],
            identity=found.identity if found.status else Identity(name=url),
            capture=replace(found.capture, time_s=time_s),
            metrics=[replace(each, time_s=time_s) for each in found.metrics],
            keys=KEYS if keys else None,
        )

    def read(self, after_s=10, *, frozen="", **members):
        """Read each target once; the reading of a `frozen` one does not end."""
        self.members, self.now_s = members, self.now_s + after_s
        for target in self.monitor.targets():
            if target.urls[0] not in list(frozen):
                self.monitor.refresh(target)
        return self.monitor.latest

    @property
    def page(self):
        reading = self.monitor.latest
        return diagnosis_page(reading.members, reading.ages)

    @property
    def problem(self):
        return ages_json(self.monitor.latest.ages)["problem"]

    @property
    def shown(self):
        """The names on the page; those without a current reading end in `?`."""
        return " ".join(a.name + "?" * a.is_stale for a in self.monitor.latest.ages)
