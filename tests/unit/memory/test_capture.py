"""A capture is kept as JSON, and what does not fit is refused by its field."""

import json
import math
from pathlib import Path
from typing import Any

import pytest

from miniet.memory.capture import Capture
from miniet.memory.components import Component
from miniet.memory.health import Health, Member
from tests.unit.memory.captures import capture, go_memory, traced

CAPTURES = {
    "of a process": capture(),
    "traced": capture(traced=traced(raft=400, server=100, other=7)),
    "of a real etcd": capture(
        product="etcd 3.4.23",
        unseen=("raft_entry_count", "lease_heap_element_count"),
        process=None,
        baseline=None,
        go=go_memory(),
    ),
    "unusual values": capture(
        time_s=math.inf,
        flags={"\udc80": "\udcff"},
        health=Health(
            alarms=(),
            member_id=2**64 - 1,
            has_leader=None,
            members=(Member(member_id=1, name="a"),),
        ),
    ),
}


@pytest.mark.parametrize("made", CAPTURES.values(), ids=CAPTURES)
def test_capture_round_trips_through_save_and_load(
    tmp_path: Path, made: Capture
) -> None:
    made.save(tmp_path / "a.json")
    assert Capture.load(tmp_path / "a.json") == made
    assert json.loads((tmp_path / "a.json").read_text()) == made.to_json()


def test_json_uses_component_names_as_keys() -> None:
    made = capture(traced=traced(raft=400))
    document = made.to_json()
    assert document["traced"]["bytes_by_component"]["raft"] == 400
    assert list(document["traced"]["lines"]) == [str(each) for each in Component]


DAMAGES: dict[str, tuple[dict[str, Any], str]] = {
    "other file": (
        {"format": "run"},
        "this is not a miniet capture file; create one with `miniet memory capture`",
    ),
    "version": (
        {"version": 2},
        "unsupported miniet capture version 2; expected version 1. Read the file with "
        "the miniet release that wrote it",
    ),
    "text for number": (
        {"process": {"resident_bytes": "1"}},
        "Expected `int`, got `str` - at `$.process.resident_bytes`",
    ),
    "fraction": (
        {"process": {"resident_bytes": 1.5}},
        "Expected `int`, got `float` - at `$.process.resident_bytes`",
    ),
    "truth for number": (
        {"time_s": True},
        "Expected `float`, got `bool` - at `$.time_s`",
    ),
    "missing field": (
        {"process": {}},
        "Object missing required field `resident_bytes` - at `$.process`",
    ),
    "list for object": (
        {"counts": []},
        "Expected `object`, got `array` - at `$.counts`",
    ),
    "object for list": (
        {"unseen": {}},
        "Expected `array`, got `object` - at `$.unseen`",
    ),
    "wrong item": (
        {"unseen": ["a", 2]},
        "Expected `str`, got `int` - at `$.unseen[1]`",
    ),
    "null": ({"label": None}, "Expected `str`, got `null` - at `$.label`"),
    "release": ({"profile": "3.2"}, "unknown etcd release '3.2'; use 3.3 to 3.7"),
}


@pytest.mark.parametrize(("damage", "message"), DAMAGES.values(), ids=DAMAGES)
def test_invalid_field_is_rejected_with_a_one_line_error_naming_it(
    tmp_path: Path, damage: dict[str, Any], message: str
) -> None:
    file = tmp_path / "a.json"
    file.write_text(json.dumps(capture().to_json() | damage))
    with pytest.raises(ValueError, match=r".") as refusal:
        Capture.load(file)
    assert str(refusal.value) == f"{file}: {message}"


def test_unknown_component_is_rejected() -> None:
    document = capture(traced=traced()).to_json()
    document["traced"]["lines"] = {"rafts": []}
    with pytest.raises(ValueError, match=r"'rafts'.*\$\.traced\.lines"):
        Capture.from_json(document)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "not JSON: Expecting value"),
        (b'{"format": ', "not JSON: Expecting value"),
        (b"\xff\xfe\x00", "binary, or its text is not UTF-8"),
        (b"[]", "this is not a miniet capture"),
    ],
    ids=["empty", "cut off", "binary", "list"],
)
def test_non_capture_file_is_rejected_with_a_one_line_error(
    tmp_path: Path, content: bytes, message: str
) -> None:
    file = tmp_path / "a.json"
    file.write_bytes(content)
    with pytest.raises(ValueError, match=message) as refusal:
        Capture.load(file)
    assert str(file) in str(refusal.value)
    assert "\n" not in str(refusal.value)


def test_missing_file_raises_file_not_found_error(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError):
        Capture.load(tmp_path / "none")
