"""What each release of etcd brings, patch by patch."""

import pytest

from miniet.releases import release_of


@pytest.mark.parametrize(
    ("version", "name"),
    [
        ("3.4.9", "3.4.9"),
        ("v3.5.14", "3.5.14"),
        ("etcd 3.6.14", "3.6.14"),
        ("3.6.0-rc.1", "3.6.0"),
        ("3.5", "3.5.33"),
        ("3.9.2", "3.9.2"),
    ],
)
def test_etcd_version_string_is_mapped_to_its_release(version: str, name: str) -> None:
    assert release_of(version).name == name


@pytest.mark.parametrize("version", ["main", "3", "2.3.8", "3.2.1", "", "3.5.1.7"])
def test_unknown_release_is_rejected(version: str) -> None:
    with pytest.raises(ValueError, match="unknown etcd release"):
        release_of(version)


@pytest.mark.parametrize(
    ("version", "flag"),
    [
        ("3.4.44", ""),
        ("3.5.13", ""),
        ("3.5.14", "experimental-snapshot-catchup-entries"),
        ("3.6.0", "snapshot-catchup-entries"),
        ("3.7.1", "snapshot-catchup-entries"),
    ],
)
def test_catchup_entries_flag_name_depends_on_the_release(
    version: str, flag: str
) -> None:
    assert release_of(version).catch_up_flag == flag


@pytest.mark.parametrize(
    ("version", "keeps"),
    [
        ("3.4.33", False),
        ("3.4.34", True),
        ("3.5.15", False),
        ("3.5.16", True),
        ("3.6.0", True),
        ("3.8.0", True),
    ],
)
def test_backported_behavior_applies_from_the_patch_release_that_introduced_it(
    version: str, keeps: bool
) -> None:
    assert release_of(version).keeps_deletes_at_compaction is keeps


@pytest.mark.parametrize(
    ("version", "in_memory", "on_disk"),
    [("3.3", 0, 100_000), ("3.5", 0, 100_000), ("3.6", 100, 10_000)],
)
def test_default_snapshot_intervals_depend_on_the_etcd_release(
    version: str, in_memory: int, on_disk: int
) -> None:
    release = release_of(version)
    assert (release.memory_snapshot_count, release.snapshot_count) == (
        in_memory,
        on_disk,
    )


@pytest.mark.parametrize(
    ("field", "before", "since"),
    [
        ("watch_channel_slots", "3.4.9", "3.4.10"),
        ("file_step_bytes", "3.5.7", "3.5.8"),
        ("remembers_file_length", "3.5.33", "3.6.0"),
        ("returns_write_buffers", "3.5.32", "3.5.33"),
        ("returns_write_buffers", "3.6.13", "3.6.14"),
        ("shares_history", "3.6.8", "3.6.9"),
        ("entry_object_bytes", "3.6.14", "3.7.0"),
        ("reads_values_for_keys", "3.6.14", "3.7.0"),
        ("streams_ranges", "3.6.14", "3.7.0"),
    ],
)
def test_memory_model_fields_change_at_the_expected_patch_release(
    field: str, before: str, since: str
) -> None:
    old, new = (getattr(release_of(name), field) for name in (before, since))
    assert old != new
    assert getattr(release_of("3.7.1"), field) == new
