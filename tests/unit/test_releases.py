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


@pytest.mark.parametrize(
    ("field", "lacking", "having"),
    [
        ("authorizes_nested_txns", "3.4.41 3.5.27 3.6.8", "3.4.42 3.5.28 3.6.9"),
        ("authorizes_during_alarms", "3.4.45 3.5.35", "3.5.36 3.6.0 3.7.0"),
        ("progress_needs_watcher", "3.4.24 3.5.7", "3.4.25 3.5.8 3.6.0"),
        ("drops_early_progress_requests", "3.4.30 3.5.12", "3.4.31 3.5.13 3.6.0"),
        ("progress_waits_for_start", "3.4.37 3.5.21 3.6.1", "3.4.38 3.5.22 3.6.2"),
        ("keeps_compaction_hashes", "3.4.45 3.5.4", "3.5.5 3.6.0"),
        ("hashes_compact_revision", "3.4.26 3.5.9", "3.4.27 3.5.10 3.6.0"),
        ("ignores_token_of_login", "3.4.27", "3.4.28 3.5.0"),
        ("sends_snapshots_of_learners", "3.4.27", "3.4.28 3.5.0"),
        ("names_sockets_freely", "3.4.45 3.5.12", "3.5.13 3.6.0"),
        ("file_step_bytes", "3.4.23 3.5.7", "3.4.24 3.5.8 3.6.0"),
        (
            "names_corrupt_member",
            "3.4.21 3.4.23 3.5.4 3.5.7 3.5.33",
            "3.4.22 3.5.5 3.5.6 3.6.0",
        ),
    ],
)
def test_rule_applies_in_exactly_the_patch_releases_that_have_it(
    field: str, lacking: str, having: str
) -> None:
    versions = f"{lacking} {having}".split()
    assert [v for v in versions if getattr(release_of(v), field)] == having.split()


@pytest.mark.parametrize(
    ("caller", "versions"),
    [
        ("anyone", "3.4.41 3.5.27"),
        ("root", "3.4.42 3.4.45 3.5.28 3.5.31 3.6.0 3.6.11"),
        ("user", "3.5.32 3.6.12 3.7.0"),
    ],
)
def test_privilege_for_status_depends_on_the_patch_release(
    caller: str, versions: str
) -> None:
    assert {release_of(v).status_caller for v in versions.split()} == {caller}


@pytest.mark.parametrize(
    ("flag", "first_patches"),
    [
        ("experimental-watch-progress-notify-interval", "3.4.11"),
        ("experimental-warning-apply-duration", "3.4.16"),
        ("experimental-enable-lease-checkpoint-persist", "3.4.20 3.5.2"),
        ("max-concurrent-streams", "3.4.20 3.5.5"),
        ("experimental-compact-hash-check-enabled", "3.5.5"),
        ("experimental-compact-hash-check-time", "3.5.5"),
        ("listen-client-http-urls", "3.4.25 3.5.8"),
        ("tls-max-version", "3.4.25 3.5.8"),
        ("tls-min-version", "3.4.25 3.5.8"),
        ("experimental-distributed-tracing-sampling-rate", "3.5.11"),
        ("experimental-snapshot-catchup-entries", "3.5.14"),
        ("experimental-stop-grpc-service-on-defrag", "3.5.14"),
        ("experimental-compaction-sleep-interval", "3.5.16"),
    ],
)
def test_flag_exists_from_the_patch_release_that_added_it(
    flag: str, first_patches: str
) -> None:
    for first in map(release_of, first_patches.split()):
        assert first.has_flag(flag)
        assert not release_of(f"{first.line}.{first.patch - 1}").has_flag(flag)
    assert release_of("3.6.0").has_flag(flag)


def test_metric_exists_from_the_patch_release_that_exports_it() -> None:
    name = "etcd_disk_wal_write_duration_seconds"
    versions = ["3.4.45", "3.5.14", "3.5.15", "3.6.0"]
    assert [v for v in versions if release_of(v).has_metric(name)] == versions[2:]
