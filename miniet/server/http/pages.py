"""The status pages, on the client port and at `--listen-metrics-urls`.

Two pages of etcd 3.4 are missing: `/debug/vars`, which shows Go's heap, and
`/config/local/log`, which takes a body. `/debug/memory` is miniet's own.
"""

import asyncio
from collections.abc import Mapping
from http import HTTPStatus

from miniet.engine.alarms import alarm_name
from miniet.engine.requests import AlarmType
from miniet.errors import RequestError
from miniet.server.http.health import HealthPages
from miniet.server.http.messages import (
    Request,
    Response,
    Route,
    Routes,
    json_response,
)
from miniet.server.http.metric_table import MemberStatistics, MetricSources
from miniet.server.member.bootstrap import BuiltMember
from miniet.server.member.driver import Driver
from miniet.server.member.memory import MemoryGauges, MemoryReader
from miniet.server.member.peer_answers import version_document
from miniet.server.rpc.recorders import Durations

# Timeout of `/debug/memory`, which is slow on a large server with tracing on.
# `miniet.memory` has its own, shorter timeout for reading the traced blocks.
_CAPTURE_S_MAX = 150.0


class StatusPages:
    """`/health`, `/version`, `/metrics` and `/debug/memory` of one member."""

    def __init__(
        self,
        member: BuiltMember,
        driver: Driver,
        durations: Durations,
        memory: MemoryReader,
        *,
        extensive: bool,
        gates: Mapping[str, bool],
        keeps_removed_metrics: bool,
    ) -> None:
        """Create the pages, with the health check counters at zero.

        Args:
            gates: state of each feature gate of the release.
            extensive: include the durations of calls in `/metrics`.
        """
        self._member = member
        self._engine = member.engine
        self._release = member.engine.config.release
        self._durations = durations
        self._memory = memory
        self._extensive = extensive
        self._keeps_removed_metrics = keeps_removed_metrics
        stages = {stage for _, stage, _ in self._release.feature_gates}
        self._gates = [
            *(
                (name, stage, gates[name])
                for name, stage, _ in self._release.feature_gates
            ),
            *((f"All{stage.title()}", stage, False) for stage in sorted(stages)),
        ]
        self._health = HealthPages(driver)
        # Run one scrape at a time, so that concurrent scrapes do not block the event
        # loop.
        self._scraping = asyncio.Lock()
        # The /metrics response that all waiting scrapes share. The list is empty until
        # the first of those scrapes gets the lock and builds the response.
        self._next_page: list[Response] = []

    def routes(self) -> Routes:
        """Return the route of each path."""
        return {
            **self._health.routes(),
            "/version": Route(handler=self._version),
            "/metrics": Route(handler=self._scrape, methods=("GET", "HEAD")),
            "/debug/memory": Route(handler=self._capture, seconds_max=_CAPTURE_S_MAX),
        }

    async def _scrape(self, request: Request) -> Response:
        page = self._next_page
        async with self._scraping:
            if not page:
                # Start a new shared response for scrapes that arrive from now on. The
                # values read below may be older than those scrapes.
                self._next_page = []
                page.append(self._metrics_page(await self._memory.gauges()))
            return page[0]

    def _metrics_page(self, gauges: MemoryGauges) -> Response:
        # Importing `prometheus_client` takes 20 ms, and most servers are never scraped.
        from miniet.server.http.memory_metrics import MemoryCollector
        from miniet.server.http.metrics import CONTENT_TYPE, EtcdCollector, render

        etcd = EtcdCollector(
            self._sources,
            self._durations,
            self._member.call_metrics,
            extensive=self._extensive,
        )
        return Response(render(etcd, MemoryCollector(gauges)), CONTENT_TYPE)

    async def _capture(self, request: Request) -> Response:
        if self._engine.auth.is_enabled:
            text = (
                "authentication is enabled; log in and call the gRPC method "
                "/miniet.Memory/Capture instead"
            )
            return json_response({"error": text}, HTTPStatus.FORBIDDEN)
        try:
            return json_response((await self._memory.capture()).to_json())
        except RequestError as error:
            status = HTTPStatus.INTERNAL_SERVER_ERROR
            return json_response({"error": str(error)}, status)

    async def _version(self, request: Request) -> Response:
        return json_response(version_document(self._engine))

    def _sources(self) -> MetricSources:
        engine = self._engine
        held = self._member.statistics()
        return MetricSources(
            member=MemberStatistics(
                member_id=engine.config.member.member_id,
                server_version=self._release.name,
                cluster_version=engine.membership.cluster_version.rpartition(".")[0],
                has_leader=bool(engine.leader_id),
                is_leader=engine.is_leader,
                is_learner=engine.is_learner,
                auth_revision=engine.auth.revision,
                health_successes_total=self._health.successes_total,
                health_failures_total=self._health.failures_total,
                compacted_unix_s=self._durations.compacted_unix_s,
                feature_gates=self._gates,
                keeps_removed_metrics=self._keeps_removed_metrics,
                alarms=[
                    (f"{member_id:x}", alarm_name(kind))
                    for member_id, kind in engine.alarms.matching(AlarmType.NONE)
                ],
                probe_results=self._health.last_results,
                probe_results_total=self._health.results_total,
            ),
            engine=engine.statistics(),
            raft=held.raft,
            store=held.store,
            backend=held.backend,
            lease=held.lease,
            watch=held.watch,
            wal=held.wal,
            network=held.network,
        )
