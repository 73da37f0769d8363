"""Digests etcd logs line by line, in bounded memory.

It reads zap's JSON and console formats and the text format of 3.4 and older, behind any
prefix (CRI, journald, syslog, Compose) or inside Docker's and journald's JSON, and the
kernel's OOM lines. A time without a zone is taken as UTC.
"""

import json
import re
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from miniet.evidence.errors import EvidenceError
from miniet.evidence.etcd_flags import Settings
from miniet.evidence.logfiles.slow_requests import Requests
from miniet.evidence.model import (
    Evidence,
    Form,
    Identity,
    Kind,
    LogDigest,
    LogEvent,
)
from miniet.evidence.text import COLOUR

EVENTS_MAX = 500
"""Events kept of each kind."""
DETAILED_LINES_MAX = 500_000
"""After this many lines, most reads under 10 kB are only counted. They are the bulk of
an overloaded member's log, and do not explain memory usage."""
_SMALL_READS_SAMPLED = 25
_STREAMS_MAX = 32

_TIME = r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[-+]\d\d:?\d\d)?"
_ANY_TIME = re.compile(_TIME)
_TEXT_LEVEL = re.compile(r" [A-Z] \| [\w/]+: ")
_CONSOLE = re.compile(r"\t([\w/@.-]+\.go:\d+)\t([^\t\n]*)(?:\t(\{.*))?")
_JOURNAL = re.compile(r"(?<=\w) etcd(?:\[\d+\])?: ")
_CLOCK = re.compile(r"\d\d:\d\d:\d\d")
_STREAM = re.compile(r"\[pod/([^/\]]+)|(?:\d\d:\d\d:\d\d +)?([\w.-]+) +\| ")
"""The label that `kubectl logs --prefix`, Compose or goreman puts before a line."""
_SMALL_READ = re.compile(r'range_response_count:\d+ size:\d{1,4}"')
_SMALL_READ_STATS = re.compile(r'KV/Range",[^/]{0,99}"response size": ?\d{1,4},')
_OOM = re.compile(r"Killed process \d+ \((?:etcd|k3s)[^)]*\)(?:.*anon-rss:(\d+)kB)?")
_CALLERS = (
    "etcdserver/", "etcdmain/", "embed/", "mvcc/", "v3rpc/", "txn/", "traceutil/",
    "rafthttp/", "wal/", "membership/", "fileutil/", "etcdhttp/", "v3compactor/",
    "apply/", "snap/",
)  # fmt: skip

_EVENTS = {
    "finished scheduled compaction": ("compaction", "compact-revision"),
    "finished defragment": ("defragment", ""),
    "saved snapshot": ("snapshot", "snapshot-index"),
    "saved snapshot to disk": ("snapshot", "snapshot-index"),
    "compacted Raft logs": ("log_compaction", "compact-index"),
    "skip compaction since there is an inflight snapshot": (
        "log_compaction_skipped",
        "",
    ),
    "sent merged snapshot": ("snapshot_sent", ""),
    "received signal; shutting down": ("stop", ""),
    "failed to send watch response to gRPC stream": ("watch_send_failed", ""),
    "deleted a simple token": ("token_deleted", ""),
}
"""By zap message: the event's kind, and the field with its value."""
ALARM_EVENTS = {"NOSPACE": "no_space", "CORRUPT": "corrupt"}
_TEXT_EVENT = re.compile(
    r"finished scheduled compaction at (?P<compaction>\d+)"
    r"|finished defragmenting the storage(?P<defragment>)"
    r"|saved snapshot at index (?P<snapshot>\d+)"
    r"|compacted raft log at (?P<log_compaction>\d+)"
    r"|skip compaction since there is an inflight(?P<log_compaction_skipped>)"
    r"|database snapshot \[[^\]]*\] sent out(?P<snapshot_sent>)"
    r"|received \w+ signal, shutting down(?P<stop>)"
    r"|failed to send watch response(?P<watch_send_failed>)"
    r"|deleting token (?P<token_deleted>)"
    r"|alarm NOSPACE raised(?P<no_space>)|alarm CORRUPT raised(?P<corrupt>)"
    r"|alarm disarmed .*(?:NOSPACE(?P<no_space_cleared>)|CORRUPT(?P<corrupt_cleared>))"
    r"|raft\.node: \w+ (?:elected|changed) leader(?P<election>)"
)
_TEXT_STARTUP = re.compile(
    r"etcd Version: (?P<version>\S+)|Go Version: go(?P<go>\S+)"
    r"|(?:re)?starting member (?P<member>\w+) in cluster (?P<cluster>\w+)"
    r"|(?P<flag>name|data dir|snapshot count|advertise client URLs) = (?P<value>\S+)"
    r"|recognized and used environment variable (?P<variable>\w+)=(?P<text>\S*)"
)
_decode = json.JSONDecoder().raw_decode


def read_log(lines: Iterable[str], name: str) -> list[Evidence]:
    """Return one part per member in a log; none if no line is etcd's.

    Raises:
        EvidenceError: lines of several members are mixed without labels.
    """
    streams: dict[str, _Stream] = {}
    for line in lines:
        if "\x1b" in line:
            line = COLOUR.sub("", line)
        found = None if line.startswith("{") else _STREAM.match(line)
        label = (found[1] or found[2]) if found else ""
        stream = streams.get(label) or _Stream(name, label)
        try:
            stream.add(line)
        except (ValueError, TypeError, AttributeError, ArithmeticError, RecursionError):
            stream.invalid_count += 1
        if label not in streams and (stream.line_count or not label):
            streams[label] = stream
            if len(streams) > _STREAMS_MAX:
                raise EvidenceError(
                    f"{name}: contains logs of more than {_STREAMS_MAX} members; save "
                    "each member's log to its own file"
                )
    return [stream.part() for stream in streams.values() if stream.line_count]


def _seconds(stamp: str | float) -> float | None:
    """Read a time since 1970, or the last ISO 8601 time in a text."""
    if not isinstance(stamp, str):
        return float(stamp)
    try:
        moment = datetime.fromisoformat(stamp)
    except ValueError:
        times = _ANY_TIME.findall(stamp)
        return _seconds(times[-1]) if times and times[-1] != stamp else None
    return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()


class _Stream:
    """The lines of one member."""

    def __init__(self, name: str, label: str) -> None:
        self.line_count = 0
        self.invalid_count = 0
        self._small_read_count = 0
        self._name = name
        self._identity = Identity(instance=label)
        self._member_ids: list[str] = []
        self._first: str | float = ""
        self._now: str | float = ""
        """Time of the current line; it is parsed only when needed."""
        self._requests = Requests()
        self._events: dict[str, deque[LogEvent]] = defaultdict(
            lambda: deque(maxlen=EVENTS_MAX)
        )
        self._counts: Counter[str] = Counter()
        self._go_version = ""
        self._words: list[str] = []
        self._variables: dict[str, str] = {}
        """With `_words`: logged before the startup line that they belong to."""
        self._given = Settings({}, False)
        self._reported: dict[str, str] = {}

    def add(self, line: str) -> None:
        """Read a line in any of the formats."""
        if self.line_count and self._is_skipped(line):
            self.line_count += 1
            return
        start = line.find('{"')
        if start and (
            found := _TEXT_LEVEL.search(line, 0, 400 if start < 0 else start)
        ):
            self._text(line[: found.start()], line[found.end() :])
        elif "\t" in line and (found := _CONSOLE.search(line)):
            head = {"ts": line[: found.start()], "caller": found[1], "msg": found[2]}
            self._record(head | json.loads(found[3] or "{}"))
        elif start >= 0:
            record = _decode(line, start)[0]
            if "msg" in record:
                self._record(record)
            elif inner := record.get("log") or record.get("MESSAGE"):
                self.add(inner)
        elif (found := _JOURNAL.search(line)) and _CLOCK.search(line, 0, found.start()):
            self._text(line[: found.start()], line[found.end() :])
        elif found := _OOM.search(line):
            self._line(line[: found.start()])
            self._event("oom", int(found[1]) << 10 if found[1] else None)
        elif " INFO: raft.node: " in line:  # 3.4's raft has a format of its own
            self._text(self._now, line.partition(" INFO: ")[2])

    def _is_skipped(self, line: str) -> bool:
        if '"msg":"trace[' in line:  # repeats a slow request's line
            return True
        if self.line_count < DETAILED_LINES_MAX or not (
            _SMALL_READ.search(line) or _SMALL_READ_STATS.search(line)
        ):
            return False
        self._small_read_count += 1
        return self._small_read_count % _SMALL_READS_SAMPLED != 0

    def _line(self, stamp: str | float) -> None:
        self.line_count += 1
        self._now = stamp
        self._first = self._first or stamp

    def _record(self, record: Mapping[str, Any]) -> None:
        message, get = record["msg"], record.get
        if message == "recognized and used environment variable":
            self._variable(str(get("variable-name")), str(get("variable-value")))
        elif not self.line_count and not get("caller", "").startswith(_CALLERS):
            return  # other programs log with zap, too
        stamp = get("ts", "")
        self._line(stamp if isinstance(stamp, str) else float(stamp))
        if "local-member-id" in record:
            self._member(record["local-member-id"], get("cluster-id"))
        if message == "request stats":
            self._requests.add_stats(record, _seconds(stamp))
        elif message == "apply request took too long":
            self._requests.add_slow(record, _seconds(stamp))
        elif message in _EVENTS:
            kind, field = _EVENTS[message]
            self._event(kind, int(get(field, 0)) or None)
        elif message == "alarm raised" and get("alarm") in ALARM_EVENTS:
            self._event(ALARM_EVENTS[record["alarm"]], int(get("from", "0"), 16))
        elif message == "alarm disarmed" and get("alarm") in ALARM_EVENTS:
            self._event(f"{ALARM_EVENTS[record['alarm']]}_cleared")
        elif message == "Running: ":
            self._words = [str(word) for word in get("args", ())]
        elif message == "starting an etcd server":
            self._start(str(get("etcd-version", "")))
            self._go_version = str(get("go-version", "")).removeprefix("go")
            self._report(record)
        elif message.startswith("raft.node: ") and _TEXT_EVENT.match(message):
            self._event("election")

    def _text(self, stamp: str | float, message: str) -> None:
        self._line(stamp)
        if message.startswith(
            ("read-only range request ", "request ", "start time = ")
        ):
            self._requests.add_text(message, _seconds(stamp))
        elif found := _TEXT_EVENT.match(message):
            kind = str(found.lastgroup)
            self._event(kind, int(found[kind]) if found[kind] else None)
        elif found := _TEXT_STARTUP.match(message):
            if found["version"]:
                self._start(found["version"])
            elif found["go"]:
                self._go_version = found["go"]
            elif found["member"]:
                self._member(found["member"], found["cluster"])
            elif found["flag"]:
                self._report({found["flag"].lower().replace(" ", "-"): found["value"]})
            else:
                self._variable(found["variable"], found["text"])

    def _variable(self, name: str, value: str) -> None:
        if len(self._variables) < EVENTS_MAX:
            self._variables[name] = value

    def _start(self, version: str) -> None:
        self._event("start")
        self._identity = replace(self._identity, version=version)
        given = Settings.read(self._words[1:], self._variables, lambda _: None)
        self._given = replace(given, is_whole=given.is_whole and bool(self._words))
        self._words, self._variables, self._reported = [], {}, {}

    def _report(self, values: Mapping[str, Any]) -> None:
        for flag, value in values.items():
            if value is None:
                continue
            text = ",".join(map(str, value)) if isinstance(value, list) else str(value)
            if flag == "quota-size-bytes":  # its name in the log of early 3.5
                flag = "quota-backend-bytes"
            self._reported[flag] = "0" if text == "0s" else text
        name, before = self._reported.get("name", ""), self._identity.name
        if name and before and name != before:
            raise self._mixed(before, name)
        self._identity = replace(self._identity, name=name or before)

    def _member(self, member: str, cluster: str | None) -> None:
        known = self._member_ids
        if member not in known[-1:] and int(member, 16):
            if member in known or len(known) > _STREAMS_MAX:
                raise self._mixed(known[-1], member)
            known.append(member)
            self._identity = replace(self._identity, member_id=int(member, 16))
        if cluster and int(cluster, 16):
            self._identity = replace(self._identity, cluster_id=int(cluster, 16))

    def _mixed(self, one: str, other: str) -> EvidenceError:
        return EvidenceError(
            f"{self._name} mixes the logs of members {one} and {other}; save each "
            "member's log to its own file"
        )

    def _event(self, kind: str, value: int | None = None) -> None:
        self._counts[kind] += 1
        event = LogEvent(kind=kind, time_s=_seconds(self._now), value=value)
        self._events[kind].append(event)

    def part(self) -> Evidence:
        """Return what the lines showed; settings are those of the last startup."""
        events = [event for of_kind in self._events.values() for event in of_kind]
        digest = LogDigest(
            origin=self._name,
            line_count=self.line_count,
            first_s=_seconds(self._first),
            last_s=_seconds(self._now),
            requests=self._requests.groups(),
            events=tuple(sorted(events, key=lambda event: event.time_s or 0)),
            event_counts=dict(self._counts),
            go_version=self._go_version,
        )
        settings = replace(
            self._given,
            values={**self._reported, **self._given.values},
            forms={**dict.fromkeys(self._reported, Form.REPORTED), **self._given.forms},
        )
        notes = []
        if self._small_read_count:
            notes.append(
                f"{self._name}: after {DETAILED_LINES_MAX:,} lines, only 1 in "
                f"{_SMALL_READS_SAMPLED} slow reads under 10 kB was included."
            )
        if self.invalid_count:
            notes.append(
                f"{self._name}: skipped truncated or invalid lines "
                f"({self.invalid_count:,})."
            )
        if len(self._member_ids) > 1:
            notes.append(
                f"{self._name}: the member ID changes within the log "
                f"({', '.join(self._member_ids)}); miniet assumes that one member was "
                "replaced."
            )
        urls = tuple(settings.urls("advertise-client-urls"))
        return replace(
            Evidence.part(Kind.LOG, self._name, digest.last_s),
            identity=replace(self._identity, client_urls=urls),
            log=digest,
            configuration=settings.configuration(self._name),
            notes=tuple(notes),
        )
