"""What follows from a real etcd's figures, and what is only worked out."""

from miniet.pb import rpc_pb2
from miniet.probe.counts import SeenCounts, count
from miniet.probe.etcd_server import EtcdView
from miniet.probe.flags import Settings
from miniet.probe.metrics import MetricSample
from miniet.releases import release_of

KEYS = "etcd_debugging_mvcc_keys_total"
COMPACTED = "etcd_debugging_mvcc_compact_revision"
COMPACTED_KEYS = "etcd_debugging_mvcc_db_compaction_keys_total"
PUTS = "etcd_mvcc_put_total"
PUT_BYTES = "etcd_debugging_mvcc_total_put_size_in_bytes"


def seen(
    revision: int = 1,
    release: str = "3.4",
    flags: dict[str, str] | None = None,
    peer_count: int = 0,
    metrics: dict[str, int] | None = None,
) -> SeenCounts:
    """Count what a server has told that has ended since."""
    status = rpc_pb2.StatusResponse(raftIndex=revision, dbSize=4096)
    status.header.revision = revision
    if release != "3.3":
        status.raftAppliedIndex, status.dbSizeInUse = revision, 1024
    text = "".join(f"{name} {value}\n" for name, value in (metrics or {}).items())
    view = EtcdView(
        status=status,
        release=release_of(release),
        metrics=MetricSample.parse(text),
        settings=Settings(flags or {}, False),
    )
    return count(view, None, peer_count=peer_count, samples=True)


def test_revision_count_is_exact_if_the_member_never_restarted() -> None:
    metrics = {KEYS: 10, PUTS: 500, COMPACTED: 400, COMPACTED_KEYS: 390}
    assert seen(501, metrics=metrics).counts.index_revision_count == 110


def test_revision_count_is_only_a_bound_after_a_restart() -> None:
    metrics = {KEYS: 10, PUTS: 5, COMPACTED: 400}
    assert seen(501, metrics=metrics).counts.index_revision_count == 111


def test_estimates_state_their_basis() -> None:
    estimated = seen(flags={"snapshot-count": "777"}, metrics={KEYS: 1}).estimated
    assert estimated["raft_entry_count"].endswith("--snapshot-count=777")
    assert "the default" in seen().estimated["raft_entry_count"]
    assert "raft_last_index" not in estimated


def test_connection_count_is_estimated_from_open_file_descriptors() -> None:
    result = seen(peer_count=2, metrics={"process_open_fds": 127})
    assert result.counts.connection_count == 100
    assert "file descriptors" in result.estimated["connection_count"]


def test_backend_in_use_size_is_unavailable_on_etcd_3_3() -> None:
    result = seen(2_000_000, "3.3", metrics={PUTS: 5})
    assert "backend_in_use_bytes" in result.unseen
    assert "backend_in_use_bytes" not in seen(5).unseen
    # Its raft index stands for the applied one: snapshots come every 100,000.
    assert result.counts.raft_snapshot_index > 1_900_000


def test_counts_that_etcd_did_not_report_are_zero_and_listed_as_unavailable() -> None:
    result = seen(2_000)
    for name in (
        "connection_count", "key_count", "lease_count", "put_total",
        "raft_payload_bytes", "backend_last_commit_count", "index_key_bytes",
    ):  # fmt: skip
        assert name in result.unseen
        assert getattr(result.counts, name) == 0
        assert name not in result.estimated


def test_raft_payload_size_is_unavailable_if_the_entries_predate_startup() -> None:
    result = seen(1900, metrics={PUTS: 1, PUT_BYTES: 5, KEYS: 1})
    assert "raft_payload_bytes" in result.unseen
