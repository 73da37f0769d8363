"""Released import paths, names, arguments and flags keep working."""

import json
import re
from pathlib import Path

import pytest

from tests.repository.compatibility import surface

pytestmark = pytest.mark.filterwarnings("ignore:miniet.*deprecated:DeprecationWarning")


RELEASES = Path(__file__).with_name("releases")

# What c4bcd10 took from 7011879 for good. Do not add to this.
NOT_RESTORED = {
    # Parts of replaced implementations; none of their names was exported.
    "miniet.server.grpc_server",
    "miniet.server.page",
    "miniet.server.pumped_stream",
    "miniet.server.unsupported",
    # The two releases disagree on the order. Keyword arguments work for both.
    "miniet.engine:EngineConfig has a different positional order",
    "miniet.lab:Options has a different positional order",
    "miniet.raft:RaftConfig has a different positional order",
    "miniet.raft:RaftStatistics has a different positional order",
    # An argument has a different type in each release. `Lab.subjects` and
    # `profile_of` create these objects in both.
    "miniet.lab:Subject rejects server, where",
    "miniet.lab:Subject requires context, servers",
    "miniet.predict:Profile rejects entry_bytes, event_bytes, is_measured, "
    "key_value_bytes, lease_element_bytes, name, tree_item_bytes, watch_channel_slots",
}


@pytest.fixture(
    params=sorted(each.parent.name for each in RELEASES.glob("*/surface.json"))
)
def released(request):
    described = json.loads((RELEASES / request.param / "surface.json").read_text())
    return described | {"lost": NOT_RESTORED if request.param == "7011879" else set()}


def test_every_released_module_can_still_be_imported(released):
    lost = set(surface.lost_modules(released.get("modules", {}))) - released["lost"]
    assert not lost, "\n".join(sorted(lost))


def test_exported_names_keep_their_attributes_and_arguments(released):
    lost = set(surface.lost_names(released["names"])) - released["lost"]
    assert not lost, "\n".join(sorted(lost))


def test_the_manual_imports_only_public_names():
    root = RELEASES.parents[3]
    used = {
        f"{module}:{name}"
        for page in (root / "README.md", *root.glob("docs/*.md"))
        for module, names in re.findall(
            r"^from (miniet\S*) import (.+)", page.read_text(), re.MULTILINE
        )
        for name in names.split(", ")
    }
    assert used
    assert not used - set(surface.public_names())


def test_commands_keep_their_flags(released):
    current = surface.flags()
    for command, flags in released["flags"].items():
        assert set(flags.split()) <= set(current[command]), command


@pytest.mark.parametrize(
    ("function", "reasons"),
    [
        (lambda a, b=0, d=0, *, c=0: None, []),
        (lambda a, b=0: None, ["rejects c"]),
        (lambda a, b, *, c=0: None, ["requires b"]),
        (lambda a, d=0, b=0, *, c=0: None, ["has a different positional order"]),
        (lambda a, *, b=0, c=0: None, ["has a different positional order"]),
    ],
)
def test_incompatible_signatures_are_detected(function, reasons):
    assert list(surface.broken_calls("a,b=,*,c=", function)) == reasons
