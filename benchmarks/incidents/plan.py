"""Turns a seed into the description of an incident, the same on every machine."""

import math
import random
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

MIB = 1 << 20
GIB = 1 << 30
RELEASES = ("3.4", "3.5", "3.6", "3.7")
OLD_RELEASES = ("3.4", "3.5")
"""Releases with a v2 API, which truncate the log every --snapshot-count entries."""
CATCH_UP_ENTRIES = 5000
_SHORT_LOG = "--snapshot-count=10000"
"""kubeadm's setting.

With it, etcd also truncates the log entries that were written to plant a cause.
"""


@dataclass(frozen=True)
class Cause:
    """The ways in which one cause is planted."""

    weight: int
    """The number of incidents per block of seeds in which this is the main cause."""
    variants: tuple[str, ...]
    mib: tuple[int, int] = (56, 320)
    """The range of the cause's target size, in MiB. The low end is barely a problem."""
    is_slow: bool = False
    """Whether planting is too CPU-intensive for a second cause or for three members."""
    is_alone: bool = False
    """Whether this cause is excluded from random pairing with another cause.

    Such a cause needs its own server, or would mask the other cause's memory usage.
    """


_RANGES = ("ongoing", "in-txn", "just-ended", "keys-only", "past", "sorted")
_GARBAGE = ("gogc-high", "gogc-off", "gomemlimit-high", "gogc-high", "only-gomemlimit")
# The causes are planted in this order, so that none undoes an earlier one. The weights
# follow the ranking of causes in public reports, but are evened out so that every cause
# occurs.
CAUSES = {
    "fragmentation": Cause(2, ("deleted", "compacted")),
    "hot-key-history": Cause(2, ("one-key", "few-keys")),
    "many-keys": Cause(1, ("sequential", "per-tenant"), (70, 130), is_slow=True),
    "many-revisions": Cause(1, ("heartbeats",), (70, 130), is_slow=True),
    "v2-store": Cause(1, ("queue",), (50, 80), is_slow=True),
    "lease-leak": Cause(1, ("empty", "with-keys"), (56, 72), is_slow=True),
    "raft-log": Cause(5, ("compacted", "defragmented", "uncompacted", "failed-txn")),
    "watch-leak": Cause(2, ("streams", "streams", "watchers"), (56, 200)),
    "connection-leak": Cause(1, ("idle",), (56, 240)),
    "watch-backlog": Cause(2, ("resumed", "slow-reader"), (72, 400)),
    "large-ranges": Cause(6, _RANGES, (100, 600)),
    "large-deletes": Cause(2, ("prefix", "in-txn", "parts"), (100, 500), is_alone=True),
    "watch-fan-out": Cause(2, ("prev-kv", "plain"), (100, 500), is_alone=True),
    "defragmentation": Cause(2, ("just-ended", "past"), (150, 600), is_alone=True),
    "snapshot-send": Cause(1, ("restart",), (80, 240), is_alone=True),
    "slow-peer": Cause(1, ("starved",), (120, 300), is_alone=True),
    "page-cache": Cause(2, ("snapshot-save", "file-copy"), (160, 600), is_alone=True),
    "tmpfs": Cause(1, ("data-dir",), (300, 700), is_alone=True),
    "garbage": Cause(3, _GARBAGE, (100, 600), is_alone=True),
    "frequent-collections": Cause(2, ("gogc-low", "gomemlimit-low"), is_alone=True),
}
IN_BACKEND = ("fragmentation", "hot-key-history", "many-keys", "many-revisions")
STORED = (*IN_BACKEND, "v2-store")
"""Causes that are planted before the restart, if the incident has one."""
SPIKES = ("large-ranges", "large-deletes", "watch-fan-out", "defragmentation")
"""Causes that raise the peak RSS, but leave no live heap behind."""
REPLICATION = ("snapshot-send", "slow-peer")
IN_CONTAINER = ("page-cache", "tmpfs")
"""Causes outside the process. Only the cgroup shows them."""

_HEALTHY = Cause(10, ("small", "large", "harmless") * 2 + ("huge", "harmless") * 2)
_HARMLESS = {
    "fragmentation": "compacted",
    "hot-key-history": "few-keys",
    "raft-log": "failed-txn",
    "watch-leak": "streams",
    "connection-leak": "idle",
    "watch-fan-out": "prev-kv",
    "defragmentation": "just-ended",
}
_DECK = [
    (name, number)
    for name, cause in {"": _HEALTHY, **CAUSES}.items()
    for number in range(cause.weight)
]
BLOCK = len(_DECK)
"""The number of seeds in a block.

Each block (seeds 0 to 49, 50 to 99, and so on) has the same mix of main causes. A fifth
of its servers are healthy.
"""


@dataclass(frozen=True)
class Planted:
    """One cause in one incident."""

    cause: str
    variant: str
    target_bytes: int

    @property
    def needs_bulk_load(self) -> bool:
        """Whether the cause's data must be loaded in bulk before a restart.

        Otherwise, so much data would stand out as recent writes in the raft log.
        """
        if self.cause == "large-ranges":
            return self.variant in ("keys-only", "sorted")
        return self.cause in ("large-deletes", "defragmentation", *IN_CONTAINER)


@dataclass(frozen=True)
class Plan:
    """Everything that is decided before etcd starts."""

    seed: int
    attempt: int
    release: str
    members: int
    background: str
    """`application`, `kubernetes` (imitated) or `kube-apiserver` (real)."""
    keys: int
    has_auth: bool
    is_restarted: bool
    """Whether etcd restarts after storing its data, resetting counters and peak RSS."""
    flags: tuple[str, ...]
    planted: tuple[Planted, ...]
    is_large: bool = False
    """Whether the background clients store 50 to 250 MiB, and list it all in pages."""
    is_huge: bool = False
    """Whether the background clients store 2 GiB, instead of 50 to 250 MiB."""
    is_harmless: bool = False
    """The planted cause is too small to matter, so the server is healthy."""
    has_backup: bool = False
    catch_up_entries: int = CATCH_UP_ENTRIES
    environment: Mapping[str, str] = field(default_factory=dict)
    """Go's settings for the diagnosed member."""
    limit_bytes: int | None = None
    """The member's cgroup memory limit: 0 for no limit, None to create no cgroup."""

    @property
    def causes(self) -> list[str]:
        """The names of the planted causes; empty for a healthy server."""
        return [] if self.is_harmless else [each.cause for each in self.planted]

    def random(self, purpose: str) -> random.Random:
        """Return a random generator whose seed depends on this plan and `purpose`."""
        return random.Random(f"{self.seed}/{self.attempt}/{purpose}")

    def __str__(self) -> str:
        causes = " + ".join(f"{p.cause}/{p.variant}" for p in self.planted)
        setup = [
            f"{self.members} x {self.release}",
            self.background,
            "2 GiB" if self.is_huge else "large" * self.is_large,
            "restarted" * self.is_restarted,
            "cgroup" * (self.limit_bytes is not None),
            *(f"{name}={value}" for name, value in self.environment.items()),
        ]
        causes = f"healthy, a little {causes}" if self.is_harmless else causes
        return f"{causes or 'healthy'} ({', '.join(filter(None, setup))})"


def log_uniform(rng: random.Random, low: float, high: float) -> int:
    """Draw a number for which each order of magnitude is equally likely."""
    return round(math.exp(rng.uniform(math.log(low), math.log(high))))


def plan_incident(seed: int, attempt: int = 0) -> Plan:
    """Plan an incident. `attempt` varies the random choices, but not the main cause."""
    block, position = divmod(seed, BLOCK)
    main, number = random.Random(f"block {block}").sample(_DECK, BLOCK)[position]
    cause = CAUSES.get(main, _HEALTHY)
    variant = cause.variants[(block * cause.weight + number) % len(cause.variants)]
    rng = random.Random(f"{seed}/{attempt}")
    if main:
        variants = _with_second_cause(main, variant, rng)
    else:
        variants = dict(rng.sample(list(_HARMLESS.items()), variant == "harmless"))
    plan = _plan_server(seed, attempt, main, variants, rng)
    is_heavy = cause.is_slow or cause.is_alone or not variants.keys().isdisjoint(STORED)
    if variant == "harmless":
        small = replace(plan.planted[0], target_bytes=rng.randint(12, 26) * MIB)
        plan = replace(plan, planted=(small,), is_harmless=True)
    elif variant in ("large", "huge") or (
        main and not is_heavy and rng.random() < 0.25
    ):
        plan = _enlarged(plan, variant == "huge", rng)
    if main in REPLICATION:
        plan = _with_short_catch_up(plan, rng)
    return _deployed(plan, variant, rng)


def _plan_server(
    seed: int, attempt: int, main: str, variants: Mapping[str, str], rng: random.Random
) -> Plan:
    release = rng.choice(OLD_RELEASES if main == "v2-store" else RELEASES)
    is_old = release in OLD_RELEASES
    is_stored = any(name in STORED for name in variants)
    backgrounds = ("application", "kubernetes", "kube-apiserver")
    [background] = rng.choices(backgrounds, (47, 47, 6))
    if main == "v2-store":
        background = "application"
    may_have_auth = background == "application" and main != "v2-store"
    has_auth = may_have_auth and rng.random() < 0.15
    has_short_log = background != "application" or is_stored or main == "lease-leak"
    has_long_log = is_old and not has_short_log
    planted = tuple(
        _plant(*each, is_stored, has_long_log, rng) for each in variants.items()
    )
    is_bulk = any(each.needs_bulk_load for each in planted)
    flags = {
        _SHORT_LOG: has_short_log or is_bulk,
        "--quota-backend-bytes=8589934592": rng.random() < 0.3,
        "--logger=zap": release == "3.4" and rng.random() < 0.5,
        "--enable-v2": main == "v2-store" or (is_old and rng.random() < 0.15),
        "--bcrypt-cost=4": has_auth,
    }
    is_slow = is_bulk or (main in CAUSES and CAUSES[main].is_slow)
    # Without a restart, the peak RSS of etcd 3.4 and 3.5 would come from the raft log
    # entries that stored the data.
    restart_chance = (1 if is_old else 0.4) if is_stored else 0.15
    return Plan(
        seed=seed,
        attempt=attempt,
        release=release,
        members=3 if not is_slow and rng.random() < 0.2 else 1,
        background=background,
        keys=log_uniform(rng, 300, 4000 if planted or has_long_log else 15000),
        has_auth=has_auth,
        is_restarted=is_bulk or rng.random() < restart_chance,
        flags=tuple(flag for flag, is_set in flags.items() if is_set),
        planted=planted,
        has_backup=rng.random() < 0.3,
    )


def _enlarged(plan: Plan, is_huge: bool, rng: random.Random) -> Plan:
    """Add live data to the plan, and a restart to simulate months of gradual growth."""
    if any(each.variant == "many-entries" for each in plan.planted):
        return plan
    quota = ["--quota-backend-bytes=8589934592"] * is_huge
    return replace(
        plan,
        is_large=True,
        is_huge=is_huge,
        members=1,
        keys=log_uniform(rng, 8000, 25_000),
        is_restarted=True,
        flags=tuple(dict.fromkeys((_SHORT_LOG, *quota, *plan.flags))),
    )


def _with_short_catch_up(plan: Plan, rng: random.Random) -> Plan:
    """Switch to three members with few catch-up entries, which needs etcd 3.5+."""
    release, count = rng.choice(RELEASES[1:]), rng.choice((100, 200, 500))
    prefix = "experimental-" if release == "3.5" else ""
    return replace(
        plan,
        release=release,
        members=3,
        has_auth=False,
        catch_up_entries=count,
        flags=(
            f"--snapshot-count={count}",
            f"--{prefix}snapshot-catchup-entries={count}",
        ),
    )


def _deployed(plan: Plan, variant: str, rng: random.Random) -> Plan:
    """Choose the cgroup limit and Go's settings. In most plans they are harmless."""
    mib = plan.planted[0].target_bytes // MIB if plan.planted else 0
    limit = None
    if rng.random() < 0.5 or not set(plan.causes).isdisjoint(IN_CONTAINER):
        limit = rng.choice((0, 8 * GIB, (8 if plan.is_huge else 4) * GIB))
    environment = {}
    match variant:
        case "gogc-high":
            environment = {"GOGC": str(rng.choice((500, 800, 1000, 2000)))}
        case "gogc-off":
            environment = {"GOGC": "off"}
        case "only-gomemlimit":
            environment = {"GOGC": "off", "GOMEMLIMIT": f"{mib}MiB"}
        case "gomemlimit-high":
            limit = (2 * mib + 256) * MIB
            environment = {"GOGC": "off", "GOMEMLIMIT": f"{3 * mib + 256}MiB"}
        case "gogc-low":
            environment = {"GOGC": str(rng.choice((5, 10, 15)))}
        case "gomemlimit-low":  # the planted raft log outgrows this limit
            environment = {"GOMEMLIMIT": f"{mib}MiB"}
        case _ if limit and rng.random() < 0.4:
            environment = {"GOMEMLIMIT": f"{limit * 8 // 10 // MIB}MiB"}
        case _ if not plan.causes and rng.random() < 0.3:
            environment = {"GOGC": str(rng.choice((50, 75, 150, 200)))}
    return replace(plan, limit_bytes=limit, environment=environment)


def _with_second_cause(main: str, variant: str, rng: random.Random) -> dict[str, str]:
    """Sometimes add a second cause. Return each cause's variant, in planting order."""
    if variant == "gomemlimit-low":
        return {"raft-log": "failed-txn", main: variant}
    if CAUSES[main].is_alone or rng.random() >= 0.3:
        return {main: variant}
    second = rng.choice(
        [
            name
            for name, cause in CAUSES.items()
            if name != main
            and not (cause.is_slow or cause.is_alone)
            and not (name in STORED and main in STORED)
        ]
    )
    chosen = {main: variant, second: rng.choice(CAUSES[second].variants)}
    return {name: chosen[name] for name in CAUSES if name in chosen}


def _plant(
    name: str, variant: str, is_stored: bool, has_long_log: bool, rng: random.Random
) -> Planted:
    if name == "raft-log" and is_stored:
        # The other variants would compact the stored history or reuse the free pages.
        variant = "failed-txn"
    elif name == "raft-log" and variant != "failed-txn" and has_long_log:
        variant = "many-entries" if rng.random() < 0.6 else variant
    # A watcher on a shared stream takes only 500 bytes, so creating enough watchers for
    # a larger size would take too long.
    low, high = (56, 72) if variant == "watchers" else CAUSES[name].mib
    if rng.random() < 0.25:
        high = min(high, round(1.25 * low))
    return Planted(name, variant, log_uniform(rng, low, high) * MIB)
