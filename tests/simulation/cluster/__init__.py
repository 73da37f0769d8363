"""Whole clusters of 3 and 5 members under the seeded scheduler.

    clients at all members ──► machine ──► driver, engine, log, disk
                                  │ ClusterMember
                                wires   (cut, one way too; lost, late, twice)
                                  │
                               machine ...

Each member is a `machine.Machine` as in the simulation of one server, with a disk and
faults of its own; all run on one `VirtualLoop`. `wires.py` takes the place of the
sockets between members: messages pass through their encodings, requests and databases
through the handlers of the peer port.

Faults of a cluster (`faults.py`): members cut off from each other, in one direction
too, or one after the other; a network that loses, repeats, delays and reorders; two
members that campaign at once; the power lost right after a vote, after an
acknowledgement, or while a snapshot comes; the leader's disk hung; the leader moved; a
member added, promoted, removed. Disks do not lie here: raft promises nothing then.

Runs are short, because ticks and heartbeats cost most: a third of a second, for some
seconds of the members' time. So elections need not wait for their timeout: a member is
told to campaign, as by a leader's order that came late.

What must hold: all that `judge.py` asks of one server, where any member may answer; a
term has one leader, and nobody votes twice in it (`wires.py`); the talk of the members
ends; and at the end the same `HashKV` on all members.

What this cannot show: faults of streams, queues and TLS between members, a single
machine that is suspended (`suspension` stops all), members of other releases.
`tests/conformance/cluster` has real processes.

`planted.py` holds mistakes on purpose, which only several members show.
"""
