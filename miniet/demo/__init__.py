"""What `miniet demo` runs, and the toy node's program.

`toy_node` serves a `miniet.ToyNode` over gRPC, and `five_structures` grows and frees
each structure of a server. Both are written to be copied. `screens` prints one load in
detail, and `page` draws them all. `tracing` makes their traces cheaper.
"""
