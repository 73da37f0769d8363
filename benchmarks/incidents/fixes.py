"""Carries out the doctor's manual steps, such as "fix the client"."""

import re
import urllib.request

from benchmarks.workloads.http2 import TIMEOUT_S
from miniet.pb import rpc_pb2 as pb

from .causes import LEAKED_LEASES, key_batches
from .client import delete_prefix, get
from .incident import Incident
from .operations import list_shape
from .plan import IN_BACKEND, Planted
from .servers import HTTP

_PAGE_KEYS = 500


def fix_client(incident: Incident, planted: Planted, advice: str) -> None:
    """Stop a misbehaving client and remove what it left behind."""
    client, cause = incident.client, planted.cause
    client.disconnect(cause)
    if cause == "lease-leak":
        listed = client.connect(cause).call("Lease/LeaseLeases")
        client.send(
            ("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=each.ID).SerializeToString())
            for each in pb.LeaseLeasesResponse.FromString(listed).leases
            if each.ID in LEAKED_LEASES
        )
    elif cause == "v2-store":
        _call_v2(incident, "DELETE", "queue?recursive=true")
        if advised := re.search(r"([\d,]+) times", advice):
            for _ in range(int(advised[1].replace(",", ""))):
                _call_v2(incident, "PUT", "unused?value=")
            _call_v2(incident, "DELETE", "unused")
        # Replace the last raft snapshot, which holds a copy of the old v2 store.
        incident.write_until_snapshot()
    elif cause in IN_BACKEND:
        if cause == "many-keys":
            client.send(map(delete_prefix, key_batches(incident.load_of(planted))))
        incident.background.compact()
        client.send([("Maintenance/Defragment", b"")])


def _call_v2(incident: Incident, method: str, path: str) -> None:
    url = f"{incident.member.url}/v2/keys/{path}"
    HTTP.open(urllib.request.Request(url, method=method), timeout=TIMEOUT_S).close()


def run_fixed_client(incident: Incident, planted: Planted, advice: str) -> None:
    """Run the client's load as the advice recommends. For a leak, do nothing."""
    client = incident.client
    if planted.cause == "raft-log":
        # Small writes push the large entries out of the raft log.
        client.send(incident.background.heartbeats(5200))
        incident.write_until_snapshot()
    elif planted.cause == "large-ranges":
        _, clients = list_shape(incident.load_of(planted))
        first, *others = [client.connect("pages") for _ in range(clients)]
        advised = re.search(r"limit=(\d+)", advice)
        page_keys = int(advised[1]) if advised else _PAGE_KEYS
        method, encoded = get(incident.prefix_of(planted), page_keys)
        request = pb.RangeRequest.FromString(encoded)
        while True:
            encoded = request.SerializeToString()
            for connection in others:
                connection.open(method, encoded, is_last=True)
                connection.flush()
            page = pb.RangeResponse.FromString(first.call(method, encoded))
            for connection in others:
                connection.finish()
            if not page.more:
                break
            request.key = page.kvs[-1].key + b"\0"
        client.disconnect("pages")
