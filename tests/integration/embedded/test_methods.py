"""The method table of a running server, held against the services' definitions."""

import asyncio

import pytest
from google.protobuf.descriptor import MethodDescriptor

from miniet import AsyncServer
from miniet.pb import health_pb2, memory_pb2, rpc_pb2, v3election_pb2, v3lock_pb2
from miniet.server.rpc.method import Kind, Method

DEFINED: dict[str, MethodDescriptor] = {
    f"/{service.full_name}/{method.name}": method
    for file in (rpc_pb2, v3lock_pb2, v3election_pb2, health_pb2, memory_pb2)
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}


@pytest.fixture(scope="module")
def table() -> dict[str, Method]:
    async def methods() -> list[Method]:
        async with AsyncServer(emulate="3.7") as server:
            return server._methods()

    return {method.path: method for method in asyncio.run(methods())}


def test_rpc_method_table_matches_the_proto_service_definitions(
    table: dict[str, Method],
) -> None:
    assert set(table) == set(DEFINED)


@pytest.mark.parametrize("path", DEFINED)
def test_each_rpcs_message_types_and_streaming_mode_match_its_proto_definition(
    path: str, table: dict[str, Method]
) -> None:
    method, defined = table[path], DEFINED[path]
    assert method.request_type.DESCRIPTOR is defined.input_type
    assert method.response_type.DESCRIPTOR is defined.output_type
    assert (
        method.kind
        is {
            (False, False): Kind.UNARY,
            (False, True): Kind.SERVER_STREAM,
            (True, True): Kind.BIDI_STREAM,
        }[defined.client_streaming, defined.server_streaming]
    )
