"""An outage or a limit that a file states is read, in each of its usual forms."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from miniet.diagnosis.evidence import collect, collect_members
from miniet.diagnosis.evidence.derived import with_capture
from miniet.diagnosis.evidence.formats import documents
from miniet.diagnosis.evidence.model import MemberStatus
from miniet.diagnosis.evidence.series import ALARM
from miniet.probe.metrics import series_name
from tests.unit.diagnosis.evidence import texts
from tests.unit.diagnosis.evidence.bundles import KILL, journal, pack
from tests.unit.diagnosis.evidence.texts import LOG, SCRAPE, line

TEXT = "2026-01-01 00:00:00.000000 W | etcdserver: {}\n".format
KILLED_S = datetime(2025, 12, 31, 23, 2, 11, tzinfo=UTC).timestamp()
GO_FATAL = "fatal error: runtime: out of memory\n\nruntime stack:\n"
GO_FRAME = "go.etcd.io/etcd/server/v3/etcdserver.(*EtcdServer).Range(0x1)\n"
TALOS = """\
NODE       MEMBER   DB SIZE   IN USE            LEADER   RAFT INDEX   LEARNER   ERRORS
10.0.0.1   a1       2.1 GB    560 MB (26.33%)   a1       81207        false     {}
""".format
NODE_EVENT = (
    "2m  Warning  SystemOOM  node/n  System OOM encountered, victim process: {}, pid: 7"
).format
ALARMS = {
    "rejected request": line("failed to apply request", error="etcdserver: no space"),
    "health of 3.5": line(
        "serving /health false due to an alarm", alarm="memberID:161 alarm:NOSPACE "
    ),
    "health output": line("/health error", output='{"reason":"ALARM NOSPACE"}'),
    "rejected in 3.4": TEXT(
        'failed to apply request "x" took 1µs, err is etcdserver: no space'
    ),
    "health of 3.4": TEXT("/health error due to memberID:161 alarm:NOSPACE"),
    "k0s": 'Jan 01 00:00:00 n k0s[9]: time="2026-01-01 00:00:00" level=info msg='
    + json.dumps(line("alarm raised", alarm="NOSPACE"))
    + " component=etcd stream=stderr\n",
    "metric": SCRAPE
    + 'etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="a1"} 1\n'
    + 'etcd_debugging_server_alarms{alarm_type="CORRUPT",server_id="a1"} 0\n',
    "alarm list": "memberID:161 alarm:NOSPACE \n",
    "alarm list as JSON": '{"header":{},"alarms":[{"memberID":161,"alarm":1}]}',
    "endpoint health": "a:2379 is unhealthy: Active Alarm(s): NOSPACE \n",
    "health page": '{"health":"false","reason":"ALARM NOSPACE"}',
    "quota exceeded": line("message exceeded backend quota; raising alarm"),
    "put": "Error: etcdserver: mvcc: database space exceeded\n",
    "talos status": TALOS("memberID:161 alarm:NOSPACE"),
    "talos alarms": "NODE       MEMBER   ALARM\n10.0.0.1   a1       NOSPACE\n",
}
KILLS = {
    "kernel": KILL("etcd"),
    "node event": NODE_EVENT("etcd"),
    "k3s": KILL("k3s-server"),
    "systemd": journal(
        "n",
        "systemd[1]",
        "etcd.service: A process of this unit has been killed by the OOM killer.\n"
        "etcd.service: Failed with result 'oom-kill'.\n",
    ),
    "systemctl status": "* etcd.service - etcd\n  Active: failed (Result: oom-kill)\n",
    "go after a log": LOG + GO_FATAL,
    "go in a journal": journal("n", "etcd[7]", GO_FATAL),
    "go with its stack": GO_FATAL + GO_FRAME,
    "described container": "  etcd:\n    Image: etcd:v3.5.9\n"
    "    Last State:  Terminated\n      Reason:    OOMKilled\n",
    "get pods": "NAME   READY STATUS    RESTARTS\netcd-0 0/1   OOMKilled 3 (9s ago)\n",
    "docker inspect": json.dumps(
        [{"Path": "/bin/etcd", "State": {"OOMKilled": True}, "HostConfig": {}}]
    ),
}
LIMITS = {
    "etcd.service.d/override.conf": "[Service]\nMemoryMax=1G\nMemoryMax=512M\n",
    "show": "MemoryMax=536870912\nId=etcd.service\n",
    "wrapper": "docker run \\\n  --memory=512M \\\n  example.test/etcd:v3.5.14 etcd\n",
    "values.yaml": "image: {repository: bitnami/etcd}\n"
    "resources: {limits: {memory: 512Mi}}\n",
    "parent.yaml": "resources: {limits: {memory: 8Gi}}\n"
    "etcd:\n  resources: {limits: {memory: 512Mi}}\n",
}


@pytest.fixture(params=["named", "in a folder"])
def read(request, tmp_path):
    def read(*contents, name="file"):
        files = {f"{n}/{name}": text for n, text in enumerate(contents)}
        pack(files, tmp_path)
        paths = [tmp_path / each for each in files]
        return collect(*paths if request.param == "named" else [tmp_path])

    return read


def kills(evidence):
    logged = evidence.log.event_counts.get("oom", 0) if evidence.log else 0
    return logged + evidence.configuration.was_oom_killed


@pytest.mark.parametrize("text", ALARMS.values(), ids=ALARMS)
def test_nospace_alarm_is_parsed_from_each_format(read, text):
    assert [alarm.kind for alarm in read(text).capture.health.alarms] == ["NOSPACE"]


def test_line_order_decides_whether_an_alarm_was_cleared_if_timestamps_cannot(read):
    raised, cleared = (
        f"Jan 01 00:00:00 n etcd: alarm {text}\n"
        for text in ("NOSPACE raised by peer a1", "disarmed memberID:161 alarm:NOSPACE")
    )
    assert read(raised + cleared).capture.health is None
    assert read(raised + cleared + raised).capture.health.alarms


def test_key_named_like_an_error_is_not_parsed_as_an_alarm(read):
    request = TEXT('read-only range request "key:\\"error:etcdserver: no space\\" "')
    assert read(request).capture.health is None


@pytest.mark.parametrize("text", KILLS.values(), ids=KILLS)
def test_oom_kill_is_counted_once_in_each_format(read, text):
    assert kills(read(text)) == 1


def test_oom_kill_without_a_container_name_is_counted_if_its_file_is_given_directly(
    tmp_path,
):
    (tmp_path / "x").write_text("Last State:  Terminated\n  Reason:    OOMKilled\n")
    assert kills(collect(tmp_path / "x")) == 1


@pytest.mark.parametrize(
    "other",
    [
        *map(KILL, ["etcdctl", "etcdutl", "etcd-operator", "etcdbrctl", "k3s-agent"]),
        journal(
            "n", "systemd[1]", "etcd-backup.service: Failed with result 'oom-kill'."
        ),
        NODE_EVENT("etcdctl"),
        journal("n", "dockerd[5]", GO_FATAL),
    ],
)
def test_kill_of_another_program_is_ignored(read, other):
    assert kills(read(journal("n", "etcd[7]", LOG) + other)) == 0


@pytest.mark.parametrize(
    "prefix",
    [
        "Dec 31 23:02:11 n kernel: [99.1] ",
        "[Wed Dec 31 23:02:11 2025] ",
        "Wed 2025-12-31 23:02:11 UTC n kernel: ",
        "2026-01-01T00:02:11+0100 n kernel: ",
        "2026-01-01T00:02:11,000000+01:00 ",
        "2025/12/31 23:02:11 ",
        f"{KILLED_S:.6f} n kernel: ",
        "10.0.0.1: kern:     err: [2025-12-31T23:02:11Z]: ",
    ],
)
def test_oom_kill_timestamp_is_parsed_from_each_format(read, prefix):
    events = read(LOG, prefix + KILL("etcd")).log.events
    assert [each.time_s for each in events if each.kind == "oom"] == [KILLED_S]


def test_time_of_a_journal_record_is_read(read):
    record = {"MESSAGE": KILL("etcd"), "__REALTIME_TIMESTAMP": f"{KILLED_S * 1e6:.0f}"}
    assert read(json.dumps(record)).log.events[0].time_s == KILLED_S


def test_year_is_not_guessed_for_a_syslog_timestamp(read):
    (event,) = read("Dec 31 23:02:11 n kernel: " + KILL("etcd")).log.events
    assert (event.time_s, event.stamp) == (None, "Dec 31 23:02:11")


def test_oom_kill_is_found_in_a_large_journal_of_unrelated_lines(read, monkeypatch):
    monkeypatch.setattr(documents, "DOCUMENT_BYTES_MAX", 1 << 20)
    noise = journal("n", "kubelet[5]", "probe succeeded " * 20) * 8000
    assert kills(read(noise + journal("n", "kernel", KILL("etcd")) + noise)) == 1


@pytest.mark.parametrize(("name", "text"), LIMITS.items(), ids=LIMITS)
def test_memory_limit_is_parsed_from_each_format(read, name, text):
    assert read(text, name=name).configuration.memory_limit_bytes == 512 << 20


def test_db_size_and_leader_are_parsed_from_a_talos_status_table(read):
    status = read(TALOS("")).status
    assert (status.db_in_use_bytes, status.is_leader) == (560 * 10**6, True)


def test_alarm_list_of_another_cluster_is_not_applied(tmp_path):
    alarms = '{"header":{"cluster_id":7},"alarms":[{"memberID":9,"alarm":1}]}'
    (member,) = collect_members(pack({"log": texts.LOG, "alarms": alarms}, tmp_path))
    assert member.capture.health is None
    assert "shows a NOSPACE alarm, but it describes another cluster" in member.notes[0]


def test_alarm_in_both_endpoint_status_and_recorded_metrics_is_reported_once(tmp_path):
    (tmp_path / "metrics").write_text(SCRAPE)
    evidence, text = collect(str(tmp_path / "metrics")), "memberID:7 alarm:NOSPACE"
    recorded = {series_name(ALARM, {"alarm": text}): 1}
    evidence = replace(
        evidence,
        status=MemberStatus(errors=[text]),
        metrics=[replace(s, series={**s.series, **recorded}) for s in evidence.metrics],
    )
    alarms = with_capture(evidence, ()).capture.health.alarms
    assert [(alarm.kind, alarm.member_id) for alarm in alarms] == [("NOSPACE", 7)]
