"""The page's RSS follows the history, and its sizes are those of the commands."""

import json
from itertools import pairwise

import pytest
from click.testing import CliRunner

from miniet.cli.group import main
from miniet.common.units import MIB
from miniet.memory.predict import predict_capture
from miniet.memory.predict.calibration import HTTP_STREAM_BYTES
from miniet.tools.explore.lessons import LESSONS
from miniet.tools.explore.projection import project
from miniet.tools.lab.runner import Lab, Options
from miniet.tools.lab.scenarios import case_study
from tests.conformance.lessons.histories import history_of
from tests.conformance.lessons.replay import BOXES, untraced_explorer


@pytest.fixture
def explorer():
    with untraced_explorer("3.6") as explorer:
        yield explorer


def act(explorer, action, **fields):
    return explorer.act({"action": action} | {k: str(v) for k, v in fields.items()})


def sizes_of(inspection):
    return {box: inspection[box]["size"]["etcd_bytes"] for box in (*BOXES, "backend")}


def check_one_answer(explorer, state):
    server = explorer.sandbox.server
    capture = server.capture()
    predicted = predict_capture(capture)
    sizes = {box: predicted.components[key].likely for box, key in BOXES.items()}
    # A heap profile shows a watch's HTTP/2 stream under the connections.
    sizes["watchers"] += capture.counts.stream_count * HTTP_STREAM_BYTES[True]
    sizes["backend"] = predicted.mapped.likely
    assert sizes_of(server.inspect().to_json()) == sizes
    assert sizes_of(state["inspection"]) == sizes
    assert {box: state["rss"]["parts"][box] for box in sizes} == sizes


@pytest.mark.extended
@pytest.mark.parametrize("seed", [2, 9, 17])
def test_explorer_shows_the_same_sizes_as_the_cli_after_every_action(explorer, seed):
    for action in history_of(seed).actions:
        check_one_answer(explorer, explorer.act(action))


@pytest.mark.extended
def test_explorer_shows_the_same_sizes_as_the_cli_during_a_watch_backlog(explorer):
    act(explorer, "lesson", lesson="watchers", step=5)
    act(explorer, "put", key="job/c", size="64KiB", count=200)
    state = act(explorer, "resume", count=1)
    check_one_answer(explorer, explorer.state())
    assert state["inspection"]["watchers"]["victim_count"] == 1


def test_predict_command_reports_the_same_mapped_size_as_the_page(explorer):
    mapped = act(explorer, "put", key="foo", size="1MiB", count=16)["rss"]["parts"]
    endpoint = explorer.sandbox.endpoints
    result = CliRunner().invoke(main, ["predict", "--server", endpoint, "--json"])
    (stage,) = json.loads(result.stdout)["stages"]
    assert stage["prediction"]["mapped"]["likely"] == mapped["backend"] > 4 * MIB


def test_write_by_another_client_discards_the_simulated_resident_size_of_the_db(
    explorer,
):
    server = explorer.sandbox.server
    assert server.capture().past.simulated_mapped_bytes is not None
    server.client().put("foo", "bar")
    assert server.capture().past.simulated_mapped_bytes is None


@pytest.mark.extended
def test_compaction_and_a_second_range_do_not_lower_rss(explorer):
    for _ in range(2):
        before = act(explorer, "put", key="pod/", prefix="on", size="1MiB", count=16)
        assert act(explorer, "compact")["rss"]["likely"] >= before["rss"]["likely"]
    first, second = (act(explorer, "range", key="pod/", prefix="on") for _ in range(2))
    assert second["rss"]["likely"] >= first["rss"]["likely"] - MIB


@pytest.mark.extended
def test_concurrent_ranges_need_more_rss_than_sequential_ranges(explorer):
    """After the slow ranges, etcd 3.6.14 had 164 to 176 MiB in six runs."""
    sizes = []
    for action, times in (("range", 4), ("slow-range", 1)):
        act(explorer, "reset")
        act(explorer, "put", key="p", prefix="on", size="256KiB", count=60)
        for _ in range(times):
            state = act(explorer, action, key="", prefix="on", count=4 // times)
        sizes.append(state["rss"]["likely"] / MIB)
    assert sizes[0] + 30 < sizes[1] == pytest.approx(172, rel=0.15)


@pytest.mark.extended
def test_graph_is_continuous_and_matches_the_rss_shown_after_each_action(explorer):
    shown = [explorer.act(each)["rss"]["parts"] for each in history_of(10).actions]
    rows = explorer.state()["history"]
    assert [row["points"][-1]["parts"] for row in rows[1:]] == shown
    for before, after in pairwise(row["points"] for row in rows):
        assert after[0]["parts"] == before[-1]["parts"]
        assert (after[0]["x"], after[-1]["x"]) == (0, 1)


def test_first_lesson_ends_with_the_workload_and_flags_of_the_case_study():
    load = LESSONS["raft-log"].steps[-2].settings
    assert (load.puts, load.value_bytes) == (case_study.PUTS, case_study.VALUE_BYTES)
    flags = project(load)["command"].split()[2:]
    assert flags == ["--snapshot-count=100", "--snapshot-catchup-entries=100"]
    assert flags == [*case_study.fix_flags(Lab(Options()))]
