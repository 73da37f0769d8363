"""The guided lessons. Each begins on a new server.

In the texts, `code` and **emphasis** are marked as in Markdown. The browser tests check
every number that a text names against the drawing, and `tests/conformance/lessons`
checks the numbers and statements about etcd on real etcds.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from miniet.tools.explore.moments import Scene
from miniet.tools.explore.projection import Settings, project
from miniet.tools.explore.sandbox import CATCHUP_ENTRIES, SNAPSHOT_COUNT

_READERS = (("watch", "stall", "resume", "close"), ("slow-range", "read"))
"""The names of the read-only actions, in two groups: those that control watchers, and
those that control slow range requests."""


@dataclass(frozen=True, slots=True)
class Step:
    """One step of a lesson, run by one button click."""

    button: str
    actions: tuple[Mapping[str, str], ...]
    heading: str
    text: str
    """Explains the drawing after the actions. A blank line separates paragraphs."""
    focus: str
    """The part of the page that the text is about.

    The value is `table`, `controls`, or the name of a box in the diagram. A step with
    `settings` can also use `graph` or `heap`, the two views of its simulated workload.
    """
    boxes: str = ""
    """The diagram's boxes to show from this step on; empty for no change. See
    `Lesson.boxes`."""
    revision: int | None = None
    """The revision that the page selects at this step, if any."""
    member: str | None = None
    """A member to select."""
    is_reached: Callable[[Scene], bool] | None = None
    """Returns whether the effects that the text describes are visible yet."""
    settings: Settings | None = None
    """If set, a workload that is too large to run. The page draws its predicted RSS
    instead of the diagram of the server."""
    table: tuple[tuple[str, ...], ...] = ()
    """A heading and rows to show in place of the diagram."""

    def describe(self) -> dict[str, Any]:
        """Return what the page needs, as JSON values."""
        names = ("button", "heading", "text", "focus", "boxes", "revision", "table")
        described = {name: getattr(self, name) for name in names}
        if self.settings:
            described["projection"] = project(self.settings)
        return described


@dataclass(frozen=True, slots=True)
class Lesson:
    """A question, and the steps that answer it."""

    title: str
    question: str
    text: str
    boxes: str
    """The names of the boxes to show first, separated by spaces.

    A name is a field of `Inspection`, such as `raft_log` or `disk`, or is `server`,
    `rss` or `files` (the members' files).
    """
    steps: tuple[Step, ...]
    process_count: int = 0
    """The number of members that run as processes; 0 for one server on a thread."""

    def allows(self, action: str) -> bool:
        """Return whether the lesson's texts stay true after the user runs `action`."""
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
            "boxes": self.boxes,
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


_CASE, _FIXED = Settings(), Settings(catch_up=100)
"""The settings of the two runs of `make demo`: `_CASE` has the default flags, and
`_FIXED` keeps only 100 catch-up entries."""

_RAFT_LOG = Lesson(
    "Raft log",
    "Why does compaction not free the memory?",
    "This is the inside of a running etcd-compatible server. Each write is appended to "
    "the **raft log**, in memory, and then applied to the **backend**, a file."
    "\n\nThe log's first four entries are from the startup. Now overwrite one key with "
    "large values.",
    "raft_log backend",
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
            "Compaction removed revisions 2 to 4 from the backend. Their pages are "
            "now free, but still part of the file.\n\nDefragmentation rewrites the "
            "file without the free pages.",
            "backend",
        ),
        Step(
            "Defragment",
            (_do("defragment"),),
            "Why is the memory still there?",
            "The file shrank to 1 MiB, but **the raft log still holds all four "
            "values**. It keeps recent entries so that a lagging follower can catch "
            "up, and neither compaction nor defragmentation touches it.",
            "raft_log",
        ),
        Step(
            "Look at RSS",
            (),
            "What top would show",
            "The graph simulates etcd's **RSS**, its memory in `top`, over these "
            "steps. The puts raised it by far more than 4 MiB, mostly with temporary "
            "copies, and it has hardly fallen since.",
            "rss",
            "raft_log rss",
        ),
        Step(
            "Put 8 tiny values",
            (_do("put", key="bar", size=1, count=8),),
            "Eight bytes freed 4 MiB",
            f"After more than {SNAPSHOT_COUNT} entries of any size, this server saves "
            "a **raft snapshot**: a small record that all entries so far are applied. "
            f"Of those, it keeps the last {CATCHUP_ENTRIES}: here #11 to #13. The "
            "others are garbage until Go's next collection, so RSS has not fallen.\n\n"
            "By default, etcd keeps at least **5,000 entries**. With values of 1 MiB, "
            "that is 5 GiB.",
            "raft_log",
        ),
        Step(
            "Scale up to 1,000 puts",
            (),
            "1 GiB of log, 2.0 GiB of RSS",
            "With etcd's default flags, the raft log keeps all 1,000 values. They are "
            "**live heap**: memory that is still in use.\n\nThe top layer is the "
            "backend's file. Compaction reads all its pages into memory, and "
            "defragmentation replaces it with a small one. **Neither frees heap.**"
            "\n\nSo what are the two grey layers?",
            "graph",
            settings=_CASE,
        ),
        Step(
            "Look at the heap",
            (),
            "Why is RSS twice the live heap?",
            "Every put leaves temporary copies, the garbage. **Go collects it only "
            "when the heap nears twice the live heap** (`GOGC=100`). That is the "
            "dashed goal, and each sawtooth is one cycle."
            "\n\nGo keeps the **freed heap**, because the next cycle fills it again. "
            "So RSS follows the goal: 1 GiB of live heap, and almost as much garbage "
            "and freed heap.",
            "heap",
            settings=_CASE,
        ),
        Step(
            "Apply the fix",
            (),
            "A short log keeps the heap small",
            "The load and the scale are the same, but the log now keeps only "
            f"{_FIXED.catch_up} entries for followers. etcd 3.6 truncates it every "
            "100 entries (older releases, at the snapshot count), so **the live heap "
            "stays at 100 to 200 MiB**, and Go's goal at twice that."
            "\n\nWhat still grows is the mapped backend, until the "
            "defragmentation. The lesson Followers shows the price of a short log.",
            "graph",
            settings=_FIXED,
        ),
        Step(
            "Try your own settings",
            (),
            "Which setting shrinks which layer?",
            "Catch-up entries bound the raft log, `GOGC` the garbage, and "
            "compaction the backend.\n\nNow set a limit of 2 GiB, and raise "
            "`GOGC`. **Go does not see that limit** unless you also set `GOMEMLIMIT`, "
            "so garbage alone can cause an OOM kill.",
            "controls",
        ),
    ),
)

_INDEX = Lesson(
    "keyIndex",
    "What is a generation?",
    "etcd never overwrites a value. Each change gets the next **revision**, a number "
    "that all keys share. The keyIndex records which revisions belong to which key, "
    "and the backend stores their values. etcd keeps one keyIndex per key, in a B-tree "
    "called **treeIndex**.",
    "index backend",
    (
        Step(
            "Put foo, bar and foo",
            tuple(_do("put", key=key, size="64KiB") for key in ("foo", "bar", "foo")),
            "The keyIndex holds numbers, not values",
            "`foo` has revisions 2 and 4, and `bar` has revision 3. A read finds the "
            "revision in the keyIndex, then fetches its value from the backend.\n\n"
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
            "one that begins with 6.\n\nIts record, selected here, has `version` 1 "
            "and `create_revision` 6. Select revision 4 to compare: both fields start "
            "again with each generation.",
            "index",
            revision=6,
        ),
        Step(
            "Compact",
            (_do("compact"),),
            "Compaction drops closed generations",
            "The first generation of `foo` is gone, with its three backend records. "
            "`bar` keeps revision 3, which is old but still its current value.\n\n"
            "Without compaction, the keyIndex grows with every write and every delete. "
            "At 17 bytes a revision, the traced size hardly shows these few.",
            "index",
        ),
        Step(
            "Put foo 5 times, and wait a day",
            (
                _do("put", key="foo", size="64KiB", count=5),
                _do("advance", seconds=86_400),
            ),
            "Who compacts? By default, nobody",
            "A day later, all six revisions of `foo` are still there. **By default, "
            "etcd never compacts by itself**, so the backend grows until its quota of "
            "2 GiB stops all puts.\n\n`--auto-compaction-retention=1h` keeps only "
            "the last hour or two. In Kubernetes, the API server compacts every five "
            "minutes. Neither shrinks the file: that takes a defragmentation.",
            "index",
        ),
    ),
)

_BACKEND = Lesson(
    "Backend",
    "When does a value reach the file, and when does it leave?",
    "The backend is **boltdb** (bbolt): a B+ tree in a file that etcd maps into memory "
    "with **mmap**. Look at etcd's files first, and then follow one put there in slow "
    "motion.",
    "backend",
    (
        Step(
            "Look at the disk",
            (),
            "Why does an empty etcd take 128 MB?",
            "The **write-ahead log** (WAL) stores each entry of the raft log on disk, "
            "in segments of 64 MB. etcd **preallocates two**: the current segment, "
            "and the next one as a `.tmp` file. Although almost empty, they take "
            "128 MB, or 122 MiB.\n\n`db` is the backend's file. It holds the keys and "
            "values of all revisions, and the leases and users.",
            "disk",
            "backend disk",
        ),
        Step(
            "Propose a put",
            (_do("step", key="foo", size="1MiB"),),
            "First, the entry is unstable",
            "The put is an **unstable** entry of the raft log: it exists only in "
            "memory, so the client gets no response yet. The lesson Crash kills the "
            "server at each of these stages.",
            "raft_log",
            "raft_log backend disk",
        ),
        Step(
            "Write it to the WAL",
            (_do("step"),),
            "Committed, but not applied",
            "The entry is now in the WAL on disk. Once a majority of members has it "
            "there, it is **committed**; this cluster has one member."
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
            "so a put never replaces a record.\n\netcd's `db` is larger than that: "
            "each commit copies the last page of the tree, with its values.",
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
            "Compare the sizes of db",
            (),
            "Why do ls and etcdctl disagree?",
            "`ls` shows 16 MiB, because etcd **extends the file up to 16 MiB ahead** "
            "of its data. That unused end takes no disk space yet.\n\n"
            "`etcdctl endpoint status` leaves it out. Its DB SIZE counts every page "
            "that was ever written, free or not. The part **in use** also leaves out "
            "the free pages, and is about what a defragmentation would keep.",
            "disk",
            "backend disk",
        ),
        Step(
            "Defragment",
            (_do("defragment"),),
            "Only now does the file shrink",
            "The server copied the record into a new file: 2 MiB in etcd, "
            "with its unused end.\n\netcd "
            "**maps the whole file at once** after a defragmentation or a restart, so "
            "all of it counts toward RSS. These pages are page cache, which the kernel "
            "reclaims before it OOM-kills a process.\n\nThe copying also needs heap, "
            "so RSS can even rise.",
            "backend",
            "backend disk rss",
        ),
        Step(
            "Put 8 tiny values",
            (_do("put", key="bar", size=1, count=8),),
            "What is in a .snap file?",
            f"After more than {SNAPSHOT_COUNT} entries (`--snapshot-count`), the "
            "server has saved a **raft snapshot** as a `.snap` file. It has the "
            "number of the last entry that it covers, and the members, but **no keys "
            "or values**: those are in `db`. So it takes a few KiB, and is no backup."
            "\n\nIt tells a restart where to begin reading the WAL. (These puts also "
            "made etcd extend `db` by 16 MiB again.)",
            "disk",
            "raft_log backend disk",
        ),
        Step(
            "Look at the WAL",
            (),
            "When is a WAL file deleted?",
            "The raft log has dropped the four large values, but the WAL still has "
            "them. Neither compaction nor defragmentation changes it.\n\nEvery 30 s, "
            "etcd deletes old segments, but only those that **end before the last raft "
            "snapshot**, and it **keeps the newest five** (`--max-wals`). So the WAL "
            "of a busy etcd takes 384 MB or more, with the `.tmp` file.",
            "disk",
        ),
    ),
)

_WATCHERS = Lesson(
    "Watchers and leases",
    "How can one watcher cause an OOM kill?",
    "A **watcher** receives every change of some keys. A **lease** deletes its keys "
    "when it expires. This server's clock stands still until you advance it.",
    "leases watchers",
    (
        Step(
            "Watch job/*, and put two leased keys",
            (
                _do("watch", key="job/", prefix="on"),
                _do("lease", key="job/a", size="1KiB", seconds=60),
                _do("lease", key="job/b", size="1KiB", seconds=30),
            ),
            "The next lease to expire is on top",
            "Leases wait in a priority queue, the lease heap, so the server checks "
            "only the first.\n\nThe watcher is **synced**: each event goes straight "
            "into its queue. The client has read both, so the queue is empty.",
            "leases",
            "server leases watchers",
            is_reached=_has_read(2),
        ),
        Step(
            "Advance the clock by 30 s",
            (_do("advance", seconds=30),),
            "Expiry is an ordinary write",
            "The server revoked the expired lease through the raft log. That left a "
            "tombstone for `job/b`, and the client received a DELETE event.",
            "leases",
            "server backend leases watchers",
            revision=4,
            is_reached=_has_read(3),
        ),
        Step(
            "Stall the client, and put 70 values",
            (_do("stall"), _do("put", key="job/c", size="16KiB", count=70)),
            "Events wait in the server's heap",
            "The client stopped reading, but writes never wait for it. A few events "
            "fit into the connection's buffers. The others wait "
            "**in the watch stream's queue, each with its whole value**.\n\nA slow "
            "network or a frozen client does this. A Go program that only neglects its "
            "watch channel does not: etcd's client library keeps reading, and fills "
            "its own heap.",
            "watchers",
            "server watchers",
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
            "Put 64 values of 512 KiB",
            (
                # These puts leave freed heap. The watcher's backlog must be larger than
                # that, or reading it would not raise RSS.
                *[_do("put", key="job/c", size="512KiB", count=32)] * 2,
                _do("put", key="other", size=1, count=16),  # truncates the raft log
            ),
            "The backlog waits in the backend",
            "The watcher still holds 2 MiB. The 32 MiB that it has missed are **only "
            "in the backend**, so its heap has stopped growing. (Tiny puts of "
            "`other` have pushed them out of the raft log.)\n\nThat lasts only as "
            "long as the client reads nothing at all.",
            "watchers",
            "server backend watchers",
        ),
        Step(
            "Let the client read 10 events",
            (_do("resume", count=10),),
            "Reading a little loads everything",
            "The queue had room, so the server read the backlog into the heap: "
            "**34 MiB instead of 2**. RSS jumps with it."
            "\n\netcd decodes the whole backlog at once, and "
            "queues up to 1,000 revisions per response, **whatever their size**. With "
            "values of 1 MiB, each response is 1 GiB. So one slow watcher, or one "
            "that starts at an old revision, can cause an OOM kill.",
            "watchers",
            "watchers rss",
            is_reached=lambda scene: _has_read(13)(scene) and _has_queued_all(scene),
        ),
        Step(
            "Resume the client",
            (_do("resume"),),
            "The watcher has caught up",
            "All 217 events have arrived, and the watcher holds nothing. Its backlog "
            "is now garbage, so **RSS stays high**.\n\nCompaction "
            "bounds the backlog: had those revisions been compacted, the server would "
            "have canceled the watcher instead of reading them.",
            "rss",
            is_reached=_has_read(217),
        ),
    ),
)

_RANGE = Lesson(
    "Expensive range",
    "How can reads exhaust the memory?",
    "A range request reads all keys with a prefix, as a Kubernetes list does. It "
    "stores nothing, yet it is a common cause of OOM kills. The gRPC server builds "
    "its response from the backend.",
    "server backend",
    (
        Step(
            "Put 16 keys of 256 KiB",
            (_do("put", key="pod/", prefix="on", size="256KiB", count=16),),
            "4 MiB of data",
            "The backend's file holds all 16 values. Next, a client asks for all of "
            "them, but reads the response slowly.",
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
            "server rss",
        ),
        Step(
            "Advance the clock by 5 min",
            (_do("advance", seconds=300),),
            "Go returns the memory in minutes",
            "An idle Go program collects its garbage every two minutes, and returns "
            "most of the freed pages to the OS after the second collection."
            "\n\nThe mapped backend is not Go's to "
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
    "three have it.\n\nEach row shows a member's raft log and its size. Select a "
    "member to see its structures.",
    "raft_log",
    (
        Step(
            "Put 6 tiny and 3 large values",
            (
                # These small puts take the raft log past its first truncation.
                _do("put", key="bar", size=1, count=6),
                _do("put", key="foo", size="1MiB", count=3),
            ),
            "Every member holds every value",
            "Each of the three logs holds the 3 MiB, and so does each backend. "
            "Followers keep their log too, because any of them may become the leader."
            "\n\nMore members add fault tolerance. They do not divide the memory.",
            "members",
            "raft_log backend",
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
            "Those were 16 puts of one byte. The leader does not wait for a "
            "follower: it keeps a fixed number of "
            f"**catch-up entries**, here {CATCHUP_ENTRIES}, up to its last raft "
            "snapshot.\n\nThe red entries, which `infra3` needs next, are no longer "
            "in the leader's log.",
            "members",
            member="infra1",
        ),
        Step(
            "Resume infra3",
            (_do("unpause", member="infra3"),),
            "The price of a short log",
            "`infra3` missed 16 bytes, and was sent **the whole backend**, with all "
            "5 MiB of values. Its log begins again from there. In production, such a "
            "transfer is gigabytes of disk and network I/O. Until 30 s after it, the "
            "leader does not truncate its log."
            "\n\nAt 1,000 writes a second, ten entries cover an outage of 10 ms. "
            "etcd's 5,000 cover 5 s.",
            "members",
            member="infra3",
        ),
        Step(
            "Compact",
            (_do("compact"),),
            "Every member compacts",
            "A compaction is an entry in the raft log, so all three members apply it. "
            "Each now has free pages in **its own file**.\n\nEach bar is the DB SIZE "
            "that `etcdctl endpoint status` would report, simulated to within a MiB or "
            "two. Only the filled part is in use.",
            "members",
            "files",
            member="infra2",
        ),
        Step(
            "Defragment infra2",
            (_do("defragment", member="infra2"),),
            "Why do the members' sizes differ?",
            "**Defragmentation is not replicated.** It rewrote only the file of "
            "`infra2`. The members have the same keys and revisions, but each has its "
            "own pages, so `endpoint status` reports different sizes.\n\nA member "
            "serves no reads or writes while it defragments, so do one at a time.",
            "members",
            member="infra2",
        ),
    ),
    process_count=3,
)

_KILL, _START = _do("kill", member="infra1"), _do("start", member="infra1")
_SUMMARY = (
    ("Part", "What it holds", "What frees it"),
    (
        "Raft log",
        "Recent writes, with their values",
        "Lower --snapshot-catchup-entries and --snapshot-count",
    ),
    ("keyIndex", "Every key, and its revision numbers", "Compaction, off by default"),
    ("Backend", "The value of every revision", "Compaction, then defragmentation"),
    ("Leases", "Every lease, and its keys", "Expiry or revocation"),
    ("Watchers", "Events that are not yet read", "The client reading or disconnecting"),
    ("gRPC server", "A copy of each range's values", "The client reading its response"),
    ("Garbage", "Unused objects, as much as the live heap", "Go's garbage collector"),
)
_CRASH = Lesson(
    "Crash",
    "What survives a crash, and what does a restart cost?",
    "This member is a process of its own. Stop a client's put at each of its three "
    "stages, kill the process with SIGKILL, and see what is left on disk.",
    "raft_log backend disk",
    (
        Step(
            "Stop a put before the WAL",
            (_do("step", key="one", size="64KiB"),),
            "Stage 1: only in memory",
            "The put of `one` is an **unstable** entry. Its client is still waiting.",
            "raft_log",
        ),
        Step(
            "Kill",
            (_KILL,),
            "Only the files are left",
            "The heap is gone, and the client has lost its connection. `one` is "
            "neither in the WAL nor in the backend.",
            "disk",
        ),
        Step(
            "Restart",
            (_START,),
            "The put is lost",
            "A new entry has taken the place of `one`. No promise is broken, because "
            "its client was never told that it had succeeded.",
            "raft_log",
        ),
        Step(
            "Stop a put before it is applied",
            (_do("step", key="two", size="64KiB"), _do("step")),
            "Stage 2: in the WAL",
            "The put of `two` is **committed**, but has no revision yet. This client "
            "is still waiting too.",
            "disk",
        ),
        Step(
            "Kill",
            (_KILL,),
            "The same error, but the put is on disk",
            "This client has lost its connection, like the first. But `two` is in the "
            "WAL.",
            "disk",
        ),
        Step(
            "Restart",
            (_START,),
            "The put survives",
            "The restart read `two` from the WAL and applied it.\n\nBoth clients saw "
            "the same error. **A write that fails with a timeout or a lost connection "
            "may still take effect.**",
            "backend",
            revision=2,
        ),
        Step(
            "Stop a put after it is applied",
            (_do("step", key="three", size="64KiB"), _do("step"), _do("step")),
            "Stage 3: acknowledged, but not in the file",
            "This client has its response. `three` is in the WAL, but the backend has "
            "it only in its **open transaction**, in memory.",
            "backend",
            revision=3,
        ),
        Step(
            "Kill",
            (_KILL,),
            "The backend has lost a write",
            "The client was told OK, but the open transaction is gone. Only the WAL "
            "has `three`.",
            "backend",
        ),
        Step(
            "Restart",
            (_START,),
            "The WAL repairs the backend",
            "The backend stores the number of its last applied entry, so the restart "
            "applied the later ones again, and `three` got the same revision.",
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
            "raft_log leases",
        ),
        Step(
            "Kill and restart",
            (_KILL, _START),
            "A restart refills the raft log",
            "The restart **read the raft log from the WAL**, with every entry since "
            "the last raft snapshot: by default up to 10,000, and 100,000 before etcd "
            "3.6. **That heap can get an OOM-killed member killed again** as it starts."
            "\n\nReading the WAL also left new garbage. RSS has the whole mapped "
            "file too, 16 MiB, but the kernel can reclaim that.",
            "rss",
            "raft_log rss",
        ),
        Step(
            "Advance the clock by 30 s",
            (_do("advance", seconds=30),),
            "The lease outlives its TTL",
            "`lock` should have expired 20 s ago. Only a lease's TTL is on disk, and "
            "not its remaining time, so **a restart or a new leader starts every TTL "
            "again**, plus an election timeout of 1 s.\n\nLease checkpoints, if "
            "enabled, save the remaining time every five minutes. That can help a long "
            "lease such as that of `session`, but not a shorter one.",
            "leases",
            "raft_log leases",
        ),
        Step(
            "Sum up",
            (),
            "What holds memory, and what frees it",
            "Each part has its own remedy, so first find the part that is large.\n\n"
            "**Free play** lets you try your own actions. For a real etcd, "
            "`miniet doctor` explains its memory, and `miniet inspect` lists what its "
            "data directory holds. `docs/internals.md` is a tour of the source.",
            "table",
            table=_SUMMARY,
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
