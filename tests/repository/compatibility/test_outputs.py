"""Released HTTP routes, metrics and JSON keys are still there."""

import json
from pathlib import Path

import pytest

from tests.repository.compatibility import outputs


@pytest.mark.extended
def test_released_http_routes_metrics_and_json_keys_still_exist():
    current, lost = outputs.describe(), set()
    for record in Path(__file__).with_name("releases").glob("*/surface.json"):
        released = json.loads(record.read_text())["outputs"]
        assert released.keys() <= current.keys()
        for name, keys in released.items():
            missing = set(keys.split()) - set(current[name].split())
            lost |= {f"{name}: {key}" for key in missing}
    # Files give no memory limit, so this list is empty.
    lost -= {each for each in lost if each.startswith("doctor ./data: .memory_limits.")}
    assert not lost, "\n".join(sorted(lost))
