"""Liveness: with a healthy quorum, pending work finishes under sustained load.

A run has one or three members. Every sync takes 30 to 120 ms, and puts arrive faster
than that, so the driver always has another turn to do. Each member has a stalled backup
and a stalled watcher. Of three members, one is cut off or has a hung disk for a while.

Each of these must finish within `run.BOUND_S`: a physical compaction, the expiry of a
lease, a watcher's catch-up and live delivery, a large delete, and the catch-up of the
member that was away. Many watchers that resume together must become synced, and then
get one response per revision, in order. A renewed lease must not expire. Then a burst
of writes must not merge the responses of a client that keeps up, and resumed watchers
must overtake writers that never pause. A writer of an unwatched key must keep half of
its puts beside a large delete under 300 watchers, and beside endless reconnections.

    python -m tests.simulation --liveness --seconds 60

`planted.py` holds ways to starve that work, which these runs must find.
"""
