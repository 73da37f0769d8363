"""Clients that open a stream and stop reading it."""

from contextlib import suppress
from random import Random

from miniet.pb import rpc_pb2
from tests.simulation.calls import MAINTENANCE
from tests.simulation.machine import Machine
from tests.simulation.network import Connection, StreamCall, UnreachableError


async def stall_readers(machine: Machine, random: Random) -> list[StreamCall]:
    """Start a backup and a watch of all history; they stall until they are closed."""
    connection, streams = Connection(machine, random), []
    with suppress(UnreachableError):
        streams.append(await connection.open(f"{MAINTENANCE}/Snapshot", window=1))
        streams.append(await connection.open("/etcdserverpb.Watch/Watch", window=1))
        create = {"key": b"\0", "range_end": b"\0", "start_revision": 1}
        streams[-1].send(rpc_pb2.WatchRequest(create_request=create))
    return streams
