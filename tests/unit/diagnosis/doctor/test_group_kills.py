"""One OOM kill of a cgroup with `memory.oom.group` is never reported as several."""

import json
from dataclasses import replace

import pytest

import miniet
from miniet.diagnosis.evidence import collect
from miniet.diagnosis.evidence.model import ProcessFacts
from tests.unit.diagnosis.doctor.members import first, scraped
from tests.unit.diagnosis.evidence.test_host import V1, V2, cgroup_of

GROUP = "Tasks in /etcd are going to be killed due to memory.oom.group set"
NEXT = "oom-kill:constraint=CONSTRAINT_MEMCG,task_memcg=/etcd,task=etcd,pid=7,uid=0"


def counters(kills, group_kills=None, *, own="", parent=""):
    events = f"oom_kill {kills}"
    events += "" if group_kills is None else f"\noom_group_kill {group_kills}"
    return V2 | {
        "sys/pods/one/etcd/memory.events": events,
        "sys/pods/one/etcd/memory.oom.group": own,
        "sys/pods/one/memory.oom.group": parent,
    }


def member(cgroup):
    return replace(scraped(), process=ProcessFacts(pid=7, cgroup=cgroup))


COUNTERS = {
    "one kill": (counters(1, 0), "1 process"),
    "two kills": (counters(2, 0, own="0", parent="0"), "2 processes"),
    "two kills, settings not copied": (counters(2, 0), "2 processes"),
    "two kills, cgroup v1": (V1, "2 processes"),
    "two kills, Linux 5.15": (counters(2, own="0"), "2 processes"),
    "group kill": (counters(2, 1, own="1"), "at least 1 process"),
    "group kill, victim counted once": (counters(1, 1, own="1"), "1 process"),
    "with a shell, or after a single kill": (counters(3, 1), "at least 2 processes"),
    "one group kill, ten single ones": (counters(12, 1), "at least 11 processes"),
    "many kills, Linux 5.15": (counters(50, own="1"), "at least 25 processes"),
    "two group kills": (counters(4, 2, own="1"), "at least 2 processes"),
    "group kill, Linux 5.15": (counters(2, own="1"), "at least 1 process"),
    "Linux 5.15, settings not copied": (counters(2), "at least 1 process"),
    "group kill of the parent": (counters(2, 0, parent="1"), "at least 1 process"),
}


@pytest.mark.parametrize(("files", "killed"), COUNTERS.values(), ids=COUNTERS)
def test_counters_give_the_exact_number_or_a_lower_bound(tmp_path, files, killed):
    cgroup = cgroup_of(files, tmp_path)
    sentence = f"The kernel has OOM-killed {killed} in"
    assert f"{sentence} its cgroup." in first(member(cgroup)).evidence
    shared = miniet.diagnose(member(replace(cgroup, process_count=40)))
    assert f"{sentence} a cgroup that the member shares" in " ".join(shared.notes)


@pytest.mark.parametrize(
    ("files", "killed"), [(V1, "2 processes"), (V2, "at least 1 process")]
)
def test_saved_evidence_may_lack_the_count_of_group_kills(tmp_path, files, killed):
    saved = member(cgroup_of(files, tmp_path)).to_json()
    saved["process"]["cgroup"].pop("group_kill_count", None)
    (tmp_path / "saved.json").write_text(json.dumps(saved))
    finding = first(collect(tmp_path / "saved.json"))
    assert f"The kernel has OOM-killed {killed} in its cgroup." in finding.evidence


def killed(pid, mib, program="etcd"):
    return (
        f"Memory cgroup out of memory: Killed process {pid} ({program}) "
        f"total-vm:1284996kB, anon-rss:{mib << 10}kB, file-rss:4kB"
    )


def clock(time_s):
    return f"04:{time_s // 60:02}:{time_s % 60:02}"


FORMATS = {
    "dmesg": lambda at, text: f"[{at:5}.000001] {text}",
    "dmesg -T": lambda at, text: f"[Sat Mar  1 {clock(at)} 2025] {text}",
    "syslog": lambda at, text: f"Mar  1 {clock(at)} n kernel: {text}",
    "journal": lambda at, text: f"2025-03-01T{clock(at)}+0000 n kernel: {text}",
    "monotonic": lambda at, text: f"[{at:5}.000001] n kernel: {text}",
    "json": lambda at, text: json.dumps(
        {"MESSAGE": text, "__REALTIME_TIMESTAMP": f"{1740801600 + at}000000"}
    ),
}
LOGS = {
    "group kill": ({59: [killed(7, 90), GROUP], 60: [killed(7, 40)]}, [90]),
    "memory already freed": ({9: [killed(7, 90), GROUP, killed(7, 0)]}, [90]),
    "filtered by grep": ({9: [killed(7, 90), killed(7, 40)]}, [90]),
    "another thread": ({9: [killed(7, 90), GROUP, killed(8, 40)]}, [90]),
    "with a shell": (
        {9: [killed(7, 90), GROUP, killed(6, 1, "sh"), killed(7, 40)]},
        [90],
    ),
    "another victim": ({9: [killed(6, 95, "etcdctl"), GROUP, killed(7, 90)]}, [90]),
    "crash loop": (
        {n: [killed(n, 80 + n), GROUP, killed(n, 40)] for n in (7, 8, 9)},
        [87, 88, 89],
    ),
    "victim logged once, then the next kill": (
        {9: [killed(7, 90), GROUP], 10: [NEXT, killed(8, 80), GROUP, killed(8, 40)]},
        [90, 80],
    ),
    "two members": ({9: [killed(7, 90), killed(8, 90)]}, [90, 90]),
    "same PID later": ({9: [killed(7, 90), GROUP], 14: [killed(7, 80)]}, [90, 80]),
    "same PID after a reboot": ({99: [killed(7, 90)], 9: [killed(7, 90)]}, [90, 90]),
}


def sizes_at_kills(folder, lines):
    (folder / "kernel.log").write_text("\n".join(lines) + "\n")
    log = collect(folder / "kernel.log").log
    assert log.event_counts == {"oom": len(log.events)}
    return [event.value >> 20 for event in log.events]


@pytest.mark.parametrize("form", FORMATS.values(), ids=FORMATS)
@pytest.mark.parametrize(("log", "sizes"), LOGS.values(), ids=LOGS)
def test_each_logged_kill_is_read_once_with_its_first_size(tmp_path, form, log, sizes):
    lines = [form(at, text) for at, texts in log.items() for text in texts]
    assert sizes_at_kills(tmp_path, lines) == sizes


def test_kills_of_the_same_pid_stay_apart_in_a_log_without_times(tmp_path):
    lines = [NEXT, killed(7, 90), GROUP, killed(7, 40)]
    assert sizes_at_kills(tmp_path, lines * 2) == [90, 90]


def test_group_kill_is_read_once_between_the_messages_of_systemd(tmp_path):
    kernel = "Mar  1 04:00:00 n kernel: "
    systemd = "Mar  1 04:00:00 n systemd[1]: etcd.service: "
    lines = [
        kernel + killed(7, 90),
        systemd + "A process of this unit has been killed by the OOM killer.",
        kernel + GROUP,
        kernel + killed(7, 40),
        systemd + "Failed with result 'oom-kill'.",
    ]
    assert sizes_at_kills(tmp_path, lines) == [90]
