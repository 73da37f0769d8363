import pytest

from miniet.memory.components import COUNTERPARTS, Component, GoComponent
from miniet.memory.counts import Counts
from miniet.memory.predict import GoModel, profile_of


@pytest.mark.parametrize(
    ("version", "name", "go"),
    [
        ("3.3.27", "3.3.27", "1.12"),
        ("3.4.9", "3.4.9", "1.12"),
        ("v3.5.1", "3.5.1", "1.16"),
        ("3.5.14", "3.5.14", "1.19"),
        ("3.5.16", "3.5.16", "1.22"),
        ("3.6.0", "3.6.0", "1.22"),
        ("etcd 3.6.14", "3.6.14", "1.24"),
        ("3.7", "3.7.1", "1.24"),
    ],
)
def test_each_etcd_version_maps_to_its_memory_model_and_go_version(
    version: str, name: str, go: str
) -> None:
    profile = profile_of(version)
    assert (profile.name, profile.go.version) == (name, go)


def test_explicit_go_version_overrides_the_release_default() -> None:
    assert profile_of("3.4.23", go="go1.19.8").go.version == "1.19"
    with pytest.raises(ValueError, match="is not a Go version"):
        profile_of("3.4.23", go="2.0")


def test_unknown_etcd_version_is_rejected() -> None:
    with pytest.raises(ValueError, match="unknown etcd release"):
        profile_of("3.2")


def test_future_etcd_version_is_modelled_as_the_newest_known_one_with_a_note() -> None:
    profile = profile_of("3.8.2")
    assert profile.name == "3.7.1"
    assert profile.note.startswith("etcd 3.8.2 is newer than this version")
    assert GoModel(profile).step(Counts()).notes == (profile.note,)


@pytest.mark.parametrize("version", ["3.4.23", "3.5.1", "3.5.36", "3.6.14", "3.7.4"])
def test_etcd_version_equivalent_to_a_measured_one_gets_no_caveat(version: str) -> None:
    assert profile_of(version).note == ""


@pytest.mark.parametrize(
    ("version", "near"),
    [
        ("3.3.27", "3.4.23"),
        ("3.4.9", "3.4.23"),
        ("3.5.15", "3.5.1 and 3.5.33"),
        ("3.6.5", "3.6.14"),
    ],
)
def test_note_names_the_etcd_version_whose_measurements_are_used_instead(
    version: str, near: str
) -> None:
    note = profile_of(version).note
    assert note.startswith(f"etcd {version} itself was not measured")
    assert note.endswith(f"measurements of {near}.")


def test_every_miniet_component_maps_to_go_components() -> None:
    assert set(COUNTERPARTS) == set(Component)
    beside = {go for found in COUNTERPARTS.values() for go in found}
    assert set(GoComponent) - beside == {GoComponent.FIXED}


def test_component_labels_are_at_most_20_characters() -> None:
    assert all(len(key.label) <= 20 for key in GoComponent)
