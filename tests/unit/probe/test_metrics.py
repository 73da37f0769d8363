"""Status pages as names and numbers."""

import pytest

from miniet.client.errors import ClientError
from miniet.probe.metrics import MetricSample

PAGE = """\
# TYPE grpc_server_started_total counter
grpc_server_started_total{grpc_method="Put"} 3
grpc_server_started_total{grpc_method="Range"} 4
# TYPE etcd_mvcc_db_total_size_in_bytes gauge
etcd_mvcc_db_total_size_in_bytes 2.147483648e+09
"""


def test_labelled_samples_are_added_up() -> None:
    assert MetricSample.parse(PAGE).integer("grpc_server_started_total") == 7


def test_value_in_scientific_notation_is_parsed_as_a_whole_number() -> None:
    assert (
        MetricSample.parse(PAGE).integer("etcd_mvcc_db_total_size_in_bytes")
        == 2147483648
    )


def test_missing_metric_is_not_zero() -> None:
    assert MetricSample.parse(PAGE).integer("etcd_mvcc_put_total") is None


def test_non_metrics_page_is_rejected() -> None:
    with pytest.raises(ClientError, match="cannot be parsed"):
        MetricSample.parse("<html>\nhello there\n")
