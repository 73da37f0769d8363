"""`MetricsPage`: etcd's metrics and the memory gauges as one page.

The import of `prometheus_client` takes 20 ms. So `pages` imports this module only at
the first request for `/metrics`, which most servers never get.
"""

from collections.abc import Callable

from miniet.server.http.memory_metrics import MemoryCollector
from miniet.server.http.messages import Response
from miniet.server.http.metric_table import MetricSources
from miniet.server.http.metrics import CONTENT_TYPE, EtcdCollector, Metrics
from miniet.server.member.memory import MemoryGauges
from miniet.server.rpc.recorders import CallMetrics, Durations


class MetricsPage:
    """Renders `/metrics`; the arguments are those of `EtcdCollector`."""

    def __init__(
        self,
        statistics: Callable[[], MetricSources],
        durations: Durations,
        call_metrics: CallMetrics,
        *,
        extensive: bool,
    ) -> None:
        self._memory = MemoryCollector()
        self._metrics = Metrics(
            EtcdCollector(statistics, durations, call_metrics, extensive=extensive),
            self._memory,
        )

    def make(self, gauges: MemoryGauges) -> Response:
        """Render the page with the given memory gauges.

        The caller supplies `gauges`, because they must be read on another thread.
        """
        self._memory.gauges = gauges
        return Response(self._metrics.render(), CONTENT_TYPE)
