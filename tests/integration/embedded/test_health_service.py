"""`grpc.health.v1.Health`, which load balancers and grpc-health-probe ask."""

from collections.abc import Iterator
from typing import Any

import grpc
import pytest

import miniet
from miniet.pb import health_pb2
from tests.support.api_client import ANSWER_SECONDS_MAX, ApiClient, Refusal

STATUS = health_pb2.HealthCheckResponse


@pytest.fixture(scope="module")
def client() -> Iterator[ApiClient]:
    with miniet.Server() as etcd, ApiClient(etcd.endpoint) as client:
        yield client


def watch(client: ApiClient, service: str) -> Any:
    return client.channel.unary_stream(
        "/grpc.health.v1.Health/Watch",
        request_serializer=health_pb2.HealthCheckRequest.SerializeToString,
        response_deserializer=STATUS.FromString,
    )(health_pb2.HealthCheckRequest(service=service), timeout=ANSWER_SECONDS_MAX)


def test_health_check_of_the_whole_server_returns_serving(client: ApiClient) -> None:
    assert client.call("Check").status == STATUS.SERVING


def test_health_check_of_a_named_service_returns_not_found(client: ApiClient) -> None:
    refusal = client.refusal("Check", service="etcdserverpb.KV")
    assert refusal == Refusal("NOT_FOUND", "unknown service")


@pytest.mark.parametrize(
    ("service", "status"), [("", STATUS.SERVING), ("other", STATUS.SERVICE_UNKNOWN)]
)
def test_watch_sends_the_status_and_stays_open(
    client: ApiClient, service: str, status: int
) -> None:
    call = watch(client, service)
    assert next(call).status == status
    assert call.is_active()
    call.cancel()


def test_watch_ends_when_the_server_stops() -> None:
    with miniet.Server() as etcd, ApiClient(etcd.endpoint) as client:
        call = watch(client, "")
        next(call)
        etcd.stop()
        with pytest.raises(grpc.RpcError):
            next(call)
        assert call.code() is grpc.StatusCode.UNAVAILABLE
