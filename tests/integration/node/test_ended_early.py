"""An experiment of `compare_memory` that fails still shows its finished stages."""

import re
import signal
import subprocess
import sys
import traceback

import pytest

import miniet
from miniet.client import ClientError
from miniet.common.units import MIB
from miniet.pb import rpc_pb2 as pb
from tests.integration.node.test_compare_memory import RELEASES, binary_of

pytestmark = pytest.mark.traced


def printed(error):
    return "".join(traceback.format_exception(error))


def raft_log_rows(text):
    """Return the whole MiB in each "raft log" row: etcd's, and then the node's."""
    rows = re.findall(r"(?m)^  raft log(.*)", text)
    return [[round(float(each)) for each in row.split()] for row in rows]


def failing(stage_counts, error):
    """Return an experiment that raises after so many stages: (on the node, on etcd)."""

    def experiment(etcd):
        count = stage_counts[not isinstance(etcd, miniet.ToyNode)]
        for number in range(3):
            if number == count:
                if error is None:
                    return
                raise error
            for _ in range(4):
                etcd.put("key", bytes(MIB))
            yield f"wave {number}"

    return experiment


@pytest.mark.parametrize("error", [RuntimeError("a slip"), KeyboardInterrupt()])
def test_error_on_the_node_carries_the_table_of_the_finished_stages(error):
    with pytest.raises(type(error)) as raised:
        miniet.compare_memory(failing((2, 2), error))
    assert raised.value is error
    text = printed(error)
    assert raft_log_rows(text) == [[4, 8], [4, 8]]
    assert re.search(
        r"in stage 3 .* toy node\n\n.*finished:\n\n.*wave 0  wave 1\n", text
    )
    assert text.endswith(f"The run ended with the {type(error).__name__} above.\n")


def test_error_in_the_first_stage_carries_no_table():
    with pytest.raises(RuntimeError) as raised:
        miniet.compare_memory(failing((0, 0), RuntimeError))
    assert raised.value.__notes__ == ["in stage 1 of the experiment, on the toy node"]


@pytest.mark.etcd
@pytest.mark.parametrize(
    ("node", "stage_counts", "error", "rows"),
    [
        (False, (0, 2), RuntimeError, [[4, 8]]),
        (True, (3, 1), KeyboardInterrupt, [[4], [4, 8, 12]]),
        (True, (3, 0), RuntimeError, [[4, 8, 12], [4, 8, 12]]),  # with the estimate
        (True, (2, 1), None, [[4], [4, 8]]),
        (True, (1, 2), None, [[4, 8], [4]]),
    ],
)
def test_each_side_shows_the_stages_that_it_finished(node, stage_counts, error, rows):
    with pytest.raises(error or ValueError) as raised:
        miniet.compare_memory(failing(stage_counts, error), binary_of("3.6"), node=node)
    assert raft_log_rows(printed(raised.value)) == rows
    assert "To measure a real etcd" not in printed(raised.value)


@pytest.mark.etcd
def test_stages_before_a_crash_of_etcd_are_shown():
    def experiment(etcd):
        yield "empty"
        etcd.member.kill()
        yield "killed"

    with pytest.raises(ClientError) as raised:
        miniet.compare_memory(experiment, binary_of("3.6"), node=False)
    assert raft_log_rows(printed(raised.value)) == [[0]]


SLEEPER = """
import sys, miniet

def experiment(etcd):
    etcd.put("key", bytes(2**20))
    yield "written"
    print("sleeping", flush=True)
    etcd.advance(600)

miniet.compare_memory(experiment, sys.argv[1], node=False)
"""


@pytest.mark.etcd
def test_ctrl_c_prints_the_finished_stages():
    with subprocess.Popen(
        [sys.executable, "-c", SLEEPER, binary_of("3.6")],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        # A background job inherits an ignored SIGINT.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    ) as script:
        assert script.stdout.readline() == "sleeping\n"
        script.send_signal(signal.SIGINT)
        _, errors = script.communicate(timeout=60)
    assert raft_log_rows(errors) == [[1]]
    assert script.returncode == -signal.SIGINT


def enable_authentication(etcd):
    root = pb.AuthUserAddRequest(name="root", password="example")
    etcd.call("Auth/UserAdd", root, pb.AuthUserAddResponse)
    role = pb.AuthRoleAddRequest(name="root")
    etcd.call("Auth/RoleAdd", role, pb.AuthRoleAddResponse)
    grant = pb.AuthUserGrantRoleRequest(user="root", role="root")
    etcd.call("Auth/UserGrantRole", grant, pb.AuthUserGrantRoleResponse)
    etcd.call("Auth/AuthEnable", pb.AuthEnableRequest(), pb.AuthEnableResponse)


@pytest.mark.parametrize("release", RELEASES)
@pytest.mark.parametrize("then", ["yield", "put", "restart"])
def test_authentication_is_refused_by_name(release, then):
    def experiment(etcd):
        yield "open"
        enable_authentication(etcd)
        if then == "put":
            etcd.put("key")
        elif then == "restart":
            etcd.restart()
        yield "locked"

    with pytest.raises(ClientError) as raised:
        miniet.compare_memory(experiment, binary_of(release), node=False)
    assert "cannot measure an etcd with authentication enabled" in str(raised.value)
    assert re.search(r"MiB +open\n", printed(raised.value))


@pytest.mark.etcd
def test_new_user_without_a_name_is_not_blamed_on_authentication():
    def experiment(etcd):
        etcd.call("Auth/UserAdd", pb.AuthUserAddRequest(), pb.AuthUserAddResponse)

    with pytest.raises(ClientError, match="user name is empty") as raised:
        miniet.compare_memory(experiment, binary_of("3.6"), node=False)
    assert "authentication" not in str(raised.value)
