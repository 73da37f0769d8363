"""Made-up members with one thing to change: a reading for each kind of finding."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from miniet.memory.capture import Capture, Source
from miniet.memory.counts import Counts
from miniet.memory.files import Damage, Files
from miniet.memory.health import Alarm, DataHash, Health, Member
from tests.support.report_records import START_S, traced

MIB = 1 << 20
GIB = 1 << 30

IDLE = Counts(
    raft_entry_count=4,
    raft_first_index=1,
    raft_last_index=4,
    current_revision=1,
    compact_revision=-1,
    backend_size_bytes=20_480,
    backend_in_use_bytes=16_384,
    connection_count=1,
)
LOG_OF_LARGE_VALUES = Counts(raft_entry_count=1000, raft_payload_bytes=1000 * MIB)
HISTORY = Counts(
    key_count=1,
    index_key_count=1,
    index_revision_count=1000,
    current_revision=1001,
    compact_revision=-1,
    backend_size_bytes=1000 * MIB,
    backend_in_use_bytes=1000 * MIB,
)
FREE_PAGES = Counts(backend_size_bytes=1000 * MIB, backend_in_use_bytes=100 * MIB)
FULL = Counts(
    key_count=5,
    current_revision=6,
    compact_revision=6,
    backend_size_bytes=1800 * MIB,
    backend_in_use_bytes=1790 * MIB,
)
FLAGS = {
    "snapshot-count": "100000",
    "snapshot-catchup-entries": "5000",
    "quota-backend-bytes": str(2 * GIB),
}
"""What a miniet says of itself."""


def capture(counts: Counts, **rest: object) -> Capture:
    """A reading with nothing else in it."""
    fields = {
        "label": "",
        "time_s": START_S,
        "product": "miniet 0.1.0",
        "flags": FLAGS,
        "health": health(),
    }
    return Capture(counts=counts, **fields | rest)  # type: ignore[arg-type]


def health(*members: Member, **rest: object) -> Health:
    """A member that is well."""
    fields = {"alarms": (), "member_id": 1, "has_leader": True, "members": members}
    return Health(**fields | rest)  # type: ignore[arg-type]


@dataclass(kw_only=True)
class Row:
    """A server with one thing to change."""

    name: str
    counts: Counts
    kind: str
    stake_bytes: int | None
    steps: str
    product: str = "miniet 0.1.0"
    profile: str = "3.4"
    flags: Mapping[str, str] = field(default_factory=dict)
    rest: Mapping[str, Any] = field(default_factory=dict)
    """Other fields of the capture."""

    def __str__(self) -> str:
        return self.name

    @property
    def capture(self) -> Capture:
        """What is read of it."""
        return capture(
            self.counts,
            product=self.product,
            profile=self.profile,
            flags={**FLAGS, **self.flags},
            **self.rest,
        )


CTL = "etcdctl --endpoints=db:2379 --discovery-srv="
BACKUP = f"{CTL} snapshot save etcd-backup-STAMP.db"
COMPACT = f"{BACKUP}\n{CTL} compact --physical 1001"
SHRINK = (
    f"{CTL} defrag\n{CTL} endpoint status --write-out=table\nminiet keys db:2379\n"
    "Are the live keys a leak? Then a larger quota would fill up too. Instead, stop "
    "the client that creates them, delete them through the application that owns "
    "them, and run `miniet doctor` again for the steps that free their space. "
    "Otherwise, continue."
)
AT_QUOTA = {"quota-backend-bytes": str(1000 * MIB)}
AUTOMATIC = "--auto-compaction-mode=periodic --auto-compaction-retention=1h"
SHORTEST = AUTOMATIC.replace("1h", "5m")
MEASURE = (
    "In that case, write less, or raise the quota, which needs more memory. To size "
    "the quota, run the doctor with --prometheus, or on a file from `miniet record`, "
    "for a period with the heaviest writes."
)
ONE = Member(member_id=1, name="one", applied_index=20_000)
TWO_AWAY = Member(member_id=2, name="two", endpoint="http://b:2379", is_connected=False)
THREE_AWAY = Member(
    member_id=3, name="three", endpoint="http://c:2379", is_connected=False
)

ROWS = [
    Row(
        name="history",
        counts=HISTORY,
        kind="history",
        stake_bytes=1000 * MIB * 999 // 1000,
        steps=f"{COMPACT}\n{CTL} defrag\n{AUTOMATIC}",
    ),
    Row(
        name="free pages",
        counts=FREE_PAGES,
        kind="free-pages",
        stake_bytes=900 * MIB,
        steps=f"{CTL} defrag",
    ),
    Row(
        name="near the quota, with keys that were not read",
        counts=FULL,
        kind="quota",
        stake_bytes=1800 * MIB,
        steps=f"{SHRINK}\n--quota-backend-bytes={4 * GIB}",
    ),
    Row(
        name="near the quota, with pages free",
        counts=Counts(backend_size_bytes=90 * MIB, backend_in_use_bytes=60 * MIB),
        flags={"quota-backend-bytes": str(100 * MIB)},
        kind="quota",
        stake_bytes=90 * MIB,
        steps=f"{CTL} defrag\n{MEASURE}\n{SHORTEST}",
    ),
    Row(
        name="near the quota, with history",
        counts=replace(HISTORY, backend_size_bytes=1900 * MIB),
        kind="quota",
        stake_bytes=1900 * MIB,
        steps=f"{COMPACT}\n{CTL} defrag\n{MEASURE}\n{SHORTEST}",
    ),
    Row(
        name="near the largest quota that is advised",
        counts=replace(FULL, backend_size_bytes=7 * GIB, backend_in_use_bytes=7 * GIB),
        flags={"quota-backend-bytes": str(8 * GIB)},
        kind="quota",
        stake_bytes=7 * GIB,
        steps=f"{SHRINK}\n--quota-backend-bytes={16 * GIB}",
    ),
    Row(
        name="quota reached",
        flags=AT_QUOTA,
        counts=HISTORY,
        kind="no-space",
        stake_bytes=None,
        steps=f"{COMPACT}\n{CTL} defrag\n{MEASURE}\n{CTL} alarm disarm\n{SHORTEST}",
        rest={"health": health(alarms=[Alarm(kind="NOSPACE", member_id=1)])},
    ),
    Row(
        name="alarm although all hashes agree",
        counts=IDLE,
        kind="corrupt",
        stake_bytes=None,
        steps=f"{BACKUP}\n{CTL} alarm disarm",
        rest={
            "health": health(
                *(
                    replace(ONE, member_id=n, data_hash=DataHash(value=7, revision=1))
                    for n in (1, 2)
                ),
                alarms=[Alarm(kind="CORRUPT", member_id=2)],
            )
        },
    ),
    Row(
        name="learner away",
        counts=IDLE,
        kind="members-away",
        stake_bytes=None,
        steps=f"{CTL} member remove 2",
        rest={"health": health(ONE, replace(TWO_AWAY, is_learner=True))},
    ),
    Row(
        name="two members of three away",
        counts=IDLE,
        kind="no-leader",
        stake_bytes=None,
        steps="Start two (http://b:2379), or restore its network.\n"
        "Start three (http://c:2379), or restore its network.",
        rest={"health": health(ONE, TWO_AWAY, THREE_AWAY, has_leader=False)},
    ),
    Row(
        name="one member of three away",
        counts=IDLE,
        kind="members-away",
        stake_bytes=None,
        steps="Start three (http://c:2379), or restore its network.",
        rest={"health": health(ONE, ONE, THREE_AWAY)},
    ),
    Row(
        name="member behind",
        counts=IDLE,
        kind="member-behind",
        stake_bytes=None,
        steps="Check the disk latency and the network of four.\n"
        f"{CTL} endpoint status --cluster --write-out=table",
        rest={"health": health(ONE, Member(member_id=4, name="four", applied_index=9))},
    ),
    Row(
        name="tracing",
        counts=IDLE,
        kind="tracing",
        stake_bytes=MIB,
        steps="miniet memory db:2379 --trace off",
        rest={"traced": traced(log_mib=1)},
    ),
    Row(
        name="damaged file",
        counts=IDLE,
        kind="damage",
        stake_bytes=None,
        steps="Do not restore from this file. Copy it again, take a new backup, or "
        "use an older one. The cluster it came from may be healthy.",
        rest={
            "source": Source.SNAPSHOT,
            "files": Files(
                path="backup.db",
                store="bbolt",
                disk_bytes=MIB,
                damages=[Damage(path="backup.db", offset=81920, message="zeros")],
            ),
        },
    ),
]
"""Findings about health and storage; the doctor's tests cover the heap."""
