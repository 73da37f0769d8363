"""What a compaction guarantees, for any history.

Start with `test_memory_laws.py`, on a server, and `test_basics.py`, on a store.
Each further file has one subject; `test_reach.py` maps every RPC and every kind of
state to the tests that reach it.

    test_memory_laws      what each structure keeps, frees, and rebuilds at a restart
    test_basics           reads, writes and crashes during a compaction
    test_node             random histories on the toy node, and what they leave in it
    test_crashes          a compaction or defragmentation is stopped, and then repeated
    test_defragmentation  every bucket is kept, and any share of free pages is removed
    test_leftovers        leaked objects, files and mappings

`tests/property/shortcuts` covers the code that runs only beyond a size or a count.

The oracle is `miniet/testing/model.py`, which keeps every change in a dictionary, and
the rule in `tests/support/retained.py`. Neither imports the engine.

`make compaction-mutants` checks that this folder alone catches planted bugs.
"""
