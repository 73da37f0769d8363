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

Imports `settings`, `rpc` and `http`.
"""
