"""Tests one law: after work is interrupted and repeated, the store equals the model.

    works.py          the kinds of work; add new ones here
    interruptions.py  kills, disk errors, stops, canceled calls and broken connections
    law.py            the checks after an interruption, and the failure report
    rig.py            a member with its model, and the actions that the report lists
    member.py         the real driver, services and files, in virtual time
    differences.py    how a store differs from the model, in words

The server itself writes all leftover files, and no test here knows their names.
`compaction/test_crashes.py` applies the law to compaction and defragmentation.
`test_leader.py` has the law for work that goes through raft, and `test_sender.py` for
sending a snapshot over a socket.
"""
