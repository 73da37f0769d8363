"""The JSON gateway: etcd's methods as `POST /v3/...` with JSON bodies.

    JSON ─json_reader─► bytes ──parse──► handler ──encode──► bytes ─json_writer─► JSON
                        └────── the row of the method table ──────┘

    paths        the table: gRPC path -> paths of the gateway
    json_reader  JSON -> messages
    json_writer  messages -> JSON
    gateway      the routes, and how a request becomes a call

The gateway calls the same handlers as the gRPC transport, with the same limits and
counters, so no handler deals with JSON. A method that is listed in `paths` is served if
a service implements it. Imports `rpc` and `http`.

A streaming method returns each message as `{"result": ...}` and a newline. Each message
has its own HTTP chunk, because some clients parse chunk by chunk. The request ends when
its client disconnects.

Memory: a `LocalStream` and a handler task for each open stream.

docs/compatibility.md lists the differences from etcd.
"""
