"""Property tests of the guarantees that a compaction gives for any history.

A history is a sequence of requests. Start with `test_memory_laws.py`, which tests a
server, and `test_basics.py`, which tests a store. Each further file has one subject;
`test_reach.py` maps every RPC and every kind of state to the tests that cover it.

    test_memory_laws      what each structure keeps, frees, and rebuilds at a restart
    test_basics           reads, writes and crashes during a compaction
    test_node             the toy node's structures after random histories
    test_generations      random histories reach every shape of keyIndex
    test_crashes          a compaction or defragmentation is stopped, and then repeated
    test_defragmentation  every bucket is kept, and the free pages are removed
    test_reset            a server responds after `reset()` as a new one does
    test_leftovers        leaked objects, files and mappings

`tests/property/shortcuts` covers the code that runs only above a size or count
threshold.

The oracle is `miniet/testing/model.py`, which keeps every change in a dictionary, and
the rule in `tests/support/retained.py`. Neither imports the engine.

`make compaction-mutants` checks that this folder alone catches planted bugs.
"""
