"""Destructive advice needs evidence, follows a backup, and fits what was examined."""

import shlex
from dataclasses import replace

import pytest

from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.doctor.setting_forms import setting_steps
from miniet.diagnosis.evidence.model import Configuration, Setting
from miniet.memory.capture import Source
from miniet.memory.files import Files
from miniet.memory.health import Alarm, DataHash, Member
from miniet.probe.flags import Form
from tests.unit.diagnosis.pages.ill_members import (
    FREE_PAGES,
    GIB,
    HISTORY,
    IDLE,
    MEASURE,
    capture,
    health,
)

CORRUPT = Alarm(kind="CORRUPT", member_id=2)
NOSPACE = Alarm(kind="NOSPACE", member_id=1)


def members(*hashes):
    """Members m1, m2, ...; m1 leads and is examined. None: it does not respond."""
    return [
        Member(
            member_id=n,
            name=f"m{n}",
            peer_urls=[f"http://m{n}:2380"],
            is_leader=n == 1,
            endpoint="http://localhost:2379",
            applied_index=value and 9,
            verified_endpoint=f"http://m{n}:2379" if value else "",
            data_hash=value and DataHash(value=value, revision=5),
        )
        for n, value in enumerate(hashes, 1)
    ]


def steps(kind, reading, endpoint="db:2379"):
    [found] = (
        f for f in diagnose(reading, endpoint=endpoint).findings if f.kind == kind
    )
    return found.steps


def advice(kind, cluster, *alarms, counts=IDLE):
    return steps(kind, capture(counts, health=health(*cluster, alarms=alarms)))


@pytest.mark.parametrize(
    ("hashes", "replaced", "source"),
    [
        ((7, 8, 8), ["m1"], "m2"),
        ((8, 8, 7), ["m3"], "m1"),
        ((7, 6, 8, 8, 8), ["m1", "m2"], "m3"),
    ],
)
def test_doctor_advises_replacing_members_whose_hash_differs_from_the_majority(
    hashes, replaced, source
):
    found = [
        step for step in advice("corrupt", members(*hashes), CORRUPT) if step.arguments
    ]
    assert [(step.arguments[4], step.member) for step in found] == [
        ("save", source),
        *(("remove", name) for name in replaced),
        *(("add", name) for name in replaced),
        ("disarm", ""),
    ]
    assert {step.arguments[1] for step in found} == {
        f"--endpoints=http://{source}:2379"
    }


@pytest.mark.parametrize(
    "hashes",
    [(), (7,), (7, 8), (6, 7, 8), (7, 7, 8, 8), (7, None, 7), (7, 8, 8, 8, None)],
)
def test_corruption_advice_changes_no_data_unless_a_majority_of_hashes_agree(hashes):
    found = advice("corrupt", members(*hashes), CORRUPT)
    assert {step.arguments[4] for step in found[:-1]} == {"save", "hashkv"}


def test_advised_member_add_command_quotes_the_name_as_one_argument():
    first, *others = members(7, 8, 8)
    found = advice("corrupt", [replace(first, name="-b $(c)"), *others], CORRUPT)
    [add] = (step for step in found if "add" in step.arguments)
    assert shlex.split(add.text)[-2:] == ["--", "-b $(c)"]


def test_nospace_advice_does_not_disarm_a_corrupt_alarm():
    found = advice("no-space", members(6, 7, 8), NOSPACE, CORRUPT)
    assert not any(step.arguments for step in found)


def test_only_alarm_disarm_is_advised_for_an_alarm_of_a_removed_member():
    alarm = replace(NOSPACE, member_id=9)
    [step] = advice("no-space", members(7, 7, 7), alarm, counts=HISTORY)
    assert step.arguments[3:] == ("alarm", "disarm")


def test_backup_comes_first_and_the_leader_is_defragmented_last():
    counts = replace(HISTORY, backend_size_bytes=8 * GIB)
    *found, _ = advice("no-space", members(7, 7, 7), NOSPACE, counts=counts)
    assert found.pop(-2).text == MEASURE
    assert [(step.arguments[3], step.member) for step in found] == [
        ("snapshot", ""),
        ("compact", ""),
        *((word, name) for name in ("m2", "m3") for word in ("defrag", "get")),
        ("defrag", "m1"),
        ("alarm", ""),
    ]
    assert found[2].arguments[-1] == "--command-timeout=68m"


def test_advised_commands_never_use_an_unverified_client_url():
    counts = replace(HISTORY, backend_size_bytes=2 * GIB)
    *found, _ = advice("no-space", members(7, None, 7), NOSPACE, counts=counts)
    assert found.pop(-2).text == MEASURE
    assert {step.arguments[1] for step in found} == {"--endpoints=db:2379"}
    assert "`etcdctl get any-key` succeeds on every member" in found[2].precondition


ONLINE = (
    'etcdctl --endpoints="${EXAMINED_ENDPOINT:?}" --discovery-srv= '
    "defrag --command-timeout=8m"
)


@pytest.mark.parametrize(
    ("source", "data_dir", "is_in_use", "expected"),
    [
        (Source.DIRECTORY, "/a $(b)", False, "etcdutl defrag '--data-dir=/a $(b)'"),
        (Source.DIRECTORY, "/a", True, ONLINE),
        (Source.SNAPSHOT, "", None, ONLINE),
    ],
)
def test_offline_defragmentation_is_advised_only_for_a_data_directory_not_in_use(
    source, data_dir, is_in_use, expected
):
    files = Files(
        path="db", store="bbolt", disk_bytes=GIB, data_dir=data_dir, is_in_use=is_in_use
    )
    reading = capture(
        FREE_PAGES, source=source, files=files, product="etcd 3.6", profile="3.6"
    )
    assert steps("free-pages", reading, "")[-1].text == expected


def test_advice_changes_a_setting_under_the_flag_or_variable_already_in_use():
    current = {
        "experimental-snapshot-catchup-entries": Setting("9", Form.VARIABLE),
        "GODEBUG": Setting("gctrace=1,madvdontneed=0", Form.VARIABLE),
    }
    configuration = Configuration(settings=current, form=Form.FLAG, is_complete=True)
    advised = {
        "snapshot-count": 500,
        "snapshot-catchup-entries": 100,
        "GODEBUG": "madvdontneed=1",
    }
    flags, variables = setting_steps(configuration, advised)
    assert flags.text == "--snapshot-count=500"
    assert variables.arguments == (
        "ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES=100",
        "GODEBUG=gctrace=1,madvdontneed=1",
    )


@pytest.mark.parametrize(
    ("kind", "alarm"), [("no-space", NOSPACE), ("corrupt", CORRUPT)]
)
def test_advised_commands_never_use_a_url_from_saved_evidence(kind, alarm):
    saved = capture(HISTORY, health=health(*members(7, 8, 8), alarms=[alarm]))
    commands = [step.text for step in steps(kind, saved, "") if step.how == "run"]
    assert commands
    assert all("EXAMINED_ENDPOINT" in text for text in commands)
    assert not any("remove" in text for text in commands)
