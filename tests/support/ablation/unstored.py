"""Large requests that fill the raft log, but store no key in the backend."""

from contextlib import closing
from urllib.request import Request, urlopen

from benchmarks.incidents.client import guarded_put
from miniet.pb import rpc_pb2 as pb
from tests.support.ablation.background import Tolerant

LOADS = ("failed txns", "v2 writes", "rejected puts", "large deletes")
V2_RELEASES = ("3.4", "3.5")


def send_unstored(etcd, load, size, count):
    """Send `count` requests of about `size` bytes. v2 writes need `--enable-v2`."""
    if load == "v2 writes":
        for n in range(count):
            url = f"{etcd.client_url}/v2/keys/services/{n % 10}"
            urlopen(Request(url, b"value=" + b"x" * size, method="PUT")).close()
        return
    rejected = pb.PutRequest(key=b"/app/0", value=bytes(size), lease=404)
    delete = pb.DeleteRangeRequest(key=b"/".ljust(size, b"k"))
    call = {
        "failed txns": guarded_put(b"/app/0", size, succeeds=False),
        "rejected puts": ("KV/Put", rejected.SerializeToString()),
        "large deletes": ("KV/DeleteRange", delete.SerializeToString()),
    }[load]
    with closing(Tolerant(etcd.endpoint)) as connection:
        connection.pipeline([call] * count)
