"""Saved files lead to complete advice, or to an error instead of a guess."""

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.errors import give_up
from miniet.cli.group import main
from miniet.client import ClientError, EtcdClient
from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.evidence import collect
from miniet.pb import rpc_pb2
from tests.unit.diagnosis.evidence.texts import line
from tests.unit.memory.datadir.test_reader import snapshot_of

FULL = """\
etcd_server_version{server_version="3.5.33"} 1
etcd_server_has_leader 1
etcd_server_quota_backend_bytes 2.5e+07
etcd_mvcc_db_total_size_in_bytes 2.6e+07
etcd_mvcc_db_total_size_in_use_in_bytes 1e+06
"""


def zap(second, change, alarm):
    return line(f"alarm {change}", second, alarm=alarm, **{"from": "d5"})


def text(second, change, alarm):
    message = {
        "raised": f"alarm {alarm} raised by peer d5",
        "disarmed": f"alarm disarmed action:DEACTIVATE memberID:213 alarm:{alarm} ",
    }
    return f"2024-01-01 00:00:0{second}.000000 W | etcdserver: {message[change]}\n"


def findings(directory, *contents):
    for number, content in enumerate(contents):
        (directory / f"{number}.txt").write_text(content)
    return {each.kind: each for each in diagnose(collect(directory)).findings}


@pytest.mark.parametrize("write", [zap, text])
@pytest.mark.parametrize(
    ("alarm", "kind"), [("NOSPACE", "no-space"), ("CORRUPT", "corrupt")]
)
def test_logged_alarm_is_reported_until_it_is_disarmed(tmp_path, write, alarm, kind):
    log = ""
    for second, change in enumerate(["raised", "disarmed", "raised"]):
        log += write(second, change, alarm) + "\n"
        assert (kind in findings(tmp_path, log)) is (change == "raised")


@pytest.mark.parametrize(
    ("logs", "kind"), [([], "quota"), ([zap(1, "raised", "NOSPACE")], "no-space")]
)
def test_advice_for_a_full_database_ends_by_listing_and_disarming_alarms(
    tmp_path, logs, kind
):
    *_, check, disarm, _ = findings(tmp_path, FULL, *logs)[kind].steps
    assert check.text.endswith("alarm list")
    assert disarm.text.endswith("alarm disarm")
    assert "no other alarm" in disarm.precondition


def test_advice_for_a_logged_nospace_alarm_has_a_db_size_check_and_one_restart(
    tmp_path,
):
    steps = findings(tmp_path, text(1, "raised", "NOSPACE"))["no-space"].steps
    *_, status, _keys, _leak, quota, _measure, restart, _, disarm = steps
    assert status.text.endswith("endpoint status --write-out=table")
    assert "double --quota-backend-bytes when you set the flags" in quota.text
    assert [step for step in steps if step.how == "start-with"] == [restart]
    assert disarm.text.endswith("alarm disarm")


@pytest.mark.parametrize("alarm", ["NOSPACE", "CORRUPT"])
def test_alarm_in_a_snapshot_is_reported(alarm, tmp_path):
    request = rpc_pb2.AlarmRequest(action="ACTIVATE", memberID=1, alarm=alarm)
    with (
        miniet.Server(data_dir=tmp_path / "data") as server,
        EtcdClient(server.endpoint) as client,
    ):
        client.call("Maintenance/Alarm", request, rpc_pb2.AlarmResponse)
    backup = snapshot_of(tmp_path / "data", tmp_path / "backup.db")
    [finding] = diagnose(collect(backup)).findings
    assert finding.title == f"The snapshot contains a {alarm} alarm"


@pytest.mark.parametrize(
    ("words", "content", "error"),
    [
        ("predict --limit --data", "ETCD_SNAPSHOT_COUNT=500\n", "does not show what"),
        ("memory", zap(1, "raised", "NOSPACE"), "does not show what"),
        ("doctor", "404 page not found\n", "--enable-pprof"),
    ],
)
def test_cli_exits_with_a_usage_error_for_an_unsuitable_file(
    tmp_path, words, content, error
):
    path = tmp_path / "saved"
    path.write_text(content)
    result = CliRunner().invoke(main, [*words.split(), str(path)])
    assert result.exit_code == 2
    assert error in result.output


def test_permission_error_names_the_next_step(capsys):
    with pytest.raises(SystemExit):
        give_up(ClientError("db:1 refused Range: etcdserver: permission denied"))
    assert "pass --user" in capsys.readouterr().err
