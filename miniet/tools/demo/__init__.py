"""What `miniet demo` runs.

`five_structures` grows and frees each structure of a server, and is written to be
copied. `screens` prints one load in detail, and `page` draws them all. `tracing` makes
their traces cheaper.
"""

from miniet.compat.deprecated import keep_old_names

keep_old_names(globals())
