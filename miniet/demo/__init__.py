"""What `miniet demo` runs, and the toy node.

`toy_node` connects the five structures in one file, and `five_structures` grows and
frees each of them. Both are written to be copied. `screens` prints one load in detail,
and `page` draws them all. `tracing` makes their traces cheaper.
"""
