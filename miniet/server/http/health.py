"""`HealthPages`: `/health`, and the probes `/livez` and `/readyz` with their checks.

    /livez     serializable_read
    /readyz    data_corruption, serializable_read, linearizable_read, non_learner

A NOSPACE alarm fails `/health` but neither probe, because the member still serves
reads.

Source: etcd v3.6.14 server/etcdserver/api/etcdhttp/health.go.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from http import HTTPStatus

from miniet.engine.alarms import alarm_name
from miniet.engine.requests import AlarmType
from miniet.errors import RequestError
from miniet.server.http.messages import Request, Response, Route, Routes, error_response
from miniet.server.member.driver import Driver
from miniet.server.rpc.rpc_errors import text_of

_OLD_READ_TIMEOUT_S = 1.0

Check = Callable[[], Awaitable[str]]
"""A health check: returns a description of the problem, or an empty string."""


class HealthPages:
    """The health pages of one member.

    successes_total, failures_total: counts of `/health` responses.
    last_results: for each (probe, check), whether its last run succeeded.
    results_total: the number of runs for each (probe, check, `success` or `error`).
    """

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._engine = driver.engine
        self._release = driver.engine.config.release
        self.successes_total = 0
        self.failures_total = 0
        self.last_results: dict[tuple[str, str], bool] = {}
        self.results_total: Counter[tuple[str, str, str]] = Counter()

    def routes(self) -> Routes:
        """Return the route of each page that the release has."""
        routes = {"/health": Route(handler=self._health)}
        if self._release.has_probes:
            reads: dict[str, Check] = {"serializable_read": self._check_local_read}
            routes |= self._probe("livez", reads)
            ready = {
                "data_corruption": self._check_corruption,
                **reads,
                "linearizable_read": self._check_read,
                "non_learner": self._check_voter,
            }
            routes |= self._probe("readyz", ready)
        return routes

    # ---- /health

    async def _health(self, request: Request) -> Response:
        """Report whether the member is healthy, with etcd's two query parameters.

        `exclude=NOSPACE` ignores an alarm and may be repeated. `serializable=true`
        checks only this member, not the cluster.
        """
        excluded = request.query.get("exclude", ())
        is_local = request.query.get("serializable", ("",))[0] == "true"
        reason = await self._sickness(excluded, is_local)
        told = f',"reason":"{reason}"' if self._release.health_has_reason else ""
        if not reason:
            self.successes_total += 1
            return Response(b'{"health":"true"%b}' % told.encode())
        self.failures_total += 1
        text = f'{{"health":"false"{told}}}\n'
        return error_response(HTTPStatus.SERVICE_UNAVAILABLE, text)

    async def _sickness(self, excluded: Sequence[str], is_local: bool) -> str:
        """Return etcd's text for why the member is unhealthy; empty if healthy."""
        for _, kind in self._engine.alarms.matching(AlarmType.NONE):
            if alarm_name(kind) not in excluded:
                return f"ALARM {alarm_name(kind)}"
        if is_local:
            return ""
        if not self._engine.leader_id:
            return "RAFT NO LEADER"
        timeout_s = None if self._release.health_has_reason else _OLD_READ_TIMEOUT_S
        fault = await self._check_read(timeout_s)
        return f"RANGE ERROR:{fault}" if fault else ""

    # ---- probes

    def _probe(self, name: str, checks: Mapping[str, Check]) -> dict[str, Route]:
        """Return the routes of a probe as a whole, and of each of its checks."""
        parts = {
            f"/{name}/{check}": {check: function} for check, function in checks.items()
        }
        return {
            path: Route(handler=partial(self._run_checks, name, some))
            for path, some in ({f"/{name}": checks} | parts).items()
        }

    async def _run_checks(
        self, probe: str, checks: Mapping[str, Check], request: Request
    ) -> Response:
        """Run all checks not excluded; list the results if verbose or on failure."""
        excluded = request.query.get("exclude", ())
        lines, is_well = [], True
        for name, check in checks.items():
            if name in excluded:
                continue
            fault = await check()
            self.last_results[probe, name] = not fault
            self.results_total[probe, name, "error" if fault else "success"] += 1
            lines.append(f"[-]{name} failed: {fault}\n" if fault else f"[+]{name} ok\n")
            is_well = is_well and not fault
        if not is_well:
            return error_response(
                HTTPStatus.SERVICE_UNAVAILABLE, "".join((*lines, "\n"))
            )
        listed = lines if "verbose" in request.query else []
        return error_response(HTTPStatus.OK, "".join((*listed, "ok\n")))

    async def _check_local_read(self) -> str:
        if self._engine.store.is_loading:
            await self._driver.wait_idle()
        self._engine.store.read()
        return ""

    async def _check_read(self, timeout_s: float | None = None) -> str:
        if timeout_s is None:
            timeout_s = self._engine.config.request_timeout_s
        try:
            await asyncio.wait_for(self._driver.read_point(), timeout_s)
        except TimeoutError:
            return "etcdserver: request timed out"
        except RequestError as error:
            return text_of(error)
        return ""

    async def _check_corruption(self) -> str:
        is_up = self._engine.alarms.is_up(AlarmType.CORRUPT)
        return "alarm activated: CORRUPT" if is_up else ""

    async def _check_voter(self) -> str:
        return "not supported for learner" if self._engine.is_learner else ""
