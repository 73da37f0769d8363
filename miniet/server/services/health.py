"""The service `grpc.health.v1.Health`; only the empty service name is known."""

import asyncio

from miniet.pb.health_pb2 import HealthCheckRequest, HealthCheckResponse
from miniet.server.rpc.method import Call, Method, Stream, Unchecked, streaming, unary
from miniet.server.rpc.rpc_errors import CallError, Code


class HealthService:
    """Reports SERVING as long as the server runs."""

    def methods(self) -> list[Method]:
        """Return this service's rows of the method table."""
        return [
            unary("/grpc.health.v1.Health/Check", Unchecked.PUBLIC, self.check),
            streaming("/grpc.health.v1.Health/Watch", Unchecked.PUBLIC, self.watch),
        ]

    async def check(
        self, call: Call, request: HealthCheckRequest
    ) -> HealthCheckResponse:
        """Return SERVING for the empty service name, and NOT_FOUND for any other."""
        if request.service:
            raise CallError(Code.NOT_FOUND, "unknown service")
        return HealthCheckResponse(status=HealthCheckResponse.SERVING)

    async def watch(
        self, stream: Stream[HealthCheckRequest, HealthCheckResponse]
    ) -> None:
        """Send the status once: it does not change while the server runs."""
        request = await stream.receive()
        if request is None:
            return
        status = (
            HealthCheckResponse.SERVICE_UNKNOWN
            if request.service
            else HealthCheckResponse.SERVING
        )
        await stream.send(HealthCheckResponse(status=status))
        await asyncio.Event().wait()
