"""`/metrics` has the names, kinds and labels of each release, or a reason is here."""

import re
from pathlib import Path

import pytest

from miniet import Server
from miniet.releases import CURRENT
from tests.conformance.api.conftest import needs_etcd
from tests.conformance.api.metric_names import metrics_of, metrics_of_etcd, recorded

MISSING = {
    r"go_|etcd_server_go_version": "there is no Go runtime",
    r"promhttp_": "there is no HTTP handler of Prometheus",
    r"etcd_debugging_store_": "the v2 store is not there",
    r"etcd_grpc_proxy_": "the gRPC proxy is not there",
    r"etcd_debugging_disk_backend_commit_": "phases of bbolt's commit, not of LMDB's",
    r"etcd_debugging_mvcc_index_compaction_": "a batch compacts index and records",
    r"etcd_debugging_snap_save_marshalling_": "part of etcd_debugging_snap_save_total_",
    r"etcd_disk_defrag_inflight": "nobody is answered while the file is copied",
    r"etcd_debugging_server_watch_send_loop_": "the connection takes what it can send",
    r"etcd_snap_db_|etcd_server_snapshot_apply_": "no other member sends a snapshot",
    r"etcd_server_heartbeat_|etcd_server_learner_promote_": "there is one member",
    r"etcd_server_(slow_read_indexes|read_indexes_failed)_": "it asks only itself",
    r"os_fd_": "the same as process_open_fds and process_max_fds",
    r"process_(network_|virtual_memory_max_)": "prometheus_client does not read them",
}
"""Beginnings of the names that miniet leaves out, and why."""


@pytest.mark.parametrize("release", CURRENT)
def test_metrics_match_etcd_except_for_listed_omissions(release: str) -> None:
    with Server(emulate=release) as server:
        found = {m for m in metrics_of(server.endpoint) if not m.startswith("miniet_")}
    wanted = {m for m in recorded()[release] if not re.match("|".join(MISSING), m)}
    assert found == wanted


@pytest.mark.parametrize("beginning", MISSING)
def test_each_metric_listed_as_omitted_exists_in_etcd(beginning: str) -> None:
    assert any(re.match(beginning, m) for m in recorded()["3.7"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "release", [pytest.param(each, marks=needs_etcd(each)) for each in CURRENT]
)
def test_recorded_metrics_match_a_real_etcd(release: str, tmp_path: Path) -> None:
    assert metrics_of_etcd(release, tmp_path) == recorded()[release]
