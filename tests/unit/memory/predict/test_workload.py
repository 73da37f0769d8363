from pathlib import Path

import pytest

from miniet.memory.predict import Workload, profile_of
from miniet.memory.predict.workload import parse_size


def names(workload: Workload) -> list[str]:
    return [stage.name for stage in workload.stages(profile_of("3.4"))]


def test_workload_has_phases_only_for_the_requested_operations() -> None:
    assert names(Workload(puts=10)) == ["empty", "loaded"]
    assert names(Workload(puts=10, compact=True, defragment=True, rest=True)) == [
        "empty",
        "loaded",
        "compacted",
        "defragmented",
        "after 1 min",
        "after 6 min",
    ]


def test_workload_lists_a_named_phase_for_each_kind_of_operation() -> None:
    everything = Workload(
        puts=10,
        keys=5,
        leases=2,
        connections=2,
        streams=1,
        watchers=1,
        ranges=1,
        deletes=2,
        compact=True,
        defragment=True,
        restart=True,
    )
    assert names(everything)[1:] == [
        "connected",
        "leases granted",
        "loaded",
        "watching",
        "ranges answered",
        "deleted",
        "compacted",
        "defragmented",
        "restarted",
    ]


def test_workload_loads_from_a_toml_file(tmp_path: Path) -> None:
    file = tmp_path / "load.toml"
    file.write_text("puts = 1000\nvalue_size = 1048576\ncompact = true\n")
    assert Workload.load(file) == Workload(puts=1000, value_size=2**20, compact=True)
    file.write_text('value_size = "1MiB"\n')
    assert Workload.load(file).value_size == 2**20


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("1024", 1024),
        ("17B", 17),
        ("16KiB", 2**14),
        ("1m", 2**20),
        ("1.5MiB", 3 * 2**19),
        ("2 GB", 2**31),
    ],
)
def test_parse_size_accepts_unit_suffixes(text: str, size: int) -> None:
    assert parse_size(text) == size


@pytest.mark.parametrize("text", ["", "MiB", "1.5", "1.5B", "-1", "1TiB", "1kk"])
def test_parse_size_rejects_invalid_sizes(text: str) -> None:
    with pytest.raises(ValueError, match=r"not a size; use 1024, 16KiB or 1\.5MiB"):
        parse_size(text)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("put = 1", "unknown workload setting: put"),
        ('puts = "many"', "puts: 'many' is not a whole number"),
        ("puts = true", "puts must be a whole number: True"),
        ("compact = 1", "compact must be true or false: 1"),
        ("puts = -1", "puts must be 0 or more: -1"),
        ("keys = 0", "keys must be at least 1: 0"),
        ("puts", "Expected '=' after a key"),
        ("# \udcff", "not a text file"),
    ],
)
def test_invalid_workload_file_error_names_the_file_and_problem(
    tmp_path: Path, text: str, said: str
) -> None:
    file = tmp_path / "load.toml"
    file.write_text(text, errors="surrogateescape")
    with pytest.raises(ValueError, match=rf"load\.toml: .*{said}"):
        Workload.load(file)


def test_watchers_get_one_stream_per_connection_by_default() -> None:
    load = Workload(connections=3, watchers=1000)
    (*_, last) = load.stages(profile_of("3.4"))
    assert (last.counts.stream_count, last.counts.watcher_count) == (3, 1000)


@pytest.mark.parametrize(
    ("load", "flags"),
    [
        (
            Workload(puts=400_000, keys=400_000, value_size=10_240),
            {"quota-backend-bytes": 6 << 30},
        ),
        (
            Workload(puts=400_000, value_size=10_240, quota_backend_bytes=8 << 30),
            {},
        ),
        (Workload(puts=1, value_size=3 << 19), {"max-request-bytes": (3 << 19) + 36}),
        (Workload(puts=500, keys=500, puts_per_txn=500), {"max-txn-ops": 500}),
        (Workload(puts=500, keys=500, puts_per_txn=128), {}),
    ],
)
def test_workload_reports_the_etcd_flags_needed_to_load_its_data(
    load: Workload, flags: dict[str, int]
) -> None:
    stages = {stage.name: stage for stage in load.stages(profile_of("3.4"))}
    assert stages["empty"].needed_flags == {}
    assert stages["loaded"].needed_flags == flags


@pytest.mark.parametrize("release", ["3.5", "3.6"])
def test_raft_log_is_a_range_if_timing_decides_on_the_last_snapshot(release):
    def restarted(extra_puts):
        profile = profile_of(release)
        puts = profile.release.snapshot_count + extra_puts
        load = Workload(puts=puts, value_size=8000, in_flight=16, restart=True)
        return [*load.stages(profile)][-1].known, puts * 8000

    known, written_bytes = restarted(0)
    assert known["raft"].low < 1000 < written_bytes < known["raft"].high
    assert restarted(-50)[0] == restarted(50)[0] == {}
