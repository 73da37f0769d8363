"""The verdict of `leases` follows its figures."""

from dataclasses import replace

from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.tools.lab.costs import cost_of
from miniet.tools.lab.run import Variant
from miniet.tools.lab.scenarios import leases
from tests.unit.tools.lab.records import capture, column, variant
from tests.unit.tools.lab.test_costs import traced

LEASES = 10_000


def held(count: int, keys: int = 0, queued: int | None = None) -> Capture:
    """Make a lessor that had at most all the leases and keys."""
    return capture(
        lease_count=count,
        lease_count_max=LEASES,
        lease_heap_element_count=count if queued is None else queued,
        keyed_lease_count=min(count, keys),
        attached_key_count=keys,
        attached_key_count_max=keys if count else LEASES,
        attached_key_bytes=24 * keys,
    )


def run(
    *, left: int = 0, queued: int = 0, traced_bytes: tuple[int, int, int] | None = None
) -> Variant:
    """Follow leases with a key each; `traced_bytes`: in all, when granted and so on."""
    stages = {
        "started": capture(),
        "granted": held(LEASES),
        "attached": held(LEASES, LEASES),
        "revoked": held(left, queued=queued),
    }
    for name, size in zip(stages, (0, *(traced_bytes or ())), strict=False):
        if traced_bytes:
            found = replace(traced(0), bytes_by_component={Component.LEASE: size})
            stages[name] = replace(stages[name], traced=found)
    return variant("1 key per lease", stages)


def verdict(found: Variant) -> str:
    return "\n".join(leases.explain([found]).verdict)


def predicted(found: Variant, name: str, since: str = "started") -> int | None:
    cost = cost_of(found, name, [Component.LEASE], since=since)
    return cost.per(LEASES).predicted


def test_verdict_starts_with_the_measured_cost():
    found = run(traced_bytes=(3_180_000, 6_210_000, 890_000))
    findings = leases.explain([found])
    assert findings.verdict[0].startswith("A lease takes 318 B (measured on miniet)")
    assert column(findings, "miniet, measured") == [318, 303, 89]
    assert column(findings, "etcd, predicted") == [
        predicted(found, "granted"),
        predicted(found, "attached", "granted"),
        predicted(found, "revoked"),
    ]


def test_prediction_without_a_measurement_is_labelled():
    assert "B (predicted for etcd)" in verdict(run())
    assert set(column(leases.explain([run()]), "miniet, measured")) == {"not measured"}


def test_leases_of_other_clients_are_reported():
    assert "Other clients" in verdict(run(left=3))
    assert "Other clients" not in verdict(run())


def test_table_has_a_row_for_each_cost() -> None:
    (table,) = leases.explain([run()]).tables
    assert [row[1] for row in table.rows] == [
        "per granted lease",
        "per attached key",
        "retained per revoked lease",
    ]
