"""Finds OOM kills of etcd in the log of a node: the kernel's lines and systemd's."""

import re
from collections import defaultdict, deque
from dataclasses import replace

from miniet.diagnosis.evidence.logfiles.events import EVENTS_MAX, event_at
from miniet.diagnosis.evidence.logfiles.times import clock_s
from miniet.diagnosis.evidence.model import (
    Evidence,
    Identity,
    Kind,
    LogDigest,
    LogEvent,
)

_HOSTS_MAX = 100
_KERNEL = re.compile(
    # This excludes etcdctl, etcd-operator and k3s-agent, which are not members.
    r"Killed process (?P<pid>\d+),? (?:UID \d+, )?"
    r"\((?:etcd(?:-wrapper|[-_]?v?\d[\w.-]*)?|k3s(?:-server)?)\)"
    r"(?:.*anon-rss:(?P<kib>\d+)kB)?"
    # The kubelet relays the kernel's report as an event of the node.
    r"|Warning +SystemOOM .* victim process: (?:etcd|k3s-server),"
)
_SYSTEMD = re.compile(
    r"(?<![\w@.-])(?:etcd\d?(?:-member|@[\w.-]+)?|k3s)\.service: "
    r"(?:Failed with result 'oom-kill'|systemd-oomd killed)"
    # Match the next message only for etcd's own unit. In k3s.service, the killed
    # process may be another program, such as containerd.
    r"|(?<![\w@.-])etcd\d?(?:-member|@[\w.-]+)?\.service: "
    r"A process of this unit has been killed by the OOM killer"
    r"|Active: .*\(Result: oom-kill\)(?P<status>)"
)
_STATUS_HEAD = re.compile(r"\s*(?:\S )?([\w@.-]+)\.service(?: - |\s*$)")
_SAME_KILL_S = 10
_GROUP_KILL_S = 2
"""The kernel logs a group kill within milliseconds, but a log may round to seconds."""


class Kills:
    """The OOM kills in one file, by host."""

    def __init__(self) -> None:
        self._events: dict[str, deque[LogEvent]] = defaultdict(
            lambda: deque(maxlen=EVENTS_MAX)
        )
        self._victims: dict[str, tuple[str | None, float]] = {}
        """The PID and `clock_s` of each host's last victim. The PID is None if the
        kernel is about to log the victim again."""
        self._unit = ""
        """The unit that `systemctl status` is describing."""

    def add(self, message: str, stamp: str | float, host: str) -> None:
        """Parse a log line. `stamp` and `host` are from its syslog prefix, or empty."""
        host = host if len(self._events) < _HOSTS_MAX else ""
        if found := _KERNEL.search(message):
            stamp = stamp or message[: found.start()]
            size = int(found["kib"]) << 10 if found["kib"] else None
            if not found["pid"] or self._is_new(found["pid"], clock_s(stamp), host):
                self._add(event_at("oom", stamp, size), host)
        elif "oom-kill:constraint=" in message:  # the next kill begins
            self._victims.pop(host, None)
        elif "memory.oom.group set" in message and host in self._victims:
            self._victims[host] = None, self._victims[host][1]
        elif found := _SYSTEMD.search(message):
            if found["status"] is None:
                self._add(event_at("oom", stamp or message[: found.start()]), host)
            elif re.fullmatch(r"etcd\d?(?:-member|@.+)?|k3s", self._unit):
                self._add(event_at("oom", ""), host)
        elif found := _STATUS_HEAD.match(message):
            self._unit = found[1]

    def _is_new(self, pid: str, now_s: float, host: str) -> bool:
        """Record a victim; return False if the kernel has just logged the same one.

        With `memory.oom.group`, the kernel kills its victim and then every process of
        the cgroup, including the victim. By then the victim is exiting, so the second
        line may have less RSS, and the ID of another of its threads.
        """
        last_pid, last_s = self._victims.get(host, ("", now_s))
        self._victims[host] = pid, now_s
        return last_pid not in (pid, None) or abs(now_s - last_s) > _GROUP_KILL_S

    def _add(self, event: LogEvent, host: str) -> None:
        events = self._events[host]
        # Merge the kernel's report of a kill with systemd's two. Prefer the event with
        # the RSS, which is the kernel's.
        if events and _is_same_kill(events[-1], event):
            if event.value is not None:
                events[-1] = event
        else:
            events.append(event)

    def parts(self, name: str) -> list[Evidence]:
        """Return partial evidence for each host on which etcd was OOM-killed."""
        parts = []
        for host, events in self._events.items():
            digest = LogDigest(
                origin=name,
                line_count=len(events),
                first_s=events[0].time_s,
                last_s=events[-1].time_s,
                events=tuple(events),
                event_counts={"oom": len(events)},
            )
            part = Evidence.part(Kind.NODE_LOG, name, digest.last_s)
            parts.append(replace(part, identity=Identity(node=host), log=digest))
        return parts


def _is_same_kill(old: LogEvent, new: LogEvent) -> bool:
    if old.value and new.value:
        return False
    if old.time_s and new.time_s:
        return abs(new.time_s - old.time_s) <= _SAME_KILL_S
    minute = len("Mar 01 04:00")
    return old.stamp[:minute] == new.stamp[:minute]
