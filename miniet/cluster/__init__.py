"""Runs a cluster on this machine, and injects crashes, pauses and partitions.

    Cluster ──► Member ──► a process: `miniet serve`, or a real etcd
       │           ▲
       │           └────── PeerGate: proxies the other members' traffic to this one
       └─► status, cleanup: query and empty the cluster as a client

`miniet.Cluster`, `miniet cluster` and the lab use this package.

Each member is a process, unlike `miniet.Server`: only a process can be killed or paused
realistically and has its own RSS. The cost is one Python interpreter per member.

Members advertise their gate's address as their peer URL. A gate identifies the sender
from the `X-PeerURLs` header and drops connections that cross a partition, so it works
for miniet and etcd alike. `has_gates=False` connects members directly, which is faster.

`cluster.json` in the data directory stores names and ports. The raft log contains the
peer URLs, so a restart must use the same ones.

Memory: a process handle per member, and two threads per connection through a gate.
"""
