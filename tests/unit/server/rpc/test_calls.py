"""What `MethodCalls` counts."""

from miniet.releases import release_of
from miniet.server.rpc.calls import MethodCalls
from miniet.server.rpc.recorders import CallMetrics
from miniet.server.services.health import HealthService


def test_client_api_version_labels_are_bounded() -> None:
    call_metrics = CallMetrics()
    calls = MethodCalls(
        HealthService().methods()[0], call_metrics, 1, release_of("3.6")
    )
    for minor in range(1000):
        calls.begin({"client-api-version": f"3.{minor}"})
    assert len(call_metrics.requests) < 200
    assert call_metrics.requests["unary", "3.4"] == 1
    assert call_metrics.requests.total() == 1000
