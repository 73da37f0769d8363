"""The guided lessons. Each begins on a new server.

In the texts, `code` and **emphasis** are marked as in Markdown. The browser tests check
every figure that a text names against the drawing.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from miniet.explore.sandbox import CATCHUP_ENTRIES, SNAPSHOT_COUNT


@dataclass(frozen=True, slots=True)
class Step:
    """One click of a lesson."""

    button: str
    actions: tuple[Mapping[str, str], ...]
    heading: str
    text: str
    """What the drawing shows after the actions; a blank line separates paragraphs."""
    focus: str
    """The box of the drawing that the text is about."""
    revision: int | None = None
    """A revision to select."""
    event_count: int = 0
    """The text is true once the watch client has received this many events."""


@dataclass(frozen=True, slots=True)
class Lesson:
    """A question, and the steps that answer it."""

    title: str
    question: str
    text: str
    steps: tuple[Step, ...]


def _do(action: str, **fields: object) -> dict[str, str]:
    return {"action": action} | {name: str(value) for name, value in fields.items()}


_RAFT_LOG = Lesson(
    "Raft log",
    "Why does compaction not free the memory?",
    "The diagram shows the inside of a running etcd-compatible server. A write enters "
    "at the top, passes through the raft log, and is applied to the four structures "
    "below it.\n\nBegin by overwriting one key with large values.",
    (
        Step(
            "Put foo 4 times, 1 MiB each",
            (_do("put", key="foo", size="1MiB", count=4),),
            "One key, eight copies",
            "Each put became an **entry** in the raft log and a **revision** in the "
            "backend. Both contain the whole value: 4 MiB on the heap, and 4 MiB in "
            "the database file.\n\nOnly the newest value is current. Compaction "
            "discards the others.",
            "raft_log",
        ),
        Step(
            "Compact",
            (_do("compact"),),
            "The old revisions are gone",
            "Compaction removed revisions 2 to 4 from the key index and the backend. "
            "Their pages are now free, but still part of the file.\n\nDefragmentation "
            "rewrites the file without the free pages.",
            "backend",
        ),
        Step(
            "Defragment",
            (_do("defragment"),),
            "Why is the memory still there?",
            "The file shrank to 1 MiB, but **the raft log still holds all four "
            "values**. It keeps recent entries so that a lagging follower can catch "
            "up, and neither compaction nor defragmentation touches it.\n\nThe log is "
            "truncated by the number of entries, whatever their size. Only more writes "
            "push the old ones out.",
            "raft_log",
        ),
        Step(
            "Put 5 tiny values",
            (_do("put", key="bar", size=1, count=5),),
            "Five bytes freed 4 MiB",
            f"After more than {SNAPSHOT_COUNT} entries, this server takes a raft "
            f"snapshot and drops all but {CATCHUP_ENTRIES} entries before it.\n\nBy "
            "default, etcd keeps at least **5,000 entries**. With values of 1 MiB, "
            "that is 5 GiB of heap for a single key.",
            "raft_log",
        ),
    ),
)

_INDEX = Lesson(
    "Index",
    "What is a generation?",
    "etcd never overwrites a value. Each change gets the next **revision**, a number "
    "that all keys share. The key index records which revisions belong to which key.",
    (
        Step(
            "Put foo, bar and foo",
            tuple(_do("put", key=key, size="64KiB") for key in ("foo", "bar", "foo")),
            "The index holds numbers, not values",
            "`foo` has revisions 2 and 4, and `bar` has revision 3. A read finds the "
            "revision in the index, then fetches its value from the backend.\n\n"
            "Revision 2 is selected. Click any other revision to see its copies.",
            "index",
            revision=2,
        ),
        Step(
            "Delete foo",
            (_do("delete", key="foo"),),
            "A delete adds a tombstone",
            "Nothing was removed. Revision 5 is a **tombstone**, which marks the key "
            "as deleted from then on. A read at revision 4 still finds the old value.",
            "index",
        ),
        Step(
            "Put foo again",
            (_do("put", key="foo", size="64KiB"),),
            "A generation is one life of a key",
            "A **generation** lists a key's revisions from its creation to its "
            "tombstone. `foo` now has two: the closed one with 2, 4 and 5, and a new "
            "one that begins with 6.\n\nThe key's `version` starts again at 1.",
            "index",
        ),
        Step(
            "Compact",
            (_do("compact"),),
            "Compaction drops closed generations",
            "The first generation of `foo` is gone, with its three backend records. "
            "`bar` keeps revision 3, which is old but still its current value.\n\n"
            "Without compaction, the index grows with every write and every delete.",
            "index",
        ),
    ),
)

_BACKEND = Lesson(
    "Backend",
    "When does a value reach the file, and when does it leave?",
    "The backend is a B+ tree in a memory-mapped file. Follow one put there in slow "
    "motion: the server pauses at each stage.",
    (
        Step(
            "Propose a put",
            (_do("step", key="foo", size="1MiB"),),
            "First, the entry is unstable",
            "The put is an **unstable** entry of the raft log: it exists only in "
            "memory. A crash now would lose it, so the client gets no response yet.",
            "raft_log",
        ),
        Step(
            "Write it to the WAL",
            (_do("step"),),
            "Committed, but not applied",
            "The entry is in the write-ahead log (WAL) on disk. Once a majority of "
            "members has it there, it is **committed**; this cluster has one member."
            "\n\nIt has no revision yet, and the backend is still empty.",
            "raft_log",
        ),
        Step(
            "Apply it",
            (_do("step"),),
            "Visible, but not in the file",
            "The put became revision 2, and the client has its response. The record "
            "is only in the backend's **open transaction**, which etcd commits every "
            "100 ms. After a crash, it would be replayed from the WAL.",
            "backend",
            revision=2,
        ),
        Step(
            "Commit, then overwrite it 3 times",
            (_do("step"), _do("put", key="foo", size="1MiB", count=3)),
            "Every revision takes its own pages",
            "The file now has four records of 1 MiB. The backend is keyed by revision, "
            "so a put never replaces a record.",
            "backend",
        ),
        Step(
            "Compact",
            (_do("compact"),),
            "Compaction frees pages, not space",
            "3 MiB of pages are **free**. New writes reuse them, but the file does "
            "not shrink, and they still count toward the storage quota.",
            "backend",
        ),
        Step(
            "Defragment",
            (_do("defragment"),),
            "Only defragmentation shrinks the file",
            "The server copied the remaining record into a new file of 1 MiB.\n\nThe "
            "file's pages count toward RSS once they are read. They are page cache, "
            "which the kernel reclaims before it OOM-kills a process.",
            "backend",
        ),
    ),
)

_WATCHERS = Lesson(
    "Watchers and leases",
    "Where do a slow watcher's events wait?",
    "A **watcher** receives every change of some keys. A **lease** deletes its keys "
    "when it expires. This server's clock stands still until you advance it.",
    (
        Step(
            "Watch job/*, and put two leased keys",
            (
                _do("watch", key="job/", prefix="on"),
                _do("lease", key="job/a", size="1KiB", seconds=60),
                _do("lease", key="job/b", size="1KiB", seconds=30),
            ),
            "The next lease to expire is on top",
            "Leases wait in a heap that is ordered by expiry, so the server checks "
            "only the first.\n\nThe watcher is **synced**: its client has read both "
            "events, and its queue is empty.",
            "leases",
            event_count=2,
        ),
        Step(
            "Advance the clock by 30 s",
            (_do("advance", seconds=30),),
            "Expiry is an ordinary write",
            "The server revoked the expired lease through the raft log. That left a "
            "tombstone for `job/b`, and the client received a DELETE event.",
            "leases",
            revision=4,
            event_count=3,
        ),
        Step(
            "Stall the client, and put 70 values",
            (_do("stall"), _do("put", key="job/c", size="16KiB", count=70)),
            "Events wait in the server's heap",
            "The client stopped reading, but writes never wait for it. The first few "
            "events filled the connection's buffers. The others wait **in the watch "
            "stream's queue, each with its whole value**.",
            "watchers",
        ),
        Step(
            "Put 80 more",
            (_do("put", key="job/c", size="16KiB", count=80),),
            "A full queue makes a victim",
            "The queue holds 128 responses. The watcher is now a **victim**: it keeps "
            "the one batch that did not fit, and gets no further events.\n\nLater "
            "changes wait **only in the backend**, so the heap stops growing. With "
            "values of 1 MiB, this one stream would hold 129 MiB.",
            "watchers",
        ),
        Step(
            "Resume the client",
            (_do("resume"),),
            "The watcher catches up",
            "The client read the queue and the victim batch. The watcher was then "
            "**unsynced** while it read the rest from the backend, and is synced "
            "again. All 153 events arrived.\n\nHad those revisions been compacted, the "
            "server would have cancelled the watcher.",
            "watchers",
            event_count=153,
        ),
    ),
)

_RANGE = Lesson(
    "Expensive range",
    "How can reads exhaust the memory?",
    "A range request reads all keys with a prefix, as a Kubernetes list does. It "
    "stores nothing, yet it is a common cause of OOM kills.",
    (
        Step(
            "Put 16 keys of 256 KiB",
            (_do("put", key="pod/", prefix="on", size="256KiB", count=16),),
            "4 MiB of data",
            "The values are in the backend's file, where they need no heap. Next, a "
            "client asks for all of them, but reads the response slowly.",
            "backend",
        ),
        Step(
            "List them with a slow client",
            (_do("slow-range", key="pod/", prefix="on"),),
            "The response is a full copy",
            "The server copied every value into **one response on the heap**, and "
            "keeps its 4 MiB until the client has read it.",
            "server",
        ),
        Step(
            "Add 3 more clients",
            (_do("slow-range", key="pod/", prefix="on", count=3),),
            "Each client gets its own copy",
            "The same 4 MiB of data now takes **16 MiB** of heap. While it encodes a "
            "response, etcd briefly needs twice as much.",
            "server",
        ),
        Step(
            "Let the clients read",
            (_do("read"),),
            "The spike leaves no trace",
            "The responses are gone, and no structure has changed. That is why a "
            "heap profile taken after the spike does not explain it.",
            "server",
        ),
        Step(
            "List again, with a limit of 2",
            (_do("slow-range", key="pod/", prefix="on", count=4, limit=2),),
            "Pagination bounds the memory",
            "The four clients now hold **2 MiB** instead of 16. Each asks for the next "
            "page only after it has read this one, so the memory depends on the page "
            "size and not on the amount of data.",
            "server",
        ),
    ),
)

LESSONS = {
    "raft-log": _RAFT_LOG,
    "index": _INDEX,
    "backend": _BACKEND,
    "watchers": _WATCHERS,
    "range": _RANGE,
}
