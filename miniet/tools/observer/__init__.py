"""Join a running cluster as a learner, to measure the memory its writes use.

    plan_of ──► Plan ──► Observer.join ──► MemberAdd, then a `miniet.Server` here
                              │
    Entry: a file ◄───────────┤             capture() ──► the reports
                              └► leave ───► MemberRemove, stop, delete the data

A learner receives every write but does not count towards the quorum, so it may be slow
or crash. It stays in the member list until it is removed, and by default a cluster
accepts only one learner.

**Safety.** The observer changes only its own membership, which
`server.member.observer_member` enforces. It has no client port, and its peer port
serves no keys. It leaves if it is promoted, or if disk space or memory runs low.

**Abandoned observers.** Before joining, an observer writes the cluster ID and its peer
URL to a file that it keeps locked. The same user's next observer on this machine
removes the members named in unlocked files. The member name cannot identify them: it is
published only after catching up, and observers on other machines share it. A member
with a matching URL but another name is not removed.

The file and a full copy of the data are in a private directory under $TMPDIR or
/var/tmp. Unlike /tmp on many systems, /var/tmp is on disk and survives a reboot.
"""

from miniet.tools.observer.errors import ObserveError
from miniet.tools.observer.observer import Observer
from miniet.tools.observer.plan import Plan, plan_of

__all__ = ["ObserveError", "Observer", "Plan", "plan_of"]
