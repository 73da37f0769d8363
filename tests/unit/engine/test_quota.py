import pytest

from miniet.engine.quota import Quota, put_cost_bytes, txn_cost_bytes
from miniet.engine.requests import DeleteRangeRequest, PutRequest, TxnOp, TxnRequest
from miniet.mvcc import RangeQuery
from miniet.releases import QUOTA_BYTES

PUT = PutRequest(b"key", b"value")


def test_put_cost_is_key_and_value_size_plus_256_bytes() -> None:
    assert put_cost_bytes(PUT) == 256 + 3 + 5


def test_txn_cost_is_the_cost_of_the_larger_branch() -> None:
    assert txn_cost_bytes(TxnRequest([], [PUT, PUT], [PUT]), False) == 2 * 264
    assert txn_cost_bytes(TxnRequest([], [PUT], [PUT, PUT]), False) == 2 * 264


def test_txn_cost_counts_only_top_level_puts() -> None:
    others: list[TxnOp] = [
        DeleteRangeRequest(b"k"),
        RangeQuery(b"k"),
        TxnRequest(success=[PUT]),
    ]
    assert txn_cost_bytes(TxnRequest(success=others), False) == 0
    assert txn_cost_bytes(TxnRequest(failure=[*others, PUT]), False) == 264


@pytest.mark.parametrize(
    ("quota_bytes", "size_bytes", "cost_bytes", "allowed"),
    [
        (1000, 700, 299, True),
        (1000, 700, 300, False),
        (1000, 1000, 0, False),
        (0, QUOTA_BYTES - 2, 1, True),
        (0, QUOTA_BYTES - 1, 1, False),
        (-1, 2**60, 2**60, True),
    ],
)
def test_a_write_must_stay_below_the_quota(
    quota_bytes: int, size_bytes: int, cost_bytes: int, *, allowed: bool
) -> None:
    assert Quota(quota_bytes).allows(size_bytes, cost_bytes) == allowed


def test_default_quota_is_2_gib() -> None:
    assert Quota().quota_bytes == 2_147_483_648
    assert Quota(-1).quota_bytes == -1
