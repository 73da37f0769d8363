"""What a compaction guarantees, for any history.

Start with `test_memory_laws.py`, on a server, and `test_basics.py`, on a store.
Each further file has one subject; `test_reach.py` maps every RPC and every kind of
state to the tests that reach it.

The oracle is `miniet/testing/model.py`, which keeps every change in a dictionary, and
the rule in `tests/support/retained.py`. Neither imports the engine.

`make compaction-mutants` checks that this folder alone catches planted bugs.
"""
