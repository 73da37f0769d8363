"""Made-up members with one thing to change: a reading for each kind of finding."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from miniet.memory.capture import Capture, Source
from miniet.memory.counts import Counts
from miniet.memory.files import Damage, Files
from miniet.memory.go_memory import GoMemory
from miniet.memory.health import Alarm, DataHash, Health, Member
from miniet.memory.process import ProcessMemory
from miniet.predict.prediction import Band, Prediction
from tests.unit.report.records import START_S, traced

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
LOG_OF_SMALL_VALUES = Counts(
    raft_entry_count=100_000, raft_payload_bytes=100_000 * 1024
)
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
SLOW = Counts(
    watcher_count=3,
    stream_count=2,
    slow_watcher_count=1,
    held_event_count=2000,
    pending_event_count=2000,
    held_event_bytes=9 * MIB,
)
LARGE_RANGE = Counts(
    put_total=100,
    put_bytes_total=100 * MIB,
    range_response_bytes_max=100 * MIB,
    response_in_flight_bytes_max=400 * MIB,
)
LEASES = Counts(
    lease_count=400_000, keyed_lease_count=400_000, attached_key_count=400_000
)
IDLE_LEASES = Counts(
    lease_count=100_000, keyed_lease_count=1000, attached_key_count=1000
)
CONNECTIONS = Counts(connection_count=1000, stream_count=10)
WATCHERS = Counts(stream_count=1000, watcher_count=1000)


FLAGS = {
    "snapshot-count": "100000",
    "snapshot-catchup-entries": "5000",
    "quota-backend-bytes": str(2 * GIB),
}
"""What a miniet says of itself."""


def predicted(component: str, likely_mib: int) -> Prediction:
    """A prediction of one component."""
    nothing, band = Band(0, 0, 0), Band(0, likely_mib * MIB, 2 * likely_mib * MIB)
    return Prediction(
        profile="3.4",
        components={component: band},
        live_heap=band,
        heap_in_use=band,
        mapped=nothing,
        resident=band,
    )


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


def go_memory(**fields: object) -> GoMemory:
    """A heap of 1,012 MiB in use, and 900 MiB of it before."""
    made = {
        "heap_alloc_bytes": 1012 * MIB,
        "heap_in_use_bytes": 1012 * MIB,
        "heap_idle_bytes": 900 * MIB,
        "heap_released_bytes": 0,
        "stack_in_use_bytes": MIB,
        "next_gc_bytes": 2024 * MIB,
        "is_collected": True,
    }
    return GoMemory(**made | fields)  # type: ignore[arg-type]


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
    prediction: Prediction | None = None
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


CTL = "etcdctl --endpoints=db:2379"
BACKUP = f"{CTL} snapshot save etcd-backup-STAMP.db"
COMPACT = f"{BACKUP}\n{CTL} compact --physical 1001"
ONE = Member(member_id=1, name="one", applied_index=20_000)
TWO_AWAY = Member(member_id=2, name="two", endpoint="http://b:2379", is_connected=False)
THREE_AWAY = Member(
    member_id=3, name="three", endpoint="http://c:2379", is_connected=False
)

ROWS = [
    Row(
        name="log of large values",
        counts=LOG_OF_LARGE_VALUES,
        kind="raft-log",
        stake_bytes=936 * MIB,
        steps="--snapshot-count=16 --snapshot-catchup-entries=32",
    ),
    Row(
        name="log of small values, where the catch-up entries may stay",
        counts=LOG_OF_SMALL_VALUES,
        kind="raft-log",
        stake_bytes=100_000 * 1024 - 65_536 * 1024,
        steps="--snapshot-count=60520 --snapshot-catchup-entries=5000",
    ),
    Row(
        name="log under the profile that cuts it every 100 entries",
        counts=Counts(raft_entry_count=5050, raft_payload_bytes=5050 * 100 * 1024),
        profile="3.6",
        kind="raft-log",
        stake_bytes=5050 * 102_400 - 671 * 102_400,
        steps="--snapshot-catchup-entries=555",
    ),
    Row(
        name="log of an etcd whose flag has its old name",
        counts=LOG_OF_LARGE_VALUES,
        product="etcd 3.5.14",
        profile="3.5.14",
        kind="raft-log",
        stake_bytes=936 * MIB,
        steps="--snapshot-count=16 --experimental-snapshot-catchup-entries=32",
    ),
    Row(
        name="log of an etcd without that flag, of small values",
        counts=LOG_OF_SMALL_VALUES,
        product="etcd 3.4.23",
        profile="3.4.23",
        kind="raft-log",
        stake_bytes=100_000 * 1024 - 65_552 * 1024,
        steps="--snapshot-count=60536",
    ),
    Row(
        name="log of an etcd without that flag, of large values",
        counts=LOG_OF_LARGE_VALUES,
        product="etcd 3.5.13",
        profile="3.5.13",
        kind="raft-log",
        stake_bytes=936 * MIB,
        steps="etcd 3.5.13 always keeps the last 5,000. Upgrade to 3.5.14 or later, "
        "which have a flag for it.",
    ),
    Row(
        name="log of an etcd without that flag, of middling values",
        counts=Counts(raft_entry_count=60_160, raft_payload_bytes=60_160 * 20_480),
        product="etcd 3.4.23",
        profile="3.4.23",
        kind="raft-log",
        stake_bytes=(60_160 - 6_016) * 20_480,
        steps="--snapshot-count=1000\netcd 3.4.23 always keeps the last 5,000. "
        "Upgrade to 3.5.14 or later, which have a flag for it.",
    ),
    Row(
        name="history",
        counts=HISTORY,
        kind="history",
        stake_bytes=1000 * MIB * 999 // 1000,
        steps=f"{COMPACT}\n{CTL} defrag",
    ),
    Row(
        name="free pages",
        counts=FREE_PAGES,
        kind="free-pages",
        stake_bytes=900 * MIB,
        steps=f"{CTL} defrag",
    ),
    Row(
        name="near the quota, with keys that live",
        counts=FULL,
        kind="quota",
        stake_bytes=1800 * MIB,
        steps=f"--quota-backend-bytes={4 * GIB}",
    ),
    Row(
        name="near the quota, with pages free",
        counts=Counts(backend_size_bytes=90 * MIB, backend_in_use_bytes=60 * MIB),
        flags={"quota-backend-bytes": str(100 * MIB)},
        kind="quota",
        stake_bytes=90 * MIB,
        steps=f"{CTL} defrag",
    ),
    Row(
        name="near the quota, with history",
        counts=replace(HISTORY, backend_size_bytes=1900 * MIB),
        kind="quota",
        stake_bytes=1900 * MIB,
        steps=f"{COMPACT}\n{CTL} defrag",
    ),
    Row(
        name="near the largest quota that is advised",
        counts=replace(FULL, backend_size_bytes=7 * GIB, backend_in_use_bytes=7 * GIB),
        flags={"quota-backend-bytes": str(8 * GIB)},
        kind="quota",
        stake_bytes=7 * GIB,
        steps=f"--quota-backend-bytes={16 * GIB}",
    ),
    Row(
        name="slow watcher",
        counts=SLOW,
        kind="slow-watchers",
        stake_bytes=9 * MIB,
        steps="ss -Htn state established '( sport = :2379 )' | sort -rnk2\n"
        "Let the first ones read their watches at once, or close them.",
    ),
    Row(
        name="large ranges at once",
        counts=LARGE_RANGE,
        kind="large-ranges",
        stake_bytes=800 * MIB,
        steps=f"{CTL} get '' --prefix --limit=1\n"
        "Let clients ask for pages like this one.",
    ),
    Row(
        name="leases",
        counts=LEASES,
        prediction=predicted("lease", 200),
        kind="leases",
        stake_bytes=200 * MIB,
        steps=f"{CTL} lease list | tail -n +2 | wc -l\n"
        "Let each client take one lease for all its keys, with a TTL as short as its "
        "absence may last.",
    ),
    Row(
        name="connections",
        counts=CONNECTIONS,
        prediction=predicted("connections", 120),
        kind="connections",
        stake_bytes=120 * MIB,
        steps="ss -Htn state established '( sport = :2379 )' |\n"
        "  awk '{sub(/:[0-9]+$/, \"\", $4); print $4}' |\n  sort | uniq -c | sort -rn\n"
        "Let each process on those hosts share one client.",
    ),
    Row(
        name="watchers",
        counts=WATCHERS,
        prediction=predicted("watch", 70),
        kind="watchers",
        stake_bytes=70 * MIB,
        steps="Start a proxy, etcd grpc-proxy start --endpoints=db:2379, and let the "
        "clients connect to it, at 127.0.0.1:23790.",
    ),
    Row(
        name="quota reached",
        counts=HISTORY,
        kind="no-space",
        stake_bytes=None,
        steps=f"{COMPACT}\n{CTL} defrag\n{CTL} alarm disarm",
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
        name="observer that was killed",
        counts=IDLE,
        kind="abandoned-observer",
        stake_bytes=None,
        steps=f"{CTL} member remove 2",
        rest={
            "health": health(
                ONE, replace(TWO_AWAY, name="miniet-observe", is_learner=True)
            )
        },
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
        name="index with deleted keys",
        counts=replace(IDLE, current_revision=9, compact_revision=9),
        kind="deleted-keys",
        stake_bytes=37 * MIB,
        steps=f"{CTL} put miniet-doctor ''\n{CTL} compact 10\n{CTL} del miniet-doctor",
        product="etcd 3.6.14",
        profile="3.6.14",
        prediction=predicted("mvcc", 1),
        rest={
            "go": go_memory(heap_idle_bytes=0, bytes_by_component={"mvcc": 38 * MIB}),
        },
    ),
    Row(
        name="leases without a key",
        counts=IDLE_LEASES,
        kind="leases-without-keys",
        stake_bytes=30 * MIB * 99 // 100,
        steps=f"{CTL} lease list | sed -n 2,11p | "
        f"xargs '-I{{}}' {CTL} lease timetolive '{{}}' --keys\n"
        "Let the clients that grant them revoke them, or choose a shorter TTL: what "
        "nobody renews ends by itself.",
        prediction=predicted("lease", 30),
    ),
    Row(
        name="freed heap",
        counts=IDLE,
        kind="freed-heap",
        stake_bytes=900 * MIB,
        steps="GOGC=50",
        product="etcd 3.4.23",
        rest={
            "go": go_memory(),
            "process": ProcessMemory(resident_bytes=1964 * MIB),
        },
    ),
    Row(
        name="freed heap that the kernel may take",
        counts=IDLE,
        kind="freed-heap",
        stake_bytes=900 * MIB,
        steps="GODEBUG=madvdontneed=1",
        product="etcd 3.4.9",
        rest={
            "go": go_memory(heap_released_bytes=800 * MIB),
            "process": ProcessMemory(
                resident_bytes=1964 * MIB, lazy_free_bytes=800 * MIB
            ),
        },
    ),
    Row(
        name="tracing",
        counts=IDLE,
        kind="tracing",
        stake_bytes=MIB,
        steps="miniet memory db:2379 --trace off",
        rest={"traced": traced()},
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
"""At least one of each kind of finding."""
