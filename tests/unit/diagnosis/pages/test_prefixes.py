"""What the page on prefixes says first."""

import pytest

from miniet.diagnosis.pages.prefixes import keys_page
from miniet.memory.prefix_table import table_of
from miniet.memory.prefixes import PrefixTally
from miniet.report import text
from tests.support.report_records import capture_of_files

MIB = 1 << 20


def _verdict(held: dict[bytes, dict[str, int]]) -> str:
    """Return the first paragraph of the page for these keys, on one line."""
    tally = PrefixTally()
    for key, counts in held.items():
        row = tally.row(key)
        row.key_count += 1
        for name, count in counts.items():
            setattr(row, name, getattr(row, name) + count)
    page = text.write(keys_page(table_of(tally), capture_of_files("3.5"), "Keys"))
    return " ".join(page.split("\n\n")[1].split())


@pytest.mark.parametrize(
    ("held", "said"),
    [
        ({}, "There are no keys."),
        ({b"/a/x": {"value_bytes": 5 * MIB}}, "Delete keys that are no longer"),
        ({b"/a/x": {"old_revision_bytes": 5 * MIB}}, "--auto-compaction-retention"),
        ({b"/a/x": {"log_bytes": 5 * MIB}}, "how to shorten the log"),
        (
            {b"/registry/pods/a/x": {"old_revision_bytes": 5 * MIB}},
            "--etcd-compaction-interval",
        ),
        ({b"/registry/events/a/x": {"value_bytes": 5 * MIB}}, "--event-ttl"),
        (
            {b"/registry/secrets/a/x": {"value_bytes": 5 * MIB}},
            "Most of that data is under /registry/secrets/a/. Helm stores",
        ),
        (
            {b"%032x" % (n << 99): {"value_bytes": MIB} for n in range(9)},
            "Keys that share no prefix hold 100 % of 9.0 MiB",
        ),
        (
            {b"/registry/r%d/x" % n: {"value_bytes": MIB} for n in range(9)},
            "No prefix dominates. The largest, /registry/r0/, holds 11 % of 9.0 MiB",
        ),
    ],
    ids=[
        "none", "live", "history", "log", "history of kubernetes", "events", "secrets",
        "hashes", "spread",
    ],
)  # fmt: skip
def test_summary_names_the_largest_prefix_and_explains_how_to_shrink_it(
    held: dict[bytes, dict[str, int]], said: str
) -> None:
    assert said in _verdict(held)


def test_small_store_gets_no_advice() -> None:
    verdict = _verdict({b"/a/x": {"value_bytes": MIB}})
    assert verdict == (
        "/a/ holds 100 % of 1.0 MiB of keys and values: 1.0 MiB of live data."
    )
