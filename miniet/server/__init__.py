"""An etcd member that serves clients, on asyncio.

    client ──► WireServer ──► services (kv, watch, lease, cluster, maintenance, memory)
       ▲           │             │  validate, convert            ▲
       └─ encode ──┘             ▼                               │
                              Driver ──► Engine ──► results ─────┘
                                 ├────► LogStore on a thread: write, fsync
                                 └────► PeerNetwork ◄──► other members, if there are any

The subpackages are listed from the lowest layer up; each imports only lower layers.

    settings     flags, variables and files -> `Config`
    rpc          the table of gRPC methods, error codes, call counters
    member       data, engine, and the loop that drives the engine
    services     a module for each gRPC service
    http         requests, responses, routes: health, version, metrics, memory
    gateway      the gRPC methods as HTTP paths that take and return JSON
    transport    sockets, TLS, gRPC and HTTP/1.1
    peers        connections to the other members of the cluster

`node` builds a member from these parts; `miniet.embedded` runs one inside a program.
`cluster` finds the other members and opens the peer port. `web` assembles the HTTP
routes, `serve` runs a server as a process, `log_lines` formats its log.

A large value is copied at each arrow below. Raft and the watchers each allocate their
own copy, so that tracemalloc attributes the memory to the component that keeps it.

    put      socket -> read buffer -> HTTP/2 frames -> request -> raft entry (kept by
             raft, written to the WAL) -> key-value pair (kept by watchers) -> database
    range    database -> response -> socket

A service lists its methods as rows: path, message types, parser, handler, encoder. The
handler gets the call and the request and returns a result; the transport encodes the
result with the row's encoder. For HTTP/1.1, the handler of a route gets a request and
returns a response.

docs/compatibility.md lists the differences from etcd.

Invariants: only the event loop thread touches the engine; a write is acknowledged
after its log entry is durable; no protobuf object outlives its call; a rejected request
gets etcd's code and text from `rpc_errors`.

Memory: a `ClientProtocol` for each gRPC connection; an `OpenCall` and its
running handler for each open call; the unfinished request and the unsent response for
each HTTP/1.1 connection; the last capture while memory is traced. Other packages own
all other memory.

Long operations, beyond what docs/compatibility.md describes:

- A long read restarts if a leader's snapshot replaces the store. A backup in progress
  finishes on the old backend file, which keeps its disk space until then.
- When a watch stream has 64 queued responses and its client has room for them, writes
  wait for at most three event loop iterations.
- After watchers have caught up, a new watcher with a past revision waits up to 100 ms,
  as it does on etcd.
- Counting keys at a past revision needs a scan if the member has restarted since that
  revision, or many keys have been created or deleted; see `miniet.mvcc.key_log`.
"""
