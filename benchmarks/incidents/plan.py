"""Turns a seed into the description of an incident, the same on every machine."""

import math
import random
from dataclasses import dataclass, replace

MIB = 1 << 20
RELEASES = ("3.4", "3.5", "3.6", "3.7")
OLD_RELEASES = ("3.4", "3.5")
"""These have a v2 API, and truncate the raft log every --snapshot-count entries."""


@dataclass(frozen=True)
class Cause:
    """The ways in which one cause is planted."""

    weight: int
    """Incidents in each block of seeds that have it as their main cause."""
    variants: tuple[str, ...]
    mib: tuple[int, int] = (96, 320)
    """Range of the memory that it aims to take."""
    is_slow: bool = False
    """Takes too much CPU time to be a second cause, or to run on three members."""


# In planting order: a later cause does not undo an earlier one. The weights follow the
# ranking of causes in public reports, flattened so that each cause occurs.
CAUSES = {
    "fragmentation": Cause(3, ("deleted", "compacted")),
    "hot-key-history": Cause(4, ("one-key", "few-keys")),
    "many-keys": Cause(2, ("sequential", "per-tenant"), (80, 130), is_slow=True),
    "many-revisions": Cause(2, ("heartbeats",), (80, 130), is_slow=True),
    "v2-store": Cause(2, ("queue",), (50, 80), is_slow=True),
    "lease-leak": Cause(2, ("empty", "with-keys"), (56, 72), is_slow=True),
    "token-leak": Cause(2, ("long-name",), (72, 130), is_slow=True),
    "raft-log": Cause(8, ("compacted", "defragmented", "uncompacted", "failed-txn")),
    "watch-leak": Cause(4, ("streams", "streams", "watchers"), (72, 200)),
    "connection-leak": Cause(2, ("idle",), (72, 240)),
    "watch-backlog": Cause(3, ("resumed", "slow-reader"), (128, 400)),
    "large-ranges": Cause(6, ("ongoing", "just-ended", "past"), (200, 600)),
}
IN_BACKEND = ("fragmentation", "hot-key-history", "many-keys", "many-revisions")
STORED = (*IN_BACKEND, "v2-store")
"""Causes that are planted before the restart, if the incident has one."""

_DECK = [None] * 10 + [name for name, c in CAUSES.items() for _ in range(c.weight)]
BLOCK = len(_DECK)
"""Seeds 0 to 49, 50 to 99 and so on have the same mix, a fifth of it healthy."""


@dataclass(frozen=True)
class Planted:
    """One cause in one incident."""

    cause: str
    variant: str
    target_bytes: int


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
    """etcd restarts once its data is stored, which resets its counters and its peak."""
    flags: tuple[str, ...]
    planted: tuple[Planted, ...]
    is_large: bool = False
    """The background has 50 to 250 MiB of live data, and lists all of it in pages."""

    def random(self, purpose: str) -> random.Random:
        """Return a generator that is independent of those for other purposes."""
        return random.Random(f"{self.seed}/{self.attempt}/{purpose}")

    def __str__(self) -> str:
        causes = " + ".join(f"{p.cause}/{p.variant}" for p in self.planted)
        setup = f"{self.members} x {self.release}, {self.background}"
        setup += ", large" * self.is_large
        return f"{causes or 'healthy'} ({setup}{', restarted' * self.is_restarted})"


def log_uniform(rng: random.Random, low: float, high: float) -> int:
    """Draw a number for which each order of magnitude is equally likely."""
    return round(math.exp(rng.uniform(math.log(low), math.log(high))))


def plan_incident(seed: int, attempt: int = 0) -> Plan:
    """Plan an incident. Another attempt keeps the main cause and redraws the rest."""
    block, position = divmod(seed, BLOCK)
    main = random.Random(f"block {block}").sample(_DECK, BLOCK)[position]
    rng = random.Random(f"{seed}/{attempt}")
    names = _with_second_cause(main, rng) if main else []
    release = rng.choice(OLD_RELEASES if main == "v2-store" else RELEASES)
    is_old = release in OLD_RELEASES
    is_stored = any(name in STORED for name in names)
    backgrounds = ("application", "kubernetes", "kube-apiserver")
    [background] = rng.choices(backgrounds, (47, 47, 6))
    if main in ("token-leak", "v2-store"):
        background = "application"
    may_have_auth = background == "application" and main != "v2-store"
    has_auth = main == "token-leak" or (may_have_auth and rng.random() < 0.15)

    # kubeadm's setting. It also lets the writes that plant a cause leave the raft log.
    has_short_log = (
        background != "application" or is_stored or main in ("token-leak", "lease-leak")
    )
    flags = {
        "--snapshot-count=10000": has_short_log,
        "--quota-backend-bytes=8589934592": rng.random() < 0.3,
        "--logger=zap": release == "3.4" and rng.random() < 0.5,
        "--enable-v2": main == "v2-store" or (is_old and rng.random() < 0.15),
        "--bcrypt-cost=4": has_auth,
        "--auth-token-ttl=31536000": main == "token-leak",
    }
    has_long_log = is_old and not has_short_log
    is_slow = main is not None and CAUSES[main].is_slow
    # Without a restart, an old release's peak would be the raft log of the bulk load.
    restart_chance = (1 if is_old else 0.4) if is_stored else 0.15
    plan = Plan(
        seed=seed,
        attempt=attempt,
        release=release,
        members=3 if not is_slow and rng.random() < 0.2 else 1,
        background=background,
        keys=log_uniform(rng, 300, 4000 if names or has_long_log else 15000),
        has_auth=has_auth,
        is_restarted=rng.random() < restart_chance,
        flags=tuple(flag for flag, is_set in flags.items() if is_set),
        planted=tuple(_plant(name, is_stored, has_long_log, rng) for name in names),
    )
    large_chance = 0 if is_stored or is_slow else 0.25 if names else 0.5
    return _enlarged(plan, rng) if rng.random() < large_chance else plan


def _enlarged(plan: Plan, rng: random.Random) -> Plan:
    """Add live data. A restart stands in for the months in which it would grow."""
    short_log = "--snapshot-count=10000"
    if any(each.variant == "many-entries" for each in plan.planted):
        return plan
    return replace(
        plan,
        is_large=True,
        members=1,
        keys=log_uniform(rng, 8000, 25_000),
        is_restarted=True,
        flags=tuple(dict.fromkeys((short_log, *plan.flags))),
    )


def _with_second_cause(main: str, rng: random.Random) -> list[str]:
    if rng.random() >= 0.2:
        return [main]
    second = rng.choice(
        [
            name
            for name, cause in CAUSES.items()
            if name != main
            and not cause.is_slow
            and not (name in STORED and main in STORED)
        ]
    )
    return [name for name in CAUSES if name in (main, second)]


def _plant(
    name: str, is_stored: bool, has_long_log: bool, rng: random.Random
) -> Planted:
    cause = CAUSES[name]
    variant = rng.choice(cause.variants)
    if name == "raft-log" and is_stored:
        variant = "failed-txn"  # the others compact history or reuse free pages
    elif name == "raft-log" and has_long_log and rng.random() < 0.6:
        variant = "many-entries"
    # At 500 bytes for each watcher on a shared stream, more takes too long to create.
    mib = (56, 72) if variant == "watchers" else cause.mib
    return Planted(name, variant, log_uniform(rng, *mib) * MIB)
