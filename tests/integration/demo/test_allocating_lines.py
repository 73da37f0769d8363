"""A snapshot shows a line without its context, so the line must explain itself.

Each test grows one component, reads the comment on its top line, causes the event that
the comment names, and checks that the memory is gone.
"""

import ast
from contextlib import contextmanager

import pytest

import miniet
from miniet.client import SlowClient
from miniet.embedded.cluster.ports import free_ports
from miniet.memory.components import Component
from miniet.pb import rpc_pb2
from miniet.report.html.flame import flame_json, grown
from miniet.tools.demo.five_structures import KEYS, STRUCTURES, VALUE, new_server
from miniet.tools.demo.screens import SCREENS
from tests.support.served import eventually, wait_until

pytestmark = [pytest.mark.traced, pytest.mark.extended]

NEGLIGIBLE_SHARE = 0.1  # of the top line; newer objects may come from the same line
SHORT_LOG = {"snapshot_count": 20, "snapshot_catchup_entries": 1}
READ = "the client reads it"


def lines_of(server, component):
    return server.capture().traced.lines.get(component, ())


def event_of(line):
    """Return the text after "until" in the line's comment; empty if there is none."""
    return line.source.partition("  # ")[2].partition("until ")[2]


def failure(rule, *lines):
    shown = (f"{x.file}:{x.line} holds {x.bytes:,} bytes: {x.source}" for x in lines)
    return "\n".join([*shown, f"Rule: {rule}"])


def is_statement(source):
    try:
        ast.parse(source)
    except SyntaxError:
        return False
    return True


def check_top_line(server, component, holds, until):
    lines = lines_of(server, component)
    top = max(lines, key=lambda line: line.bytes)
    rule = f"the top line says what it holds ({holds}) and until when ({until})"
    assert holds in top.source, failure(rule, top)
    assert event_of(top) == until, failure(rule, top)
    assert is_statement(top.source), failure("the top line is a whole statement", top)
    bars = flame_json(grown("", {component: lines}))["bars"]
    labels = " ".join(bar["label"].replace("<br>", " ") for bar in bars)
    comment = top.source.partition("  # ")[2]
    assert comment in labels, failure("the flame graph shows the whole comment", top)
    return top


@contextmanager
def frees(server, component, holds, until, *, pending=()):
    """Check the top line, and that the block frees each line that names an event.

    Args:
        pending: the events that the block does not cause; their lines may remain.
    """
    top = check_top_line(server, component, holds, until)
    yield top

    def remaining():
        return [
            line
            for line in lines_of(server, component)
            if event_of(line) not in ("", *pending)
            and line.bytes > NEGLIGIBLE_SHARE * top.bytes
        ]

    rule = "a line's memory is gone after the event that its comment names"
    assert eventually(lambda: not remaining()), failure(rule, *remaining())


@pytest.fixture(scope="module")
def shared_server():
    with new_server() as server:
        yield server


@pytest.fixture
def etcd(shared_server):
    shared_server.reset()
    shared_server.set_tracing(True)
    return shared_server


# The backend is a mapped file, so it has no allocating line.
TOP_LINES = {
    "raft-log": ("request", "raft log truncation"),
    "key-index": ("history", "compaction"),
    "leases": ("Lease", "the lease ends"),
    "watchers": ("event", "sent or its streams close"),
    "range": ("response", READ),
}


@pytest.mark.parametrize("name", [name for name in SCREENS if SCREENS[name].component])
def test_comments_on_the_demos_top_allocating_lines_explain_what_frees_the_memory(
    etcd, name
):
    screen = SCREENS[name]
    steps = next(load for title, load, _ in STRUCTURES if title == screen.name)(etcd)
    next(step for step in steps if step.label)
    with frees(etcd, screen.component, *TOP_LINES[name]):
        list(steps)


def truncate_log(server):
    for _ in range(2 * SHORT_LOG["snapshot_count"]):
        server.client().put("key")


def member(directory, name, peer_urls, **settings):
    return miniet.Server(
        directory / name,
        name=name,
        listen_peer_urls=(peer_urls[name],),
        initial_advertise_peer_urls=(peer_urls[name],),
        initial_cluster=",".join(map("=".join, peer_urls.items())),
        **settings,
    )


def test_source_comment_explains_that_truncation_frees_a_followers_raft_log(tmp_path):
    """The follower is a learner, because a voter may get elected on a busy machine."""
    first, second = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    joining = {"initial_cluster_state": "existing", "process": True, **SHORT_LOG}
    with member(tmp_path, "a", {"a": first}) as leader:
        leader.client().add_learner(second)
        with (
            member(tmp_path, "b", {"a": first, "b": second}, **joining) as follower,
            follower.trace_memory(),
        ):
            revision = leader.client().put("key", VALUE)
            wait_until(
                lambda: follower.statistics().store.current_revision == revision,
                "the replication of the put",
            )
            with frees(follower, Component.RAFT, "request", "truncation"):
                truncate_log(leader)


def test_source_comment_explains_that_truncation_frees_a_replayed_raft_log(tmp_path):
    with miniet.Server(data_dir=tmp_path) as etcd:
        etcd.client().put("key", VALUE)
    with (
        miniet.Server(data_dir=tmp_path, memory_trace=True, **SHORT_LOG) as etcd,
        frees(etcd, Component.RAFT, "request", "truncation"),
    ):
        truncate_log(etcd)


def put_keys(etcd, count, value=b""):
    etcd.client().put_together([(b"/k/%03d" % n, value) for n in range(count)])


def test_source_comments_explain_which_compaction_frees_a_deleted_keys_index_entry(
    etcd,
):
    put_keys(etcd, KEYS)
    put_keys(etcd, KEYS)
    etcd.delete("/k/", prefix=True)
    pending = "compacted past delete", "compacted past its delete", "next compaction"
    with frees(etcd, Component.MVCC, "history", "compaction", pending=pending):
        etcd.compact()
    with frees(etcd, Component.MVCC, "KeyIndex", "compacted past delete"):
        etcd.client().put("other")
        etcd.compact()


def test_source_comments_explain_when_a_revoked_lease_is_freed(etcd):
    leases, popped = range(2, 200), "it is popped"
    etcd.client().grant(30, lease=1)  # stays at the top of the heap
    etcd.client().grant_all(60, leases)
    with frees(etcd, Component.LEASE, "Lease", "the lease ends", pending=[popped]):
        for lease in leases:
            etcd.client().revoke(lease)
    with frees(etcd, Component.LEASE, "QueueElement", popped):
        etcd.advance(31)


@pytest.mark.parametrize("lease_count", [1, 100])
def test_source_comment_says_a_leases_key_set_is_freed_with_its_last_key(
    etcd, lease_count
):
    etcd.client().grant_all(60, range(1, lease_count + 1))
    for n in range(100):
        etcd.client().put(f"/k/{n}", lease=1 + n % lease_count)
    pending = "the lease ends", "it is popped"
    with frees(etcd, Component.LEASE, "keys", "the last is detached", pending=pending):
        etcd.delete("/k/", prefix=True)


@pytest.mark.parametrize(
    ("key_count", "value", "fragment"),
    [(5, VALUE, False), (5, VALUE, True), (KEYS, bytes(500), False)],
    ids=["large values", "fragments allowed", "many events"],
)
def test_source_comment_explains_that_a_watch_response_is_freed_once_read(
    etcd, key_count, value, fragment
):
    def is_encoded():
        lines = lines_of(etcd, Component.SERVER)
        size_bytes = 2 * key_count * len(value)
        return any(x.blocks == 1 and x.bytes > size_bytes for x in lines)

    put_keys(etcd, key_count, value)
    put_keys(etcd, key_count, value)
    create = rpc_pb2.WatchCreateRequest(
        key=b"/k/", range_end=b"/k0", start_revision=1, fragment=fragment
    )
    with SlowClient(etcd.endpoint) as slow, slow.watch([create]) as events:
        etcd.advance(1)
        wait_until(is_encoded, "the watch response")
        with frees(etcd, Component.SERVER, "response", READ) as top:
            while not events.receive().events:
                pass
    assert "range" not in top.source, failure("a comment holds for each caller", top)


def test_source_comment_explains_that_a_small_range_response_is_freed_once_read(etcd):
    put_keys(etcd, 4, VALUE)
    with SlowClient(etcd.endpoint) as slow:
        read = slow.send_range(rpc_pb2.RangeRequest(key=b"/k/", range_end=b"/k0"))
        slow.wait_for_range()
        with frees(etcd, Component.SERVER, "a range's response", READ):
            read()
