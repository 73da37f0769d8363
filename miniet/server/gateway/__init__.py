"""The JSON gateway: etcd's methods as `POST /v3/...` with JSON bodies.

    JSON ─json_reader─► bytes ──parse──► handler ──encode──► bytes ─json_writer─► JSON
                        └────── the row of the method table ──────┘

    paths        the table: gRPC path -> paths of the gateway
    json_reader  JSON -> messages
    json_writer  messages -> JSON
    gateway      the routes, and how a request becomes a call

The gateway calls the same rows as the gRPC transport does, with the same limits and
counters, so no handler knows about JSON. A method that `paths` names is served as soon
as a service has its row. Imports `rpc` and `http`.

A streaming method returns one JSON object for each message, `{"result": ...}` and
a newline, in a chunk of its own, because some clients parse chunk by chunk. The request
ends when its client disconnects.

Memory: per open stream a `LocalStream` and its handler's task.

docs/compatibility.md lists the differences from etcd.
"""
