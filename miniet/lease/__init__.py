"""Leases, whose attached keys are deleted when the owner stops renewing them.

```
grant, revoke ──► Lessor ──► leases: id -> Lease ──► its keys ◄─┐ the same bytes
attach, detach ─►    │   ──► holder_of_key: key -> Lease ◄──────┘
renew ──────────►    │   ──► LeaseExpiredNotifier: id -> element of the expiry heap
                     │            (earliest first) ──► take_expired_steps()
                     └─────► checkpoint heap ──► take_checkpoints()
```

**Lifecycle.** A lease has no state field. Its state follows from its expiry time, the
clock, and whether this member is primary.

```
        grant             TTL elapses
absent ───────► running ────────────────► expired
                 ▲   │ demote                │
         promote │   ▼                       │ demote
                stopped ◄────────────────────┘
```

From running, expired and stopped, `revoke` leads to absent, and `promote` to running.

**Terms.** *Primary*: the lessor of the raft leader; only its leases can expire.
*Expired*: the TTL has elapsed, but the lease still exists. *Revoked*: the lease and its
keys are deleted on every member, because a revoke was applied from the log. So an
expired lease is not deleted directly: `take_expired_steps` returns its id, and the
caller proposes to revoke it. If it is not revoked within the retry interval, its id is
returned again. *Checkpoint*: the remaining TTL of a long lease, written to the log
every five minutes, so that the lease does not get its full TTL again when the leader
changes.

**Invariants.**

- A key is attached to at most one lease, and both maps agree on it.
- On the primary, every lease has exactly one heap element. Its time is the lease's
  expiry, or later while the lease waits to be revoked. On other members, both heaps are
  empty and no lease has an expiry time, once a demotion has completed.
- No lease has a TTL below the minimum.

**Memory.** Each lease takes a `Lease` object, an entry in the map by ID and, on the
primary, a heap element with its map entry. A lease with keys also has a set. Each
attached key takes one copy of the key, a slot in that set and an entry in the map by
key. The heap element of a revoked lease stays until it reaches the top of the
heap, so `heap_element_count` may be above `lease_count`. CPython's sets and
dicts shrink only when they are rebuilt; Go's maps never shrink.

**Differences from etcd.** There is no goroutine and no lock; the caller calls
`take_expired` and `take_checkpoints` twice a second. The caller must wait until an
expired lease is revoked (etcd keeps a channel of 96 bytes per lease for that). The set
of keys is created with the first key (etcd: with the lease). A promotion schedules one
checkpoint per lease; etcd may schedule two if it postponed the lease's expiry. This
package uses only the monotonic clock; etcd 3.4 orders its heap by the wall clock.
"""

from miniet.lease.errors import LeaseExpiredError, LeaseNotFoundError, NotPrimaryError
from miniet.lease.lessor import Lessor
from miniet.lease.statistics import LeaseStatistics

__all__ = [
    "LeaseExpiredError",
    "LeaseNotFoundError",
    "LeaseStatistics",
    "Lessor",
    "NotPrimaryError",
]
