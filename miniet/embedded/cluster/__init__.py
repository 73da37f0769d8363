"""Runs a cluster on this machine, and injects crashes, pauses and partitions.

    Cluster ──► Member ──► a process: miniet with a control pipe, or a real etcd
       │           ▲
       │           └────── PeerGate: proxies the other members' traffic to this one
       └─► cleanup: empties the cluster as a client

`miniet.Cluster`, `miniet cluster`, the lab and the fixtures use this package.

Each member is a process: only a process can be killed or paused realistically and has
its own RSS. A miniet member is the child process of `Server(process=True)`, and has the
same controls. A real etcd has only those that its API allows, through `ApiLink`.

Members advertise their gate's address as their peer URL. A gate identifies the sender
from the `X-PeerURLs` header and drops connections that cross a partition, so it works
for miniet and etcd alike. `has_gates=False` connects members directly, which is faster.

`cluster.json` in the data directory stores names and ports. The raft log contains the
peer URLs, so a restart must use the same ones.

Memory: a process handle per member, and in the gates' own process two threads per
connection.
"""
