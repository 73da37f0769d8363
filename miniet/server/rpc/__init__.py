"""Shared by services and transport: the method table, errors and call counters.

    method       rows of the method table: path, types, parser, handler, encoder
    calls        the work around every handler: check size, parse, encode, count
    local_calls  call methods from inside the member
    workers      run long work on threads, with limited concurrency for clients
    pacer        interleave the steps of long requests with other work
    pipelining   overlap the requests of one stream, and keep their order
    admission    reject calls that this member cannot serve now
    rpc_errors   miniet's errors -> gRPC codes and etcd's exact texts
    recorders    counters and histograms that are updated with each call
    statistics   the counts of a whole member at one moment

Services fill the table and the transport serves it; neither imports the other. This
package imports no other part of the server.
"""
