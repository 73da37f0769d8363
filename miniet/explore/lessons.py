"""The guided lessons. Each begins on a new server.

In the texts, `code` and **emphasis** are marked as in Markdown. The browser tests check
every figure that a text names against the drawing, and `tests/conformance/lessons`
checks the figures and statements about etcd on real etcds.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from miniet.explore.moments import Scene
from miniet.explore.rss import project
from miniet.explore.sandbox import CATCHUP_ENTRIES, SNAPSHOT_COUNT
from miniet.predict import Workload, profile_of
from miniet.releases import DEFAULT_RELEASE
from miniet.units import MIB

_READERS = (("watch", "stall", "resume", "close"), ("slow-range", "read"))
"""The actions on each kind of client that only reads."""


@dataclass(frozen=True, slots=True)
class Step:
    """One click of a lesson."""

    button: str
    actions: tuple[Mapping[str, str], ...]
    heading: str
    text: str
    """What the drawing shows after the actions; a blank line separates paragraphs."""
    focus: str
    """The box that the text is about: one of the diagram, `rss`, `members`, or
    the `graph` of `workload`."""
    revision: int | None = None
    """A revision to select."""
    member: str | None = None
    """A member to select."""
    is_reached: Callable[[Scene], bool] | None = None
    """Whether the effects that the text describes have arrived."""
    workload: Workload | None = None
    """A load that is too large to run. Its RSS is drawn in place of the diagram."""

    def describe(self) -> dict[str, Any]:
        """Return what the page needs, as JSON values."""
        names = ("button", "heading", "text", "focus", "revision")
        described = {name: getattr(self, name) for name in names}
        if load := self.workload:
            profile, flags = profile_of(DEFAULT_RELEASE), "default flags"
            if load.snapshot_count:
                flags = (
                    f"--snapshot-count={load.snapshot_count} "
                    f"--{profile.release.catch_up_flag}={load.catch_up}"
                )
            title = f"RSS of etcd {DEFAULT_RELEASE} with {flags}"
            described["projection"] = project(load, profile) | {"title": title}
        return described


@dataclass(frozen=True, slots=True)
class Lesson:
    """A question, and the steps that answer it."""

    title: str
    question: str
    text: str
    steps: tuple[Step, ...]
    process_count: int = 0
    """Members that run as processes; 0 for one server on a thread."""

    def allows(self, action: str) -> bool:
        """Return whether the texts stay true after an action of the user's."""
        used = {each["action"] for step in self.steps for each in step.actions}
        return action == "range" or any(
            action in kind and used.isdisjoint(kind) for kind in _READERS
        )

    def describe(self) -> dict[str, Any]:
        """Return what the page needs, as JSON values."""
        return {
            "title": self.title,
            "question": self.question,
            "text": self.text,
            "steps": [each.describe() for each in self.steps],
        }


def _has_read(event_count: int) -> Callable[[Scene], bool]:
    return lambda scene: scene.watch_clients[0]["event_count"] >= event_count


def _has_queued_all(scene: Scene) -> bool:
    (member,) = scene.members.values()
    watchers = member.inspection.watchers
    return watchers is not None and watchers.synced_count == 1


def _do(action: str, **fields: object) -> dict[str, str]:
    return {"action": action} | {name: str(value) for name, value in fields.items()}


_CASE = Workload(puts=1_000, key_size=3, value_size=MIB, compact=True, defragment=True)
_FIXED = replace(_CASE, snapshot_count=500, catch_up=100)
"""The two runs of `make demo`."""

_RAFT_LOG = Lesson(
    "Raft log",
    "Why does compaction not free the memory?",
    "The diagram shows the inside of a running etcd-compatible server. A write enters "
    "at the top, passes through the raft log, and is applied to the four structures "
    "below it. The graph simulates what `top` would show for a real etcd.\n\n"
    "Begin by overwriting one key with large values.",
    (
        Step(
            "Put foo 4 times, 1 MiB each",
            (_do("put", key="foo", size="1MiB", count=4),),
            "One key, eight copies",
            "Each put became an **entry** in the raft log and a **revision** in the "
            "backend. Both contain the whole value: 4 MiB on the heap, and 4 MiB in "
            "the backend's file.\n\nOnly the newest value is current. Compaction "
            "discards the others.",
            "raft_log",
        ),
        Step(
            "Compact",
            (_do("compact"),),
            "The old revisions are gone",
            "Compaction removed revisions 2 to 4 from the keyIndex and the backend. "
            "Their pages are now free, but still part of the file. RSS even rises, "
            "because compaction reads the mapped file.\n\nDefragmentation rewrites the "
            "file without the free pages.",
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
            "Put 8 tiny values",
            (_do("put", key="bar", size=1, count=8),),
            "Eight bytes freed 4 MiB",
            f"After more than {SNAPSHOT_COUNT} entries, this server takes a raft "
            f"snapshot and drops all but {CATCHUP_ENTRIES} entries before it. RSS has "
            "not fallen: they are garbage now, until Go's next collection.\n\nBy "
            "default, etcd keeps at least **5,000 entries**. With values of 1 MiB, "
            "that is 5 GiB of heap for a single key.",
            "raft_log",
        ),
        Step(
            "Scale up to 1,000 puts",
            (),
            "Why 2 GB, and not 1?",
            "This is etcd with default flags. Its raft log grows to 1 GiB, and every "
            "put also leaves temporary copies. **Go collects this garbage only when "
            "the heap has doubled** (`GOGC=100`), and keeps the freed pages. So RSS is "
            "about twice the live heap.\n\nCompaction reads the whole file, and "
            "defragmentation drops it. Neither frees any heap.",
            "graph",
            workload=_CASE,
        ),
        Step(
            "Apply the fix",
            (),
            "A short log keeps the heap small",
            "The load and the scale are the same, but the log now keeps only "
            f"{_FIXED.catch_up} entries for followers. It is truncated again and "
            "again, so **the live heap stops growing, and so does Go's goal**.\n\nWhat "
            "still grows is the mapped backend, until the defragmentation. The lesson "
            "Followers shows the price of a short log.",
            "graph",
            workload=_FIXED,
        ),
    ),
)

_INDEX = Lesson(
    "Index",
    "What is a generation?",
    "etcd never overwrites a value. Each change gets the next **revision**, a number "
    "that all keys share. The keyIndex records which revisions belong to which key.",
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
            "memory, so the client gets no response yet. The lesson Crash kills the "
            "server at each of these stages.",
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
            "Applied, but not in the file",
            "The put became revision 2, and the client has its response. The record "
            "is only in the backend's **open transaction**, which etcd commits every "
            "100 ms.",
            "backend",
            revision=2,
        ),
        Step(
            "Commit, then overwrite it 3 times",
            (_do("step"), _do("put", key="foo", size="1MiB", count=3)),
            "Every revision takes its own pages",
            "The file now has four records of 1 MiB. The backend is keyed by revision, "
            "so a put never replaces a record.\n\netcd's file would be a few MiB "
            "larger: each commit copies the last page of the tree, with its values.",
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
            "The server copied the remaining record into a new file of 1 MiB.\n\netcd "
            "**maps the whole file at once** after a defragmentation or a restart, so "
            "all of it counts toward RSS. These pages are page cache, which the kernel "
            "reclaims before it OOM-kills a process.",
            "backend",
        ),
    ),
)

_WATCHERS = Lesson(
    "Watchers and leases",
    "How can one watcher cause an OOM kill?",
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
            is_reached=_has_read(2),
        ),
        Step(
            "Advance the clock by 30 s",
            (_do("advance", seconds=30),),
            "Expiry is an ordinary write",
            "The server revoked the expired lease through the raft log. That left a "
            "tombstone for `job/b`, and the client received a DELETE event.",
            "leases",
            revision=4,
            is_reached=_has_read(3),
        ),
        Step(
            "Stall the client, and put 70 values",
            (_do("stall"), _do("put", key="job/c", size="16KiB", count=70)),
            "Events wait in the server's heap",
            "The client stopped reading, but writes never wait for it. Its events wait "
            "**in the watch stream's queue, each with its whole value**.\n\nA slow "
            "network or a frozen client does this. A Go program that only neglects its "
            "watch channel does not: etcd's client library keeps reading, and fills "
            "its own heap.",
            "watchers",
        ),
        Step(
            "Put 80 more",
            (_do("put", key="job/c", size="16KiB", count=80),),
            "A full queue makes a victim",
            "The queue holds 128 responses of any size: 2 MiB here, and 128 MiB with "
            "values of 1 MiB.\n\nThe watcher is now a **victim**: it keeps the one "
            "batch that did not fit, and gets no further events.",
            "watchers",
        ),
        Step(
            "Put 16 values of 1 MiB",
            (
                _do("put", key="job/c", size="1MiB", count=16),
                _do("put", key="other", size=1, count=10),  # truncates the raft log
            ),
            "The backlog waits in the backend",
            "The watcher still holds 2 MiB. The 16 MiB that it has missed are **only "
            "in the backend**, so its heap has stopped growing.\n\nThat lasts only as "
            "long as the client reads nothing at all.",
            "watchers",
        ),
        Step(
            "Let the client read 10 events",
            (_do("resume", count=10),),
            "Reading a little loads everything",
            "The queue had room, so the server read the backlog into the heap: "
            "**18 MiB instead of 2**.\n\netcd decodes the whole backlog at once, and "
            "queues up to 1,000 revisions per response, **whatever their size**. With "
            "values of 1 MiB, each response is 1 GiB. So one slow watcher, or one "
            "that starts at an old revision, can cause an OOM kill.",
            "watchers",
            is_reached=_has_queued_all,
        ),
        Step(
            "Resume the client",
            (_do("resume"),),
            "The watcher has caught up",
            "All 169 events have arrived, and the heap is free again.\n\nCompaction "
            "bounds the backlog: had those revisions been compacted, the server would "
            "have cancelled the watcher instead of reading them.",
            "watchers",
            is_reached=_has_read(169),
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
            "The backend's file holds all 16 values, and the raft log still has the "
            "last 10. Next, a client asks for all of them, but reads the response "
            "slowly.",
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
            "The heap is free, but RSS stays high",
            "The responses are gone, so a heap profile taken now does not explain the "
            "spike.\n\nRSS still shows it. The responses became **garbage**, and after "
            "a collection they are **freed heap**, which Go returns to the OS only "
            "gradually.",
            "rss",
        ),
        Step(
            "Advance the clock by 5 min",
            (_do("advance", seconds=300),),
            "Go returns the memory in minutes",
            "An idle Go program collects its garbage every two minutes, and then "
            "returns the freed pages to the OS.\n\nThe mapped backend is not Go's to "
            "return. The range has read those pages, and the kernel decides when to "
            "reclaim them.",
            "rss",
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

_FOLLOWERS = Lesson(
    "Followers",
    "Why not keep a log of ten entries?",
    "This is a cluster of three processes. The **leader** appends each write to its "
    "raft log and sends it to the **followers**. A write is committed once two of the "
    "three have it.\n\nSelect a member to see its structures.",
    (
        Step(
            "Put 3 values of 1 MiB",
            (
                _do("put", key="bar", size=1, count=6),  # passes the first truncation
                _do("put", key="foo", size="1MiB", count=3),
            ),
            "Every member holds every value",
            "Each of the three logs holds the 3 MiB, and so does each backend. "
            "Followers keep their log too, because any of them may become the leader."
            "\n\nMore members add fault tolerance. They do not divide the memory.",
            "members",
            member="infra1",
        ),
        Step(
            "Pause infra3, and put 2 more",
            (
                _do("pause", member="infra3"),
                _do("put", key="foo", size="1MiB", count=2),
            ),
            "A follower falls behind",
            "The other two members are a majority, so writes go on. The leader knows "
            "that `infra3` is **2 entries behind**, and still has both in its log.",
            "members",
            member="infra1",
        ),
        Step(
            "Resume infra3",
            (_do("unpause", member="infra3"),),
            "It catches up from the leader's log",
            "The leader sent only the two missing entries, straight from memory. "
            "**That is why it keeps entries that it has already applied.** It never "
            "reads them back from its WAL for a follower.",
            "members",
            member="infra3",
        ),
        Step(
            "Pause infra3, and put 16 bytes",
            (_do("pause", member="infra3"), _do("put", key="bar", size=1, count=16)),
            "The log is truncated past the follower",
            "Those were 16 puts of one byte. Truncation does not wait for a "
            "follower: it keeps a fixed number of "
            f"**catch-up entries**, here {CATCHUP_ENTRIES}, before its last raft "
            "snapshot.\n\nThe next entry that `infra3` needs is no longer in the "
            "leader's log.",
            "members",
            member="infra1",
        ),
        Step(
            "Resume infra3",
            (_do("unpause", member="infra3"),),
            "The price of a short log",
            "`infra3` missed 16 bytes, and was sent **the whole database**, with all "
            "5 MiB of values. In production, such a snapshot is gigabytes of disk and "
            "network I/O. Until 30 s after it, the leader does not truncate its log."
            "\n\nAt 1,000 writes a second, ten entries cover an outage of 10 ms. "
            "etcd's 5,000 cover 5 s.",
            "members",
            member="infra3",
        ),
    ),
    process_count=3,
)

_CRASH_AND_START = (_do("kill", member="infra1"), _do("start", member="infra1"))
_CRASH = Lesson(
    "Crash",
    "What survives a crash, and what does a restart cost?",
    "This member is a process of its own. Stop a put at each of its three stages, kill "
    "the process with SIGKILL, and start it again.",
    (
        Step(
            "Stop a put before the WAL",
            (_do("step", key="one", size="64KiB"),),
            "Stage 1: only in memory",
            "The put of `one` is an **unstable** entry. Its client is still waiting.",
            "raft_log",
        ),
        Step(
            "Kill and restart",
            _CRASH_AND_START,
            "The put is lost",
            "`one` was never on disk, and a new entry has taken its index. No promise "
            "is broken, because its client had no response.\n\nRSS has risen: etcd "
            "grows its file in steps of 16 MiB, and a restart maps all of it.",
            "raft_log",
        ),
        Step(
            "Stop a put before it is applied",
            (_do("step", key="two", size="64KiB"), _do("step")),
            "Stage 2: in the WAL",
            "The put of `two` is **committed**, but has no revision yet. This client "
            "is still waiting too.",
            "raft_log",
        ),
        Step(
            "Kill and restart",
            _CRASH_AND_START,
            "The put survives",
            "The restart read `two` from the WAL and applied it.\n\nBoth clients saw "
            "the same error. **A write that fails with a timeout or a lost connection "
            "may still take effect.**",
            "backend",
            revision=2,
        ),
        Step(
            "Stop a put before the backend commits",
            (_do("step", key="three", size="64KiB"), _do("step"), _do("step")),
            "Stage 3: acknowledged, but not in the file",
            "This client has its response. `three` is in the WAL, but the backend has "
            "it only in its **open transaction**, in memory.",
            "backend",
            revision=3,
        ),
        Step(
            "Kill and restart",
            _CRASH_AND_START,
            "The WAL repairs the backend",
            "The open transaction was lost. The backend stores the index of its last "
            "applied entry, so the restart applied the later ones again, and `three` "
            "got the same revision.",
            "backend",
            revision=3,
        ),
        Step(
            "Put 6 MiB, and age a lease",
            (
                _do("lease", key="lock", size=1, seconds=60),
                _do("lease", key="session", size=1, seconds=600),
                _do("put", key="foo", size="1MiB", count=6),
                _do("compact"),
                _do("advance", seconds=50),
            ),
            "One more crash",
            "The raft log holds 6 MiB of values, although five of the six are "
            "compacted. The lease of `lock` has 10 of its 60 seconds left.\n\nWill a "
            "restart free the memory?",
            "leases",
        ),
        Step(
            "Kill and restart",
            _CRASH_AND_START,
            "Memory is high right after a restart",
            "The restart **refilled the raft log from the WAL** with every entry since "
            "the last raft snapshot: by default up to 10,000, and 100,000 before etcd "
            "3.6.\n\netcd also **maps its whole file**, 16 MiB with its unused "
            "end, and reads every record to rebuild the keyIndex. So an OOM-killed "
            "member can be killed again as it starts.",
            "rss",
        ),
        Step(
            "Advance the clock by 30 s",
            (_do("advance", seconds=30),),
            "The lease outlives its TTL",
            "`lock` should have expired 20 s ago. Only a lease's TTL is on disk, and "
            "not its remaining time, so **a restart or a new leader starts every TTL "
            "again**, unless lease checkpoints are enabled.",
            "leases",
        ),
    ),
    process_count=1,
)

LESSONS = {
    "raft-log": _RAFT_LOG,
    "index": _INDEX,
    "backend": _BACKEND,
    "watchers": _WATCHERS,
    "range": _RANGE,
    "followers": _FOLLOWERS,
    "crash": _CRASH,
}
