"""Summarizes etcd logs line by line, in bounded memory.

It reads zap's JSON and console formats and the text format of 3.4 and older, behind any
prefix (CRI, journald, syslog, Compose) or inside the records of Docker, journald and
k0s. The module `kills` searches the lines of other programs for OOM kills.
"""

import json
import re
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any

from miniet.diagnosis.evidence.configuration import configuration_of
from miniet.diagnosis.evidence.errors import EvidenceError, ForeignError
from miniet.diagnosis.evidence.logfiles.events import (
    ALARM_EVENTS,
    EVENTS_MAX,
    event_at,
    in_order,
)
from miniet.diagnosis.evidence.logfiles.kills import Kills
from miniet.diagnosis.evidence.logfiles.slow_requests import Requests
from miniet.diagnosis.evidence.logfiles.times import seconds
from miniet.diagnosis.evidence.model import (
    Evidence,
    Identity,
    Kind,
    LogDigest,
    LogEvent,
)
from miniet.diagnosis.evidence.text import COLOUR
from miniet.probe.flags import Form, Settings

DETAILED_LINES_MAX = 500_000
"""After this many lines, most slow reads under 10 kB are counted as lines, but not
parsed. They are the bulk of an overloaded member's log, and do not explain memory
usage."""
_SMALL_READS_SAMPLED = 25
_STREAMS_MAX = 32

TEXT_LEVEL = re.compile(r" [A-Z] \| ([\w/]+): ")
_TEXT_PACKAGES = (
    "etcdmain", "etcdserver", "embed", "mvcc", "raft", "wal", "snap", "auth", "lease",
    "compactor", "pkg/",
)  # fmt: skip
_CONSOLE = re.compile(r"\t([\w/@.-]+\.go:\d+)\t([^\t\n]*)(?:\t(\{.*))?")
_SYSLOG = re.compile(
    r"(?P<stamp>.{0,24}?(?:\d\d:\d\d:\d\d\S*(?: [A-Z]{3,4})?|\d\.\d{6}\]?)) "
    r"(?!std(?:out|err) |[A-Z] )(?P<host>[\w.-]+) (?P<program>[\w./@-]+)(?:\[\d+\])?: "
)
_K0S = re.compile(r'msg=("(?:[^"\\]|\\.)*").* component=etcd\b')
_GO_OOM = re.compile(
    r"fatal error: (?:runtime: )?(?:out of memory|cannot allocate memory)"
)
_SERVER_FRAME = re.compile(r"/etcd/(?:server/v3/)?(?:etcdserver|mvcc|storage/mvcc)\.")
_STREAM = re.compile(r"\[pod/([^/\]]+)|(?:\d\d:\d\d:\d\d +)?([\w.-]+) +\| ")
"""The label that `kubectl logs --prefix`, Compose or goreman puts before a line."""
_SMALL_READ = re.compile(r'range_response_count:\d+ size:\d{1,4}"')
_SMALL_READ_STATS = re.compile(r'KV/Range",[^/]{0,99}"response size": ?\d{1,4},')
_PROXY_CALLERS = ("etcdmain/grpc_proxy.go", "etcdmain/gateway.go")
CALLERS = (
    "etcdserver/", "etcdmain/", "embed/", "mvcc/", "v3rpc/", "txn/", "traceutil/",
    "rafthttp/", "wal/", "membership/", "fileutil/", "etcdhttp/", "v3compactor/",
    "apply/", "snap/",
)  # fmt: skip

_EVENTS = {
    "finished scheduled compaction": ("compaction", "compact-revision"),
    "finished defragment": ("defragment", ""),
    "saved snapshot": ("snapshot", "snapshot-index"),
    "saved snapshot to disk": ("snapshot", "snapshot-index"),
    "dropped internal Raft message since sending buffer is full": (
        "peer_buffer_full",
        "",
    ),
    "dropped internal Raft message since sending buffer is full (overloaded network)": (
        "peer_buffer_full",
        "",
    ),
    "compacted Raft logs": ("log_compaction", "compact-index"),
    "skip compaction since there is an inflight snapshot": (
        "log_compaction_skipped",
        "",
    ),
    "sent merged snapshot": ("snapshot_sent", ""),
    "received signal; shutting down": ("stop", ""),
    "failed to send watch response to gRPC stream": ("watch_send_failed", ""),
    "message exceeded backend quota; raising alarm": ("no_space", ""),
    "deleted a simple token": ("token_deleted", ""),
}
"""Maps a zap message to its event kind, and to the log field that holds the event's
value."""
REJECTIONS = {
    "etcdserver: no space": "NOSPACE",
    "etcdserver: corrupt cluster": "CORRUPT",
}
"""Maps the error of a rejected request to the alarm that caused it. If an alarm was
raised before a restart, the new log shows it only through these errors and through
failed health checks."""
_TEXT_REJECTION = re.compile(
    rf"""(?:err is |with result "error:)({"|".join(REJECTIONS)})(?:" took|\s*$)"""
)
_DECIMAL_SIZE = re.compile(r"(\d{1,4}(?:\.\d)?) ([kMG]?)B")
_HEALTH_ALARM = re.compile(r"(?:memberID:(\d+) +alarm:|ALARM )(NOSPACE|CORRUPT)")
TEXT_EVENT = re.compile(
    r"finished scheduled compaction at (?P<compaction>\d+)"
    r"|finished defragmenting the storage(?P<defragment>)"
    r"|saved snapshot at index (?P<snapshot>\d+)"
    r"|dropped internal raft message to \w+ since(?P<peer_buffer_full>)"
    r"|compacted raft log at (?P<log_compaction>\d+)"
    r"|skip compaction since there is an inflight(?P<log_compaction_skipped>)"
    r"|database snapshot \[.*\] sent out(?P<snapshot_sent>)"
    r"|received \w+ signal, shutting down(?P<stop>)"
    r"|failed to send watch response(?P<watch_send_failed>)"
    r"|deleting token (?P<token_deleted>)"
    r"|alarm NOSPACE raised(?P<no_space>)|alarm CORRUPT raised(?P<corrupt>)"
    r"|alarm disarmed .*(?:NOSPACE(?P<no_space_cleared>)|CORRUPT(?P<corrupt_cleared>))"
    r"|raft\.node: \w+ (?:elected|changed) leader(?P<election>)"
)
TEXT_STARTUP = re.compile(
    r"etcd Version: (?P<version>\S+)|Go Version: go(?P<go>\S+)"
    r"|(?:re)?starting member (?P<member>\w+) in cluster (?P<cluster>\w+)"
    r"(?: at commit index (?P<commit>\d+))?"
    r"|(?P<flag>name|data dir|snapshot count|advertise client URLs) = (?P<value>\S+)"
)
_TEXT_VARIABLE = re.compile(r"recognized and used environment variable (\w+)=(\S*)")
_TEXT_CONFIG_FILE = re.compile(r'Loading server configuration from "([^"]+)"')
MESSAGES = (
    *(message.replace("(", r"\(").replace(")", r"\)") for message in _EVENTS),
    "request stats", "apply request took too long", "alarm raised", "alarm disarmed",
    "recovered v2 store from snapshot", "starting an etcd server", "kvstore restored",
    "(re)?starting local member", "(serving )?/health[a-z ;]*",
    r"raft.node: \w+ (elected|changed) leader [a-z0-9 ]*",
)  # fmt: skip
FIELDS = (
    *sorted({field for _, field in _EVENTS.values() if field}),
    "local-member-id", "cluster-id", "alarm", "output", "from", "snapshot-size",
    "etcd-version", "go-version", "quota-size-bytes", "remote", "time spent", "took",
    "prefix", "request size", "response (type|size|count)", "commit-index",
    "current-rev",
)  # fmt: skip
"""Patterns for the names of the zap log fields that are parsed. The collector script
copies only these fields from a node's log, and only the messages in `MESSAGES`."""
_decode = json.JSONDecoder().raw_decode


def read_log(lines: Iterable[str], name: str) -> list[Evidence]:
    """Return partial evidence for each member in a log; empty if none is found.

    Raises:
        EvidenceError: lines of several members are mixed without labels.
        ForeignError: the log is that of a proxy.
    """
    streams: dict[str, _Stream] = {}
    kills = Kills()
    for line in lines:
        if "\x1b" in line:
            line = COLOUR.sub("", line)
        found = None if line.startswith("{") else _STREAM.match(line)
        label = (found[1] or found[2]) if found else ""
        stream = streams.get(label) or _Stream(name, label, kills)
        try:
            stream.add(line)
        except ValueError, TypeError, AttributeError, ArithmeticError, RecursionError:
            stream.invalid_count += line.startswith("{") or "caller" in line
        if label not in streams and (stream.line_count or not label):
            streams[label] = stream
            if len(streams) > _STREAMS_MAX:
                raise EvidenceError(
                    f"{name}: contains logs of more than {_STREAMS_MAX} members; save "
                    "each member's log to its own file"
                )
    found_streams = [stream for stream in streams.values() if stream.line_count]
    parts = [stream.part() for stream in found_streams if not stream.is_proxy]
    parts += kills.parts(name)
    if found_streams and not parts:
        raise ForeignError(f"{name}: this is the log of a proxy; pass a member's log")
    return parts


def _may_matter(line: str) -> bool:
    """Cheaply rule out most lines of other programs, the bulk of a journal."""
    return (
        '{"' in line
        or "etcd" in line
        or "\t" in line
        or " | " in line
        or " raft.node: " in line
        or "fatal error" in line
        or "Killed process" in line
        or "oom-kill" in line
        or "oom.group" in line
        or "SystemOOM" in line
        or ".service" in line
    )


class _Stream:
    """Parses and summarizes the log lines of one member."""

    def __init__(self, name: str, label: str, kills: Kills) -> None:
        self.line_count = 0
        self.invalid_count = 0
        self._small_read_count = 0
        self._name = name
        self._kills = kills
        self._has_proxy_lines = False
        self._host = self._program = ""
        """Host and program of the current line, if it has a syslog prefix."""
        self._own_program = ""
        """The syslog program name under which etcd's lines were logged."""
        self._fatal_stamp: str | float | None = None
        """Timestamp of a Go out-of-memory error that is not yet attributed to etcd."""
        self._identity = Identity(instance=label)
        self._member_ids: list[str] = []
        self._first: str | float = ""
        self._now: str | float = ""
        """Time of the current line; it is parsed only when needed."""
        self._requests = Requests()
        self._events: dict[str, deque[tuple[int, LogEvent]]] = defaultdict(
            lambda: deque(maxlen=EVENTS_MAX)
        )
        self._counts: Counter[str] = Counter()
        self._go_version = ""
        self._words: list[str] = []
        self._variables: dict[str, str] = {}
        """etcd logs its environment variables and command line before its startup
        message. They are collected here and in `_words` until that message arrives."""
        self._given = Settings({}, False)
        self._reported: dict[str, str] = {}

    @property
    def is_proxy(self) -> bool:
        """Whether `etcd grpc-proxy` or `etcd gateway` wrote the lines."""
        who = self._identity
        return self._has_proxy_lines and not (who.member_id or who.version)

    def add(self, line: str) -> None:
        """Read a line in any of the formats."""
        if self.line_count and self._is_skipped(line):
            self.line_count += 1
            return
        stamp = self._host = self._program = ""
        if not line.startswith("{"):
            if not _may_matter(line):
                return
            if found := _SYSLOG.match(line):
                stamp, self._host, self._program = found.groups()
                line = line[found.end() :]
        self._message(line, stamp)

    def _message(self, text: str, stamp: str | float) -> None:
        """Read a line without its syslog prefix; `stamp` is that prefix's time."""
        start = text.find('{"')
        if start and (found := TEXT_LEVEL.search(text, 0, 400 if start < 0 else start)):
            if self._is_own or found[1].startswith(_TEXT_PACKAGES):
                self._text(text[: found.start()], text[found.end() :])
        elif "\t" in text and (found := _CONSOLE.search(text)):
            head = {"ts": text[: found.start()], "caller": found[1], "msg": found[2]}
            self._record(head | json.loads(found[3] or "{}"))
        elif start and "component=etcd" in text and (found := _K0S.search(text)):
            self._message(json.loads(found[1]), text[: found.start()])
        elif start >= 0:
            if '"msg"' in text or '"log"' in text or '"MESSAGE"' in text:
                self._json(_decode(text, start)[0], stamp)
        elif found := _GO_OOM.search(text):
            self._fatal_stamp = stamp or text[: found.start()]
            if self._is_own or self._program == "etcd":
                self._fatal()
        elif self._fatal_stamp is not None and _SERVER_FRAME.search(text):
            self._fatal()
        elif " INFO: raft.node: " in text:  # the log format of 3.4's raft package
            self._text(self._now, text.partition(" INFO: ")[2])
        elif self._program == "etcd":
            self._text(stamp, text)
        else:
            self._kills.add(text, stamp, self._host)

    @property
    def _is_own(self) -> bool:
        """Whether the program that wrote this line has been identified as etcd."""
        return self.line_count > 0 and self._program == self._own_program

    def _json(self, record: Mapping[str, Any], stamp: str | float) -> None:
        if "msg" in record:
            self._record(record)
        elif isinstance(inner := record.get("log"), str):  # Docker
            self._message(inner, record.get("time", stamp))
        elif isinstance(inner := record.get("MESSAGE"), str):  # journald
            self._host = str(record.get("_HOSTNAME", ""))
            self._program = str(record.get("SYSLOG_IDENTIFIER", ""))
            self._message(inner, int(record.get("__REALTIME_TIMESTAMP", 0)) / 1e6 or "")

    def _fatal(self) -> None:
        """Record that Go could not allocate memory, which ends the process."""
        stamp, self._fatal_stamp = self._fatal_stamp or "", None
        self._line(stamp if seconds(stamp) else self._now)
        self._event("oom", stamp=stamp)

    def _is_skipped(self, line: str) -> bool:
        if '"msg":"trace[' in line:  # a trace duplicates the line of a slow request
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
        self._own_program = self._program
        if self._host and self._host != self._identity.node:
            self._identity = replace(self._identity, node=self._host)

    def _record(self, record: Mapping[str, Any]) -> None:
        message, get = record["msg"], record.get
        if message == "recognized and used environment variable":
            self._variable(str(get("variable-name")), str(get("variable-value")))
        elif not (self._is_own or get("caller", "").startswith(CALLERS)):
            # Other programs also log with zap, so skip records that are not etcd's.
            return
        self._has_proxy_lines |= get("caller", "").startswith(_PROXY_CALLERS)
        stamp = get("ts", "")
        self._line(stamp if isinstance(stamp, str) else float(stamp))
        if "local-member-id" in record:
            self._member(record["local-member-id"], get("cluster-id"))
        if str(get("error")) in REJECTIONS or message.startswith(
            ("/health", "serving /")
        ):
            self._alarm_symptom(str(get("error")), f"{get('alarm')} {get('output')}")
        if message == "request stats":
            self._requests.add_stats(record, seconds(stamp))
        elif message == "apply request took too long":
            self._requests.add_slow(record, seconds(stamp))
        elif message in _EVENTS:
            kind, field = _EVENTS[message]
            self._event(kind, int(get(field, 0)) or None)
        elif message == "alarm raised" and get("alarm") in ALARM_EVENTS:
            self._event(ALARM_EVENTS[record["alarm"]], int(get("from", "0"), 16))
        elif message == "alarm disarmed" and get("alarm") in ALARM_EVENTS:
            self._event(f"{ALARM_EVENTS[record['alarm']]}_cleared")
        elif message == "recovered v2 store from snapshot":
            if found := _DECIMAL_SIZE.fullmatch(str(get("snapshot-size"))):
                unit = 1000 ** " kMG".index(found[2] or " ")
                self._event("v2_store_loaded", round(float(found[1]) * unit))
        elif message.startswith("loaded server configuration"):
            self._variable("ETCD_CONFIG_FILE", str(get("path", "")))
        elif message == "Running: ":
            self._words = [str(word) for word in get("args", ())]
        elif message == "starting an etcd server":
            self._start(str(get("etcd-version", "")))
            self._go_version = str(get("go-version", "")).removeprefix("go")
            self._report(record)
        elif message in ("starting local member", "restarting local member"):
            self._start_member(message, get("commit-index"))
        elif message == "kvstore restored":
            self._start_store(get("current-rev"))
        elif message.startswith("raft.node: ") and TEXT_EVENT.match(message):
            self._event("election")

    def _text(self, stamp: str | float, message: str) -> None:
        self._line(stamp)
        self._has_proxy_lines |= message.startswith("listening for grpc-proxy")
        if "etcdserver: " in message and (found := _TEXT_REJECTION.search(message)):
            self._alarm_symptom(found[1], "")
        elif message.startswith("/health"):
            self._alarm_symptom("", message)
        if message.startswith(
            ("read-only range request ", "request ", "start time = ")
        ):
            self._requests.add_text(message, seconds(stamp))
        elif found := TEXT_EVENT.match(message):
            kind = str(found.lastgroup)
            self._event(kind, int(found[kind]) if found[kind] else None)
        elif found := TEXT_STARTUP.match(message):
            if found["version"]:
                self._start(found["version"])
            elif found["go"]:
                self._go_version = found["go"]
            elif found["member"]:
                self._member(found["member"], found["cluster"])
                self._start_member(message, found["commit"])
            else:
                self._report({found["flag"].lower().replace(" ", "-"): found["value"]})
        elif found := _TEXT_VARIABLE.match(message):
            self._variable(found[1], found[2])
        elif found := _TEXT_CONFIG_FILE.match(message):
            self._variable("ETCD_CONFIG_FILE", found[1])

    def _alarm_symptom(self, error: str, health: str) -> None:
        if error in REJECTIONS:
            self._event(ALARM_EVENTS[REJECTIONS[error]])
        elif found := _HEALTH_ALARM.search(health):
            self._event(ALARM_EVENTS[found[2]], int(found[1]) if found[1] else None)

    def _variable(self, name: str, value: str) -> None:
        if len(self._variables) < EVENTS_MAX:
            self._variables[name] = value

    def _start(self, version: str) -> None:
        self._event("start")
        self._identity = replace(self._identity, version=version)
        given = Settings.read(self._words[1:], self._variables, lambda _: None)
        self._given = replace(given, is_whole=given.is_whole and bool(self._words))
        self._words, self._variables, self._reported = [], {}, {}

    def _start_member(self, message: str, commit_index: str | int | None) -> None:
        """Store the commit index in the latest start event; 0 for a new member."""
        index = commit_index if message.startswith("restarting") else 0
        starts = self._events["start"]
        if index is not None and starts and starts[-1][1].value is None:
            line, event = starts.pop()
            starts.append((line, replace(event, value=int(index))))

    def _start_store(self, revision: int | None) -> None:
        """Store the MVCC revision at startup in the latest start event.

        Only the first revision after a startup is stored, because etcd logs the same
        message again for each snapshot from the leader.
        """
        starts = self._events["start"]
        if revision is not None and starts and starts[-1][1].revision is None:
            line, event = starts[-1]
            starts[-1] = line, replace(event, revision=int(revision))

    def _report(self, values: Mapping[str, Any]) -> None:
        for flag, value in values.items():
            if value is None:
                continue
            text = ",".join(map(str, value)) if isinstance(value, list) else str(value)
            # Early 3.5 releases log the quota under this name.
            if flag == "quota-size-bytes":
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

    def _event(
        self, kind: str, value: int | None = None, stamp: str | float | None = None
    ) -> None:
        self._counts[kind] += 1
        event = event_at(kind, self._now if stamp is None else stamp, value)
        self._events[kind].append((self.line_count, event))

    def part(self) -> Evidence:
        """Return the log's evidence, with the settings of the last startup."""
        numbered = [pair for of_kind in self._events.values() for pair in of_kind]
        numbered.sort(key=lambda pair: pair[0])
        digest = LogDigest(
            origin=self._name,
            line_count=self.line_count,
            first_s=seconds(self._first),
            last_s=seconds(self._now),
            requests=self._requests.groups(),
            events=in_order(event for _, event in numbered),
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
            configuration=configuration_of(settings, self._name),
            notes=tuple(notes),
        )
