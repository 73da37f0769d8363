"""The demo's file stays right when a reader changes its loads."""

import re
import runpy
from pathlib import Path

import pytest

from miniet.tools.demo import five_structures

pytestmark = [pytest.mark.traced, pytest.mark.extended]


@pytest.mark.timeout(300)
@pytest.mark.parametrize("factor", [0.5, 2, 4])
def test_each_structure_grows_with_its_load_and_is_freed(factor, tmp_path, capsys):
    text, count = re.subn(
        r"(?m)^(PUTS|KEYS|LEASES) = (\w+)",
        lambda found: f"{found[1]} = {round(int(found[2]) * factor)}",
        Path(five_structures.__file__).read_text().replace('"expiry"', '"renamed"'),
    )
    assert count == 3
    (copy := tmp_path / "copy.py").write_text(text)
    loads = runpy.run_path(str(copy), run_name="__main__")
    _, *rows, setting = capsys.readouterr().out.splitlines()

    values = loads["PUTS"], len(loads["VALUE"])
    keys, leases = (loads["KEYS"], 260), (loads["LEASES"], 230)
    events, two_ranges = (129, values[1]), (values[0], 2 * values[1])
    items = [values, values, keys, leases, events, two_ranges]
    for row, (count, item_bytes) in zip(rows, items, strict=True):
        grown, freed = map(int, re.findall(r"[+-]\d+", row.replace(",", "")))
        assert f" {count:,} " in row
        assert grown == pytest.approx(count * item_bytes / 1024, rel=0.25), row
        assert -freed > grown / 2, row
    assert f"--snapshot-catchup-entries={loads['CATCHUP_ENTRIES']};" in setting
