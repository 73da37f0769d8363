"""The gRPC services of a member, one module each.

    kv, watch, lease, cluster, maintenance, auth      etcd's own
    memory                                      miniet's: captures and tracing
    lock, election                              etcd's, built on the other services
    contest                                     shared by locks and elections
    health                                      gRPC's
    callers                                     authentication and authorization
    passwords                                   bcrypt hashing
    convert, large_responses                    results -> bytes of etcd's responses

A service validates a request, passes it to the engine and returns the result; the
method's row in the method table names the encoder. To add a method, add a row in its
service's `methods()` and write the handler. Imports `settings`, `rpc` and `member`.
"""
