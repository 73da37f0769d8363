"""The tables in the docstring of `watchable_store` show what happens."""

import re

import pytest

from miniet.common.steps import finish
from tests.repository.docs.examples import ROOT
from tests.support.watch_rig import Rig

SOURCE = (ROOT / "miniet/watch/watchable_store.py").read_text("utf-8")
ROWS = [
    re.split(" {2,}", row) for row in re.findall(r"^    (\S.*\d) MiB$", SOURCE, re.M)
]


def span(batches):
    found = [event.mod_revision for batch in batches for event in batch.events]
    return f"{found[0]}-{found[-1]}" if len(found) > 1 else str(*found)


@pytest.mark.parametrize(
    ("rows", "last_state"),
    [(ROWS[:5], "synced"), (ROWS[:3] + ROWS[5:], "compacted")],
    ids=["reading", "compaction"],
)
def test_slow_client_behaves_as_the_docstring_tables_show(rows, last_state):
    """Each event stands for 1 MiB."""
    rig = Rig()
    rig.put_many(b"k", 99)
    client = rig.client()
    client.create(b"k")
    client.read()
    (watcher,) = client.stream.watchers()
    for after, state, *cells, held in rows:
        number = int(re.search(r"(\d+)\)?$|$", after)[1] or 0)
        if after.startswith("put"):
            rig.put_many(b"k", number - rig.store.current_revision)
        elif after.startswith("compact"):
            rig.compact(number)
        elif after.startswith("the client"):
            client.read(number)
            rig.watch.step_victims()
        else:
            finish(rig.watch.unsynced_steps())
        queued = list(client.stream.queued())
        outbox = span(each[2] for each in queued if isinstance(each, tuple))
        if not isinstance(queued[-1], tuple):
            outbox += f', "canceled: compacted at {queued[-1].compact_revision}"'
        kept = span(rig.watch.places.victims.get(watcher.outbox, {}).values())
        first = max(watcher.min_revision, rig.store.compact_revision)
        last = rig.store.current_revision
        unread = f"{first}-{last}" if first < last else str(last) * (first == last)
        found = [outbox, kept, unread * watcher.is_behind]
        assert (state, cells) == (watcher.state.value, [*filter(None, found)])
        assert int(held) == rig.watch.statistics().held_event_count
    assert watcher.state.value == last_state
