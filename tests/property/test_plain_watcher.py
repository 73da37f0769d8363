"""The real watchers behave like the simplified version in `docs/internals.md`."""

from hypothesis import example, given
from hypothesis import strategies as st

from tests.property.machines import effort
from tests.repository.docs.examples import class_of_tour
from tests.support.settling import settle
from tests.support.stores import ETCD_3_6
from tests.support.watch_rig import Rig

PlainWatcher = class_of_tour("PlainWatcher")

STEPS = st.lists(
    st.tuples(
        st.sampled_from(["put", "watch", "read", "retry", "catch up", "compact"]),
        st.integers(0, 5),
    ),
    min_size=10,
    max_size=40,
)
"""Lists of (operation, number).

The number sets how many puts to make, how many revisions back to watch or compact, or
which client reads.
"""

NOTICE_WAITS_FOR_ROOM = [
    *(("put", 3), ("read", 0), ("retry", 0), ("compact", 0), ("catch up", 0)),
    *(("read", 0), ("catch up", 0)),
]


def revisions(batch):
    return [event.mod_revision for event in batch.events] if batch else []


def state_of(rig, client):
    (watcher,) = client.stream.watchers()
    outbox = [
        revisions(queued[2]) if isinstance(queued, tuple) else "canceled"
        for queued in client.stream.queued()
    ]
    kept = rig.watch.places.victims.get(watcher.outbox, {}).get(watcher)
    return watcher.state.value, outbox, revisions(kept)


@effort(80)
@given(STEPS, st.integers(1, 3), st.integers(1, 4))
@example(NOTICE_WAITS_FOR_ROOM, 1, 1)
def test_watchers_match_the_simplified_version_in_the_docs(steps, room, batch_max):
    rig = Rig(
        release=ETCD_3_6, buffer_responses_max=room, watch_batch_revisions_max=batch_max
    )
    now, compacted, plains = 1, 0, {}
    for step, number in [("watch", 0), *steps]:
        if step == "put":
            for _ in range(number + 1):
                now = rig.put(b"k")
                for plain in plains.values():
                    plain.notify(now)
        elif step == "watch":
            client, start = rig.client(), max(now + 1 - number, 2)
            client.create(b"k", start_revision=start)
            client.read()  # the `created` response
            plains[client] = PlainWatcher(start, now, room, batch_max)
        elif step == "read":
            client = list(plains)[number % len(plains)]
            client.read(1)
            del plains[client].outbox[:1]
        elif step == "retry":
            rig.watch.step_victims()
            for plain in plains.values():
                plain.retry(now)
        elif step == "catch up":  # one pass serves only some watchers, so repeat it
            settle(rig.watch.step_unsynced, "the unsynced watchers")
            for plain in list(plains.values()) * now:
                plain.catch_up(now, compacted)
        elif now - number > compacted:
            rig.compact(compacted := now - number)
        for client, plain in plains.items():
            assert state_of(rig, client) == (plain.state, plain.outbox, plain.kept)
