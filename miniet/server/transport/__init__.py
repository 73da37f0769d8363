"""Sockets, gRPC and HTTP/1.1: turn a client's bytes into calls, and results into bytes.

    listening        open the listening sockets, which queue clients during startup
    port             accept connections; distinguish gRPC from HTTP/1.1
    tls              load certificates, and reload them when they change
    clients          the open connections: their limit and shutdown
    closing          closes one connection, with or without TLS
    wire_server      serve the table of methods over gRPC
    wire_protocol    the connection of one gRPC client (uses `miniet.wire`)
    open_call        an open gRPC call, and the table of its states
    unary_call       run the handler of a call with one response
    stream_call      run the handler of a streaming call
    http_protocol    the connection of one HTTP/1.1 client
    http_requests    parse HTTP/1.1 requests
    websocket        gateway calls over WebSocket
    arriving_body    the body of a request whose handler runs while it arrives
    descriptors      the limit of open files, and so of connections

The server closes a connection that breaks its protocol or one of these limits:

    all        as many connections per port as the open files limit, minus 150
               30 s for the TLS handshake, and for a partial HTTP/2 preface
    HTTP/1.1   30 s to finish a request, or to send another 16 KiB of it
               16 KiB of headers
               64 KiB of further requests during a watch or another endless call
               a pause of 5 minutes in reading a backup, or 30 s in a raft stream
    WebSocket  one JSON request's size per message; twice that in unprocessed messages
    gRPC       64 KiB of headers; the `--grpc-keepalive-*` flags, as in etcd
               100,000 calls that arrive with their cancellation, plus 1,000 per second
               10,000 frames that carry no request, plus 1,000 per second and 4 per
               call or response

When the server closes such a connection, it logs the client and the reason. After a
burst of 20 lines, a port logs one per second, with the number of omitted lines.
TCP keepalive probes start after 30 s.

Imports `settings`, `rpc` and `http`.
"""
