"""Connections to the other members of the cluster.

    Driver ──send──► PeerNetwork ──► Peer ──► OutgoingStream ══ GET of the other ══► it
       ▲                              │  └──► Posts ── POST /raft ─────────────────► it
       │                              └─ IncomingStream ══ our GET ◄════════════════ it
       └──step── Arrivals ◄───────────────────┘
                    └◄── PeerPages: the peer port: POST /raft, snapshots, pages

    network        `PeerNetwork`: routes each message to a peer's connection
    peer           one peer's connections and queues
    outgoing       a stream that a peer has opened, on which this member sends
    incoming       a stream that this member opens, and reopens after a failure
    posts          single messages, while no stream is open
    activity       a peer's connection state
    pages          the routes of the peer port
    snapshots      send and receive databases
    client         an HTTP/1.1 client for peers
    pool           reused connections for forwarded requests
    joining        the requests of a member that is starting
    tls            peer certificates

Two members share four connections: in each direction, one stream for APP messages and
one for all others. Until they are open, each message is sent as `POST /raft`.

Sending never blocks. If a queue is full or its stream breaks, the messages are dropped
and the peer is reported to raft as unreachable. Raft then resends what is needed.

Malformed input closes only its own connection. Raft receives only valid messages from
the member that owns the connection.

Memory per peer: two streams of at most 4,096 queued messages, 512 of them with entries,
which they share with the raft log; 64 queued posts; and per stream, 64 KiB of unsent
data and one incomplete frame. A snapshot in transit takes 1 MiB. The URLs of up to 32
unknown senders are kept. Forwarded requests use up to 64 further connections, which are
closed after 4 to 8 s without use.

Differences from etcd: posted messages do not reuse connections. Link heartbeats are
omitted while messages flow. Snapshots have a Content-Length instead of chunks. A
stalled snapshot transfer, which blocks log truncation, is aborted after 30 s; etcd
waits indefinitely.

Imports `settings`, `rpc`, `http`, `member` and `transport`.
"""
