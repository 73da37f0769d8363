"""Who may send actions to the explorer, and what happens to invalid ones."""

import json
import tempfile
import time
from contextlib import closing
from http.client import HTTPConnection
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.client import ClientError
from miniet.common.keys import key_text
from miniet.common.system import reserve_port
from miniet.pb import rpc_pb2
from miniet.tools.explore import readers, sandbox
from miniet.tools.explore.explorer import UnconfirmedError
from miniet.tools.explore.lessons import LESSONS
from miniet.tools.explore.projection import CONTROLS
from miniet.tools.explore.server import ExploreServer
from tests.conformance.lessons.replay import untraced_explorer

PUT = {"action": "put", "key": "foo", "size": "1"}


@pytest.fixture(scope="module")
def server():
    with untraced_explorer("3.6") as explorer, ExploreServer(explorer) as server:
        yield server


@pytest.fixture
def explorer(server):
    server.explorer.act({"action": "lesson", "lesson": "raft-log", "erase": "yes"})
    return server.explorer


def send(server, body, headers=(), method="POST", path="{root}/action"):
    if not isinstance(body, str | None):
        body = json.dumps(body)
    with closing(HTTPConnection(*server.server_address)) as connection:
        connection.request(method, path.format(root=server.root), body, dict(headers))
        with connection.getresponse() as response:
            return response.status, response.read().decode()


def position(server):
    state = server.explorer.state()
    return state["change_count"], state["inspection"]["raft_log"]["last_index"]


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        ({}, 200),
        ({"headers": {"Host": "localhost:1", "Origin": "http://localhost:1"}}, 200),
        ({"headers": {"Host": "localhost:1", "Origin": "http://localhost:2"}}, 403),
        ({"headers": {"Origin": "http://other.invalid"}}, 403),
        ({"headers": {"Origin": "null"}}, 403),
        ({"headers": {"Host": "other.invalid", "Origin": "http://other.invalid"}}, 403),
        ({"path": "/action"}, 404),
        ({"path": "{root}/graph", "headers": {"Origin": "null"}}, 403),
        ({"path": "{root}/state"}, 404),
        ({"method": "GET"}, 404),
        ({"method": "OPTIONS"}, 501),
    ],
    ids=str,
)
def test_actions_are_accepted_only_from_the_explorer_page(server, request_, status):
    before = position(server)
    assert send(server, PUT, **request_)[0] == status
    assert (position(server) != before) == (status == 200)


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("", "must be a JSON object"),
        ("[" * 4000, "must be a JSON object"),
        (["put"], "must be a JSON object"),
        (PUT | {"key": "k" * 5000}, "the limit is 4,096"),
        ({"action": "drop"}, "unknown action 'drop'; use put, step"),
        ({"action": "lesson", "lesson": "x"}, "unknown lesson 'x'; use raft-log"),
        (PUT | {"endpoint": "localhost"}, "unknown field 'endpoint'"),
        (PUT | {"size": 1}, "size must be a string"),
        (PUT | {"key": "\ud800"}, "key must be a string of Unicode text"),
        (PUT | {"key": ""}, "the key is empty"),
        (PUT | {"key": "é" * 65}, "130 bytes; the limit is 128"),
        (PUT | {"key": r"a\xf"}, "invalid escape"),
        (PUT | {"prefix": "no"}, 'prefix must be "on" or empty'),
        (PUT | {"size": "big"}, "size 'big' is invalid; use 0 B to 1 MiB"),
        (PUT | {"size": "1e99"}, "use 0 B to 1 MiB"),
        (PUT | {"count": "0"}, "count '0' is out of range; use 1 to 200"),
        (PUT | {"size": "1MiB", "count": "17"}, "the limit is 16.0 MiB per action"),
        (PUT | {"size": "1MiB", "count": "500"}, "is out of range; use 1 to 16 ("),
        (PUT | {"action": "lease", "seconds": "inf"}, "use 1 s to 24 h"),
        ({"action": "advance", "seconds": "nan"}, "use 1 s to 24 h"),
        ({"action": "advance", "seconds": "1.5"}, "whole number"),
        ({"action": "compact", "revision": "9999"}, "revision '9999' is out of range"),
        ({"action": "stall", "watcher": "2"}, "there is no watch client 2"),
        ({"action": "kill", "member": "default"}, "select Followers or Crash"),
        ({"action": "defragment", "member": "x"}, "select Followers or Crash"),
        ({"action": "select", "member": "x"}, "unknown member 'x'; use default"),
        ({"action": "show", "row": "9999"}, "row '9999' is out of range"),
        ({"action": "lesson", "lesson": "index", "step": "6"}, "use 1 to 5"),
        ({"action": "open", "lesson": "index", "step": "x"}, "use 1 to 5"),
        (PUT | {"action": "watch", "revision": "9999"}, "is out of range"),
        ({"action": "read"}, "there is no unread range"),
        ({"action": "slow-range", "key": "k", "count": "5"}, "use 1 to 4"),
    ],
    ids=lambda value: ascii(value)[-30:],
)
def test_invalid_action_is_explained_and_changes_nothing(server, body, message):
    before = position(server)
    status, response = send(server, body)
    assert status == 400
    assert message in json.loads(response)["error"]
    assert position(server) == before


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"puts": "1,000,000"}, "unknown puts '1,000,000'; use 100, 200"),
        ({"gogc": "off"}, "unknown gogc 'off'; use 25, 50"),
        ({"limit_bytes": ""}, "unknown limit_bytes ''; use 64 MiB"),
        ({"puts": 100}, "puts must be a string"),
    ],
)
def test_graph_rejects_values_outside_its_sliders(server, change, message):
    lowest = {name: next(iter(each.values)) for name, each in CONTROLS.items()}
    status, response = send(server, lowest | change, path="{root}/graph")
    assert status == 400
    assert message in json.loads(response)["error"]


@pytest.mark.parametrize("length", ["-1", "x", "9" * 30, str(2**40)])
def test_body_with_a_bad_length_is_not_read(server, length):
    assert send(server, None, {"Content-Length": length})[0] == 400


def test_etcd_error_is_shown_without_the_server_address(server, explorer):
    for action in (PUT, PUT, {"action": "compact"}):
        explorer.act(action)
    for name in ("range", "slow-range"):
        _, response = send(server, {"action": name, "key": "foo", "revision": "2"})
        assert json.loads(response)["error"].startswith("the history is already")
    assert "already compacted" in send(server, {"action": "compact"})[1]
    assert explorer.state()["history"][-1]["text"] == "rejected request"
    for code, start in [
        ("UNAVAILABLE", "did not respond"),
        ("INTERNAL", "has rejected"),
    ]:
        with explorer.sandbox.server.failing("Put", code):
            error = json.loads(send(server, PUT)[1])["error"]
        assert error.startswith(f"the server {start}")
        assert explorer.sandbox.endpoints not in error


def test_only_the_step_and_reset_actions_are_allowed_while_a_put_is_paused(
    server, explorer
):
    assert explorer.act(PUT | {"action": "step"})["paused_at"] == "wal"
    assert "press Step" in send(server, PUT)[1]
    assert explorer.act({"action": "reset"})["inspection"]["revision"] == 1
    assert explorer.act(PUT)["inspection"]["revision"] == 2


def test_write_by_another_client_ends_the_lesson(server, explorer):
    assert explorer.state()["position"] == 0
    explorer.sandbox.client.put("foo", "bar")
    assert "the lesson has ended" in send(server, {"action": "next"})[1]
    assert explorer.state()["history"][-1]["text"] == "request by another client"


def test_other_clients_reads_and_defragmentation_get_their_own_rows(explorer):
    before = explorer.act({"action": "next"})["history"]
    for _ in range(2):
        explorer.sandbox.client.get("foo")
        state = explorer.state()
    assert (state["position"], state["has_own_changes"]) == (1, False)
    explorer.sandbox.client.defragment()
    *earlier, read, defragment = explorer.state()["history"]
    assert earlier == before
    assert read["text"] == "read by another client"
    assert defragment["text"] == "request by another client"


def test_put_to_a_full_database_returns_an_error_that_names_the_quota(server, explorer):
    with explorer.sandbox.server.no_space():
        assert "quota of 64.0 MiB; press" in send(server, PUT)[1]


@pytest.mark.parametrize(
    ("code", "is_applied", "stored", "reason"),
    [
        ("", False, "2", "the backend has exceeded"),
        ("", True, "3", "the backend has exceeded"),
        ("INTERNAL", False, "2", "the server has rejected"),
        ("DEADLINE_EXCEEDED", True, "at least 2", "the server did not respond"),
    ],
)
def test_partly_failed_put_batch_reports_the_stored_puts(
    server, explorer, monkeypatch, *, code, is_applied, stored, reason
):
    put, member = type(explorer.sandbox.client).put, explorer.sandbox.server

    def fail_third(self, key, value, **options):
        if key != b"foo3":
            return put(self, key, value, **options)
        if is_applied:
            put(self, key, value, **options)
        with member.failing("Put", code) if code else member.no_space():
            return put(self, key, value, **options)

    monkeypatch.setattr(type(explorer.sandbox.client), "put", fail_third)
    _, response = send(server, PUT | {"prefix": "on", "count": "5"})
    summary, state = f"stored {stored} of 5 puts of foo*", explorer.state()
    assert f"{summary}; {reason}" in response
    assert [row["text"] for row in state["history"]] == ["new server", summary]
    assert state["inspection"]["index"]["key_count"] == 2 + is_applied


def test_lease_whose_put_is_rejected_is_reported_as_granted(server, explorer):
    with explorer.sandbox.server.failing("Put", "INTERNAL"):
        _, response = send(server, PUT | {"action": "lease", "seconds": "30"})
    summary = "granted a lease, stored 0 of 1 put of foo"
    assert summary in response
    assert explorer.state()["history"][-1]["text"] == summary


def test_request_without_a_response_is_not_reported_as_rejected(server, explorer):
    with explorer.sandbox.server.failing("Put", "DEADLINE_EXCEEDED"):
        send(server, PUT)
    assert explorer.state()["history"][-1]["text"] == "request without a response"


@pytest.mark.extended
def test_partly_failed_defragmentation_reports_the_finished_members(
    server, explorer, monkeypatch
):
    explorer.act({"action": "lesson", "lesson": "followers"})
    outcomes = Mock(side_effect=[None, ClientError("timeout", "DEADLINE_EXCEEDED")])
    monkeypatch.setattr(type(explorer.sandbox.client), "defragment", outcomes)
    summary = "defragmented at least 1 of 3 members"
    assert summary in send(server, {"action": "defragment"})[1]
    assert explorer.state()["history"][-1]["text"] == summary


def test_single_stepped_put_to_a_full_database_is_shown_as_rejected(server, explorer):
    step = PUT | {"action": "step"}
    with explorer.sandbox.server.no_space():
        assert [send(server, step)[0] for _ in range(2)] == [200, 200]
        assert "quota of 64.0 MiB; press" in send(server, step)[1]
        assert explorer.state()["paused_at"] is None
        assert explorer.state()["put_clients"] == [
            {"key": "foo", "outcome": "rejected"}
        ]
        assert explorer.state()["history"][-1]["text"] == "rejected request"


def test_reset_discards_a_paused_put_that_would_be_rejected(explorer):
    explorer.sandbox.client.call(
        "Maintenance/Alarm",
        rpc_pb2.AlarmRequest(action="ACTIVATE", alarm="NOSPACE", memberID=1),
        rpc_pb2.AlarmResponse,
    )
    explorer.act(PUT | {"action": "step"})
    explorer.act({"action": "reset"})
    assert explorer.act(PUT)["inspection"]["revision"] == 2


def test_number_of_watchers_is_limited(server, explorer):
    watch = {"action": "watch", "key": "foo"}
    assert [send(server, watch)[0] for _ in range(5)] == [200] * 4 + [400]
    explorer.act({"action": "close", "watcher": "2"})
    clients = explorer.act(watch)["watch_clients"]
    assert [client["number"] for client in clients] == [1, 2, 3, 4]


def test_explorer_reports_a_port_in_use_and_leaves_no_temporary_files(
    server, tmp_path, monkeypatch
):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    result = CliRunner().invoke(main, ["explore", f"--port={server.server_address[1]}"])
    assert result.exit_code == 2
    assert "choose another --port" in result.stderr
    assert [*tmp_path.iterdir()] == []


def test_port_stays_reserved_while_the_server_is_stopped():
    with untraced_explorer("3.6") as explorer:
        port = explorer.sandbox.server.port
        explorer.sandbox.stop()
        with pytest.raises(OSError, match="in use"):
            reserve_port(port).close()


@pytest.mark.extended
def test_watcher_lesson_waits_for_a_slow_client(explorer, monkeypatch):
    def slow_key_text(key):
        time.sleep(0.003)
        return key_text(key)

    monkeypatch.setattr(readers, "key_text", slow_key_text)
    monkeypatch.setattr(sandbox, "_QUIET_S_MAX", 0.05)
    explorer.act({"action": "lesson", "lesson": "watchers"})
    states = [explorer.act({"action": "next"}) for _ in range(7)]
    received = [state["watch_clients"][0]["event_count"] for state in states]
    assert received == [2, 3, 3, 3, 3, 13, 217]
    (victim,) = states[3]["inspection"]["watchers"]["watchers"]
    assert (victim["queued_count"], victim["event_count"]) == (128, 129)


def test_action_waits_for_the_backend_commit_even_after_its_wait_for_idle_times_out(
    explorer, monkeypatch
):
    monkeypatch.setattr(sandbox, "_QUIET_S_MAX", 0)
    for _ in range(5):
        records = explorer.act(PUT)["inspection"]["backend"]["records"]
        assert all(each["is_committed"] for each in records)


def stored(state):
    """Leave out the resident pages, which each inspection of a step adds to."""
    inspection = state["inspection"]
    return inspection | {"backend": inspection["backend"] | {"size": None}}


def test_back_and_next_buttons_show_stored_lesson_steps_without_rerunning_them(
    explorer,
):
    states = [explorer.act({"action": "next"}) for _ in range(3)]
    back = [explorer.act({"action": "back"}) for _ in range(2)]
    forward = [explorer.act({"action": "next"}) for _ in range(2)]
    for shown, step in zip(back + forward, (1, 0, 1, 2), strict=True):
        assert stored(shown) == stored(states[step])
        assert shown["change_count"] == states[-1]["change_count"]
    assert [each["is_earlier"] for each in forward] == [True, False]


@pytest.mark.extended
@pytest.mark.parametrize("name", ["raft-log", "backend"])
def test_lesson_steps_that_send_no_request_are_not_in_the_graph(explorer, name):
    steps = LESSONS[name].steps
    explorer.act({"action": "lesson", "lesson": name, "step": str(len(steps))})
    rows = explorer.act({"action": "back"})["history"]
    assert [row["text"].lower() for row in rows[1:]] == [
        step.button.lower() for step in steps if step.actions
    ]


@pytest.mark.extended
def test_going_back_in_a_lesson_and_pressing_next_asks_before_it_erases(explorer):
    explorer.act({"action": "next"})
    row = explorer.act(PUT)["history"][-2]["row"]
    assert explorer.act({"action": "show", "row": str(row)})["position"] == 1
    with pytest.raises(UnconfirmedError):
        explorer.act({"action": "next"})
    assert explorer.sandbox.client.get("foo") == b"\0"
    state = explorer.act({"action": "next", "erase": "yes"})
    assert (state["position"], state["inspection"]["compact_revision"]) == (2, 5)


@pytest.mark.extended
def test_rss_breakdown_adds_up_and_matches_the_size_shown_for_each_component(explorer):
    explorer.act({"action": "lesson", "lesson": "range"})
    for _ in LESSONS["range"].steps:
        state = explorer.act({"action": "next"})
        rss, found = state["rss"], state["inspection"]
        assert rss["low"] <= sum(rss["parts"].values()) == rss["likely"] <= rss["high"]
        assert min(rss["parts"].values()) >= 0
        for box in ("raft_log", "index", "backend", "leases", "watchers"):
            shown = found[box]["size"]["etcd_bytes"]
            assert rss["parts"][box] == pytest.approx(shown, abs=4096)


@pytest.mark.extended
def test_cluster_without_a_quorum_is_explained_and_recovers(server, explorer):
    def act(name, member=""):
        return send(server, {"action": name, "member": member})[1]

    explorer.act({"action": "lesson", "lesson": "followers"})
    assert "use Step in another lesson" in send(server, PUT | {"action": "step"})[1]
    act("isolate", "infra2")
    assert "infra2 is isolated" in act("isolate", "infra3")
    act("pause", "infra3")
    assert "infra3 is paused" in act("pause", "infra3")
    assert "the cluster has no leader" in send(server, PUT)[1]
    act("kill", "infra1")
    states = [each["state"] for each in explorer.state()["members"]]
    assert states == ["down", "running", "paused"]
    act("start", "infra1")
    assert explorer.state()["members"][0]["state"] == "starting"
    act("restart")
    members = explorer.act(PUT)["members"]
    assert [each["raft_log"]["entries"][-1]["kind"] for each in members] == ["put"] * 3
    explorer.act({"action": "lesson", "lesson": "index", "erase": "yes"})
    assert explorer.sandbox.processes == ()


@pytest.mark.extended
def test_graph_after_a_crash_begins_with_the_new_process(server, explorer):
    explorer.act({"action": "lesson", "lesson": "crash"})
    explorer.act(PUT | {"size": "1MiB"})
    explorer.act({"action": "kill", "member": "infra1"})
    assert "the member is down; press Start" in send(server, PUT)[1]
    row = explorer.act({"action": "start", "member": "infra1"})["history"][-1]
    assert row["points"][0]["parts"]["raft_log"] == 0


def test_failed_lesson_start_keeps_the_previous_lesson(server, explorer, monkeypatch):
    monkeypatch.setattr(
        "miniet.embedded.cluster.cluster.unsupported", lambda _: "needs Unix"
    )
    assert "needs Unix" in send(server, {"action": "lesson", "lesson": "crash"})[1]
    assert explorer.act({"action": "next"})["lesson"] == "raft-log"


def test_defragmentation_makes_the_whole_file_resident_in_etcd(explorer):
    explorer.act(PUT | {"prefix": "on", "size": "1MiB", "count": "16"})
    backend = explorer.act({"action": "defragment"})["inspection"]["backend"]
    # The page draws etcd's figure, and not miniet's. Measured on 3.6.14: 32.1 MiB.
    assert backend["resident_bytes"] is None
    assert backend["size"]["etcd_bytes"] == pytest.approx(32 * 2**20, rel=0.05)
