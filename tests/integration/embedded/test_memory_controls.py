"""`trace_memory`, `memory_budget` and the `etcd_memory` marker."""

import ast
import asyncio
import tracemalloc

import pytest

import miniet
from miniet.memory import stacks
from miniet.memory.attribution import ROOT
from miniet.memory.compare import compare

pytest_plugins = ["pytester"]


@pytest.mark.extended
def test_memory_trace_includes_the_servers_allocations_but_not_the_callers(frozen):
    client = frozen.client()
    with frozen.trace_memory() as trace:
        kept = [bytes(100_000) for _ in range(20)]
        for value in kept:
            client.put("a", value)
    assert not tracemalloc.is_tracing()
    assert 2_000_000 < trace["raft"] <= trace.total_bytes < 2_400_000
    assert str(trace).splitlines()[1].startswith("raft log")
    assert "+1 key, +20 revisions" in str(trace)


@pytest.mark.traced
@pytest.mark.parametrize("error", [KeyError("mine"), KeyboardInterrupt()], ids=repr)
def test_trace_memory_keeps_its_result_and_reraises_if_the_block_raises(frozen, error):
    def fail():
        frozen.load({"key": bytes(500_000)})
        raise error

    with pytest.raises(type(error)) as raised, frozen.trace_memory() as trace:
        fail()
    assert raised.value is error
    assert not tracemalloc.is_tracing()
    assert trace["raft log"] == pytest.approx(500_000, rel=0.02)


@pytest.mark.traced
@pytest.mark.extended
@pytest.mark.parametrize("control", ["stop", "restart"])
def test_users_exception_propagates_even_if_the_memory_trace_cannot_finish(control):
    def fail():
        getattr(etcd, control)()
        raise KeyError

    with miniet.Server() as etcd, pytest.raises(KeyError), etcd.trace_memory() as trace:
        fail()
    with pytest.raises(RuntimeError, match="incomplete"):
        trace["raft log"]


@pytest.mark.traced
@pytest.mark.extended
def test_cancelled_trace_keeps_its_result_and_does_not_wait_for_a_compaction():
    slow = {"compaction_batch_limit": 1, "compaction_sleep_interval_s": 3600}

    async def run():
        async with miniet.AsyncServer(**slow) as etcd:
            with pytest.raises(TimeoutError):  # noqa: PT012
                async with asyncio.timeout(None) as limit, etcd.trace_memory() as trace:
                    await etcd.load({str(n): bytes(100_000) for n in range(5)})
                    await asyncio.to_thread(etcd.client().compact, 6, physical=False)
                    limit.reschedule(0)
                    await asyncio.Event().wait()
            assert etcd.statistics().store.compaction_count
        return trace

    trace = asyncio.run(run())
    assert trace["raft log"] == pytest.approx(500_000, rel=0.02)
    assert "had not caught up" not in str(trace)  # the note of a wait that timed out


@pytest.mark.traced
def test_compiled_build_rejects_tracing_at_startup(monkeypatch):
    monkeypatch.setattr("miniet.memory.tracing.is_compiled", lambda: True)
    with pytest.raises(miniet.StartError, match="MINIET_INTERPRETED"):
        miniet.Server(memory_trace=True).start()


def test_memory_budget_error_names_the_key_prefix_even_after_compaction(frozen):
    def write():
        frozen.load({f"/jobs/{n}": bytes(100_000) for n in range(20)})
        frozen.client().delete("/jobs/", prefix=True)
        frozen.client().compact(frozen.client().put("/small/a"))

    frozen.load({f"/seed/{n}": bytes(100_000) for n in range(50)})
    with frozen.memory_budget("8 MiB"):
        write()
    with (
        pytest.raises(AssertionError, match="raft log, prefix /jobs/"),
        frozen.memory_budget("2 MiB"),
    ):
        write()


def test_memory_budget_raises_if_the_server_is_reset_or_stopped_inside_it(etcd_factory):
    etcd = etcd_factory()
    with pytest.raises(RuntimeError, match="reset"), etcd.memory_budget(1):
        etcd.reset()
    with pytest.raises(miniet.NotRunningError), etcd.memory_budget(1):
        etcd.stop()


@pytest.mark.extended
def test_etcd_memory_marker_enforces_a_budget(pytester):
    pytester.makepyfile(
        """
        import miniet, pytest, unittest
        pytestmark = pytest.mark.etcd_memory("1 MiB")
        DATA = {f"/jobs/{n}": bytes(100_000) for n in range(20)}

        @pytest.fixture
        def seeded(etcd): etcd.load(DATA)
        def test_seed_is_free(seeded): pass
        def test_over(etcd): etcd.load(DATA)
        def test_factory(etcd_factory): etcd_factory(emulate="3.4").load(DATA)
        def test_own_error(etcd): etcd.load(DATA); raise KeyError("mine")
        def test_no_server(): pass
        @pytest.fixture
        def cluster(): return miniet.Cluster(1)
        def test_cluster(etcd, cluster): pass
        @pytest.mark.etcd_memory("much")
        def test_typo(etcd): pass

        @pytest.fixture
        def made(etcd_factory): return etcd_factory(emulate="3.5").load
        def test_factory_in_fixture(made, etcd): made(DATA)

        class TestCase(unittest.TestCase):
            @pytest.fixture(autouse=True)
            def server(self, etcd_factory): self.etcd = etcd_factory(emulate="3.7")
            def test_unittest(self): self.etcd.load(DATA)
        """
    )
    result = pytester.runpytest_subprocess("--strict-markers", "-Werror")
    result.assert_outcomes(passed=1, failed=8)
    result.stdout.fnmatch_lines(
        [
            "*etcd 3.6 would grow*budget of 1.0 MiB*raft log, prefix /jobs/*",
            "*etcd 3.4 would grow*",
            "*KeyError: 'mine'",
            "*has no server*",
            "*cannot measure a cluster*",
            "*'much' is not a size*",
            "*etcd 3.5 would grow*",
            "*etcd 3.7 would grow*",
        ]
    )


@pytest.mark.extended
@pytest.mark.traced
def test_growth_not_attributed_to_a_component_matches_the_tracemalloc_snapshots(frozen):
    with frozen.trace_memory() as trace:
        frozen.load({f"/app/{n}": "" for n in range(200)})
    before, after = (sum(each.size for each in s.traces) for s in trace.snapshots)
    growth = compare(trace.before, trace.after)
    assert growth.other_growth_bytes == after - before - trace.total_bytes
    lines = [line for each in growth.components for line in each.lines if line.line]
    assert all(line.function and line.source for line in lines)
    assert any(line.function.startswith("TreeIndex.") for line in lines)


def test_function_name_reported_for_a_source_line_matches_the_ast():
    def visit(node, names):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names = [*names, node.name]
        elif isinstance(node, ast.Assign | ast.Return | ast.Await | ast.If):
            found = stacks.function_at(text, node.lineno)
            assert found == (".".join(names) or "<module>"), (path, node.lineno)
        for child in ast.iter_child_nodes(node):
            visit(child, names)

    for package in ("mvcc", "server/services"):
        for path in (ROOT / "miniet" / package).glob("*.py"):
            text = path.read_text("utf-8").split("\n")
            visit(ast.parse("\n".join(text)), [])
