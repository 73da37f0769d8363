"""`miniet memory` on a running server."""

import json
import tracemalloc
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from miniet.cli.group import main
from miniet.client import EtcdClient
from miniet.memory.capture import Capture
from tests.support.nursery import ForkedServed
from tests.support.proc import needs_proc
from tests.support.served import Served

MIB = 1 << 20


def memory(*words: str) -> Result:
    result = CliRunner().invoke(main, ["memory", *words])
    assert result.exit_code == 0, result.output
    return result


def put(endpoint: str, count: int) -> None:
    with EtcdClient(endpoint) as client:
        client.put_all((b"%d" % number, bytes(MIB)) for number in range(count))


@pytest.fixture
def served(tmp_path: Path) -> Iterator[Served]:
    with ForkedServed(tmp_path / "data", "--unsafe-no-fsync") as served:
        yield served


def test_predict_uses_the_contents_of_a_running_server(served: Served) -> None:
    put(served.endpoint, 30)
    words = ["predict", "--server", served.endpoint, "--emulate", "3.6"]
    page = CliRunner().invoke(main, words)
    assert page.exit_code == 0, page.output
    assert (
        f"memory of etcd 3.6.14 with the contents of {served.endpoint}" in page.stdout
    )
    assert "live heap at the end: raft log, about 30 MiB" in page.stdout


@needs_proc
def test_report_shows_contents_heap_and_rss_within_80_columns(served: Served) -> None:
    put(served.endpoint, 3)
    page = memory(served.endpoint).stdout
    for title in (
        "Contents",
        "Heap usage by component",
        "Resident memory (RSS)",
        "Process memory of etcd 3.6.14",
    ):
        assert title in page
    assert max(map(len, page.splitlines())) <= 80


def test_json_output_has_the_capture_and_its_prediction(served: Served) -> None:
    put(served.endpoint, 3)
    document = json.loads(memory(served.endpoint, "--json").stdout)
    assert document["counts"]["put_total"] == 3
    assert document["prediction"]["components"]["raft"]["likely"] > 3 * MIB


@pytest.mark.traced
def test_tracing_is_switched_on_and_off_again(served: Served) -> None:
    result = memory(served.endpoint, "--trace", "on")
    assert result.stderr.startswith("Tracing is now on.")
    assert "since tracing began" in " ".join(result.stdout.split())
    page = memory(served.endpoint, "--trace", "off").stdout
    assert "Tracing is off" in page


@pytest.mark.extended
@pytest.mark.traced
def test_capture_saves_a_standard_tracemalloc_snapshot(
    served: Served, tmp_path: Path
) -> None:
    def take(name: str) -> tracemalloc.Snapshot:
        path = str(tmp_path / name)
        memory("capture", served.endpoint, f"{path}.json", "--tracemalloc", path)
        assert Capture.load(f"{path}.json").traced.packed_snapshot == ""
        return tracemalloc.Snapshot.load(path)

    memory(served.endpoint, "--trace", "on")
    before = take("before")
    put(served.endpoint, 8)
    largest = take("after").compare_to(before, "lineno")[0]
    assert "/miniet/raft/" in largest.traceback[0].filename
    assert largest.size_diff == pytest.approx(8 * MIB, rel=0.01)


def test_tracemalloc_snapshot_requires_tracing(served: Served, tmp_path: Path) -> None:
    files = [tmp_path / "a.json", tmp_path / "a.tracemalloc"]
    words = ["capture", served.endpoint, str(files[0]), f"--tracemalloc={files[1]}"]
    result = CliRunner().invoke(main, ["memory", *words])
    assert result.exit_code == 2
    assert "--trace on" in result.stderr
    assert not any(file.exists() for file in files)


@pytest.mark.extended
@pytest.mark.traced
def test_diff_reports_growth_by_component_and_line(
    served: Served, tmp_path: Path
) -> None:
    a, b = str(tmp_path / "a.json"), str(tmp_path / "b.json")
    memory(served.endpoint, "--trace", "on")
    memory("capture", served.endpoint, a, "--label", "empty")
    put(served.endpoint, 8)
    memory("capture", served.endpoint, b, "--label", "loaded")
    page = memory("diff", a, b).stdout
    assert "from  miniet" in page
    assert ", loaded, " in page
    lines = page.partition("by source line: raft log")[2]
    assert "miniet/raft/" in lines
    assert "+8.0 MiB" in lines
