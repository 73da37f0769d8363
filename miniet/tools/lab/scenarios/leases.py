"""`leases`: how much memory do leases and their keys use, before and after revocation?

Go's maps never shrink, so a lessor that once had many leases keeps the memory of its
maps until a restart.
"""

from collections.abc import Sequence

from miniet.common.units import counted
from miniet.memory.components import Component
from miniet.report.chart import Chart
from miniet.tools.lab.charts import cost_charts
from miniet.tools.lab.costs import Cost, cost_columns, cost_of, method_of
from miniet.tools.lab.figures import counts_of, leaders
from miniet.tools.lab.machine import GIB, Need, stored_bytes
from miniet.tools.lab.run import Table, Variant
from miniet.tools.lab.runner import Findings, Lab
from miniet.tools.lab.subject import Subject
from miniet.tools.lab.tables import table
from miniet.tools.lab.target import Setup

NAME = "leases"
QUESTION = "How much memory do leases use, and does revoking them free it?"
DISTURBS = "compacts all history"
MEMBERS = 1

LEASES = 2_000
KEYS_EACH = (1, 10)
TTL_S = 3600
"""The leases' TTL, so that they expire by themselves if a run is interrupted."""

_KEY_LENGTH = 24


def need(scale: float) -> Need:
    """Budget a few KiB per key and lease, for a server under tracemalloc."""
    return Need(
        memory_bytes=round(0.3 * GIB + 0.4 * GIB * scale),
        disk_bytes=round(0.2 * GIB + 0.1 * GIB * scale),
        backend_bytes=stored_bytes(2 * LEASES * sum(KEYS_EACH) * scale, 0),
    )


def run(lab: Lab) -> None:
    count = lab.scaled(LEASES, 10)
    # Run the servers under tracemalloc, because their statistics do not show how many
    # bytes Python uses.
    setups = {_name(each): each for each in KEYS_EACH}
    for subject in lab.subjects([Setup(name, is_traced=True) for name in setups]):
        _grant_and_revoke(subject, count, setups[subject.name])


def _name(keys_each: int) -> str:
    return f"{counted(keys_each, 'key')} per lease"


def _grant_and_revoke(subject: Subject, count: int, keys_each: int) -> None:
    key_count = count * keys_each
    width = max(_KEY_LENGTH - len(subject.key("")), 8)
    keys = [subject.key(f"{n:0{width}d}") for n in range(key_count)]
    before = subject.client.put(subject.key("before"))
    known = _known(0, 0, b"")
    subject.stage("started", collect=True, known=known)
    ids = (0 for _ in subject.each(range(count), "granting"))
    leases = subject.client.grant_all(TTL_S, ids)
    known = _known(count, 0, b"")
    subject.stage("granted", collect=True, known=known)
    subject.client.attach_all(
        (
            leases[n],
            [(key, b"") for key in keys[n * keys_each : (n + 1) * keys_each]],
        )
        for n in subject.each(range(count), "attaching")
    )
    subject.rest(before)
    known = _known(count, key_count, keys[0])
    subject.stage("attached", collect=True, known=known)
    subject.client.revoke_all(leases[n] for n in subject.each(range(count), "revoking"))
    subject.compact()
    subject.stage("revoked", collect=True, known=_revoked(known))


def _known(count: int, key_count: int, key: bytes) -> dict[str, int]:
    """Return the counts known from the workload, which etcd does not report."""
    return {
        "lease_count_max": count,
        "lease_heap_element_count": count,
        "keyed_lease_count": count if key_count else 0,
        "attached_key_count": key_count,
        "attached_key_count_max": key_count,
        "attached_key_bytes": key_count * len(key),
        "index_key_bytes": key_count * len(key),
    }


def _revoked(known: dict[str, int]) -> dict[str, int]:
    """Return the counts with all leases revoked: 0, except for high-water marks."""
    stays = ("lease_count_max", "attached_key_count_max")
    return {name: known[name] if name in stays else 0 for name in known}


def explain(variants: Sequence[Variant]) -> Findings:
    """Report the cost of leases and their keys, and what remains after revocation."""
    variants = leaders(variants)
    answer = (
        f"A lease takes {_of_lease(variants[0], 'granted')}, including its element in "
        "the heap that orders leases by expiry. Attaching a key adds to the memory "
        "that the key itself needs. "
    )
    if any(map(_has_other_leases, variants)):
        answer += "Other clients granted leases meanwhile, which distorts the sizes."
    else:
        answer += "Revoking leaves the tables of the lease maps, which do not shrink."
    return Findings(
        verdict=[answer], tables=[_table(variants)], charts=_charts(variants)
    )


def _charts(variants: Sequence[Variant]) -> list[Chart]:
    """Chart a lease's memory from grant to revocation, and the memory per key."""
    life = [
        ("key attached" if name == "attached" else name, _of_lease(variant, name))
        for variant in variants[:1]
        for name in ("granted", "attached", "revoked")
        if name != "revoked" or not _has_other_leases(variant)
    ]
    per_key = [
        (variant.name, _cost(variant, "attached", "started", _key_count(variant)))
        for variant in variants
    ]
    return [
        *cost_charts("Memory per lease", life),
        *cost_charts("Lease memory per key, including its share of the lease", per_key),
    ]


def _has_other_leases(variant: Variant) -> bool:
    """Return whether other clients granted leases during the experiment."""
    left, before = (counts_of(variant, name) for name in ("revoked", "started"))
    return left.lease_count > before.lease_count


def _of_lease(variant: Variant, name: str) -> Cost:
    """Return the memory per lease, measured at the stage called `name`."""
    return _cost(variant, name, "started", _lease_count(variant))


def _of_key(variant: Variant) -> Cost:
    """Return the memory per attached key."""
    return _cost(variant, "attached", "granted", _key_count(variant))


def _cost(variant: Variant, name: str, since: str, count: int) -> Cost:
    return cost_of(variant, name, [Component.LEASE], since=since).per(count)


def _lease_count(variant: Variant) -> int:
    granted, started = (counts_of(variant, name) for name in ("granted", "started"))
    return granted.lease_count - started.lease_count


def _key_count(variant: Variant) -> int:
    attached, granted = (counts_of(variant, name) for name in ("attached", "granted"))
    return attached.attached_key_count - granted.attached_key_count


def _table(variants: Sequence[Variant]) -> Table:
    rows = []
    for variant in variants:
        rows += [
            (variant.name, "per granted lease", _of_lease(variant, "granted")),
            (variant.name, "per attached key", _of_key(variant)),
            (variant.name, "retained per revoked lease", _of_lease(variant, "revoked")),
        ]
    names, items, costs = zip(*rows, strict=True)
    return table(
        f"Lease memory with {counted(_lease_count(variants[0]), 'lease')}, bytes",
        {"variant": names, "item": items, **cost_columns(costs)},
        method_of(costs),
    )
