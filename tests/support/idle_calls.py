"""Opens streaming calls to a server, and keeps them open until stdin is closed.

python -m tests.support.idle_calls ENDPOINT COUNT
"""

import os
import sys

from miniet.pb import health_pb2
from tests.support.api_client import ApiClient


def main(endpoint: str, count: str) -> None:
    """Open `count` calls, and print `open` once each has had a response."""
    client = ApiClient(endpoint)
    watch = client.channel.unary_stream(
        "/grpc.health.v1.Health/Watch",
        request_serializer=health_pb2.HealthCheckRequest.SerializeToString,
        response_deserializer=health_pb2.HealthCheckResponse.FromString,
    )
    calls = [watch(health_pb2.HealthCheckRequest()) for _ in range(int(count))]
    for call in calls:
        next(call)
    sys.stdout.write("open\n")
    sys.stdout.flush()
    sys.stdin.read()
    os._exit(0)  # exit without canceling each call


if __name__ == "__main__":
    main(*sys.argv[1:])
