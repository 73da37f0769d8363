"""How much data a log holds, from sums and from the heap."""

from typing import Any

import pytest

from miniet.evidence.endpoint.etcd_payload import LiveHeap, estimate_payload
from miniet.evidence.metrics import Metrics
from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.go_memory import GoMemory
from miniet.predict import profile_of

MIB = 1 << 20
KEPT = 5_000


def metrics(puts: int, put_bytes: int, revision: int, more: str = "") -> Metrics:
    return Metrics(
        f"etcd_mvcc_put_total {puts}\n"
        f"etcd_debugging_mvcc_total_put_size_in_bytes {put_bytes}\n"
        f"etcd_debugging_mvcc_current_revision {revision}\n{more}\n"
    )


def log(first: int, last: int) -> Counts:
    entries = last - first + 1
    return Counts(
        raft_first_index=first, raft_last_index=last, raft_entry_count=entries
    )


def heap(live_mib: int, raft_mib: int | None = None) -> LiveHeap:
    """An idle etcd's heap: the next collection is due at twice what is alive."""
    sizes: dict[str, int] | None = None
    if raft_mib is not None:
        sizes = {**dict.fromkeys(GoComponent, 0), GoComponent.RAFT: raft_mib * MIB}
    go = GoMemory(
        heap_alloc_bytes=live_mib * MIB,
        heap_in_use_bytes=live_mib * MIB,
        heap_idle_bytes=0,
        heap_released_bytes=0,
        stack_in_use_bytes=0,
        next_gc_bytes=2 * live_mib * MIB,
        bytes_by_component=sizes,
    )
    return LiveHeap(go=go, profile=profile_of("3.6"))


# (name, metrics, counts, bytes): all that was ever put is still in the log.
WHOLE = [
    ("single puts", metrics(1000, 1000 * MIB, 1001), log(1, 1004), 1000 * (MIB + 22)),
    ("txns of many puts", metrics(10_000, 10**6, 101), log(1, 104), 10**6 + 100 * 22),
    ("no puts", metrics(0, 0, 1), log(1, 2000), 2000 * 30),
]


@pytest.mark.parametrize("case", WHOLE, ids=lambda case: case[0])
def test_sum_of_all_puts_is_the_log(case: tuple[Any, ...]) -> None:
    _, page, counts, expected = case
    found = estimate_payload(counts, page, heap(1))
    assert found is not None
    assert found[0] == pytest.approx(expected, rel=0.001)
    assert found[1] == "the total size of all puts"


@pytest.mark.parametrize("raft_mib", [None, 80])
def test_heap_corrects_the_mean_of_a_whole_life(raft_mib: int | None) -> None:
    """Many small puts, then 5,000 larger ones: the mean is that of neither."""
    page = metrics(105_000, KEPT * 16_384 + 100_000 * 100, 105_001)
    counts = log(100_001, 105_000)
    found = estimate_payload(counts, page, None)
    assert found is not None
    assert found[0] < 5 * MIB
    found = estimate_payload(counts, page, heap(92, raft_mib))
    assert found is not None
    assert found[0] == pytest.approx(KEPT * 16_384, rel=0.2)
    assert "adjusted to agree with" in found[1]


def test_log_of_a_restarted_server_is_what_its_heap_holds() -> None:
    page, counts = metrics(1, 2, 3_002), log(1, 3_005)
    assert estimate_payload(counts, page, None) is None
    found = estimate_payload(counts, page, heap(300))
    assert found is not None
    assert found[0] == pytest.approx(290 * MIB, rel=0.1)
    assert found[1] == "the live Go heap, minus the other components"


def test_restart_is_not_hidden_by_txns_of_many_puts() -> None:
    """More puts than there are revisions, but from the last ten of them."""
    page, counts = metrics(1_200, 1_200 * 10, 1_011), log(1, 1_015)
    found = estimate_payload(counts, page, heap(1_020))
    assert found is not None
    assert found[0] == pytest.approx(1_010 * MIB, rel=0.1)


@pytest.mark.parametrize("first", [1, 501])
@pytest.mark.parametrize(
    ("puts", "sign"),
    [
        (1_000, ""),
        (4_000, "etcd_debugging_mvcc_slow_watcher_total 3"),
        (4_000, "etcd_debugging_mvcc_pending_events_total 900"),
        (4_000, "etcd_network_client_grpc_sent_bytes_total 1e9"),
    ],
)
def test_unrelated_heap_is_not_attributed_to_the_log(puts, sign, first):
    page = metrics(puts, 34 * MIB, 1_001, sign)
    payload, _ = estimate_payload(log(first, 1_004), page, heap(450))
    assert 16 * MIB < payload < 35 * MIB


def test_profile_overrules_the_heap_of_a_restarted_server():
    busy = heap(450, raft_mib=34)
    busy.go.bytes_by_component[GoComponent.WATCH] = 410 * MIB
    payload, _ = estimate_payload(log(1, 3_005), metrics(1, 2, 3_002), busy)
    assert payload == pytest.approx(34 * MIB, rel=0.1)
