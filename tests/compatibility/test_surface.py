"""Released import paths, names, arguments and flags keep working."""

import json
from pathlib import Path

import pytest

from tests.compatibility import surface

pytestmark = pytest.mark.filterwarnings("ignore:miniet.*deprecated:DeprecationWarning")


@pytest.fixture(params=["c4bcd10"])
def released(request):
    path = Path(__file__).parent / "releases" / request.param / "surface.json"
    return json.loads(path.read_text())


def test_modules_import(released):
    assert "\n".join(surface.lost_modules(released["modules"])) == ""


def test_exported_names_keep_their_attributes_and_arguments(released):
    assert "\n".join(surface.lost_names(released["names"])) == ""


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
