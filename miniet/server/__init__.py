"""An etcd member that serves clients, on asyncio.

    client ──► WireServer ──► services (kv, watch, lease, cluster, maintenance, memory)
       ▲           │             │  validate, convert            ▲
       └─ encode ──┘             ▼                               │
                              Driver ──► Engine ──► results ─────┘
                                 ├────► LogStore on a thread: write, fsync
                                 └────► PeerNetwork ◄──► other members, if there are any

Subpackages, the lowest first. Each `__init__.py` says what belongs in it; a subpackage
imports only lower ones.

    settings     flags, variables and files -> `Config`
    rpc          the table of gRPC methods, error codes, call counters
    member       data, engine, and the loop that drives the engine
    services     a module for each gRPC service
    http         requests, responses, routes: health, version, metrics, memory
    gateway      the methods of the table as paths that take and return JSON
    transport    sockets, TLS, gRPC and HTTP/1.1
    peers        connections to the other members of the cluster

`node` builds a member from these parts; `miniet.embedded` runs one inside a program.
`cluster` finds the other members and opens the peer port. `web` has what HTTP/1.1
clients can ask for, `serve` runs a server as a process, `log_lines` formats its log.

Copies of a large value. Two of them are there because each component allocates what it
keeps, so that traced memory can be told apart.

    put      socket -> chunk -> frames -> request -> log entry (raft keeps it) -> pair
             (watchers keep it) -> page; the log file is written from the log entry
    range    page -> response -> socket

A service lists its methods as rows: path, message types, parser, handler, encoder. The
handler gets the call and the request and returns a result; the transport encodes the
result with the row's encoder. For HTTP/1.1, the handler of a route gets a request and
returns a response.

Differences from the etcd that miniet answers as (`--emulate`, by default 3.6):
- The backend is an LMDB file, not bbolt: sizes have the same meaning but other values.
  `etcdctl snapshot save` writes a bbolt file that `etcdctl snapshot restore` reads. The
  first start on the directory of an etcd converts its bbolt file.
- A single member opens its peer port only when it gets a second member.
- One thread changes the state, so there are no locks, and no buffers between the store
  and the pages.
- HTTP/2 and gRPC are miniet's own, so that tracemalloc sees what each connection costs.
- With authentication on, miniet is as strict as etcd 3.6: 3.4 lets everybody call
  Status, Compact and others, and does not look into nested txns.
- miniet has `/debug/memory`, except while authentication is on, and does not have
  `/debug/vars`.
- With `--auto-tls`, a trusted CA still holds; etcd then forgets it.
- A TLS client that offers both HTTP/1.1 and h2 gets HTTP/1.1; gRPC clients offer only
  h2.

Invariants: only the thread of the event loop touches the engine; a write is answered
after its log entry is durable; no protobuf object outlives its call; a refused request
gets etcd's code and text from `rpc_errors`.

Kept in memory: a `ClientProtocol` for each gRPC connection; an `OpenCall` and its
running handler for each open call; the unfinished request and the unsent response for
each HTTP/1.1 connection; the last reading while memory is traced. The components keep
everything else.
"""

import os
import sys

if "grpc" not in sys.modules:
    # By default, grpcio restarts its threads in every forked child, with the parent's
    # sockets. The child that reads memory traces does not need them. A program that
    # uses gRPC in a forked child can set the variable itself before it imports grpcio.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
