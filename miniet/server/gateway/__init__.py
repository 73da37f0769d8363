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

A streaming method answers with one JSON object for each message, `{"result": ...}` and
a newline, in a chunk of its own, because some clients parse chunk by chunk. The request
ends when its client leaves.

Kept in memory: per open stream a `LocalStream` and its handler's task.

Differences from etcd 3.6.14:
- Errors have the member `error`, too, as in etcd 3.5 and earlier; several clients read
  no other. Errors in a stream have the members of both forms.
- The texts for malformed JSON are Python's, with the same status.
- Except over a WebSocket, a request's whole body is read before the call begins.
- A sort order or another enum may be a number in a string; etcd 3.6 ignores it.
- A WebSocket message must hold whole JSON objects, and `--cors` limits its origin.
"""
