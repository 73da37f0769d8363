"""`miniet inspect` shows the same contents for miniet and for a real etcd's files."""

import json
import random

import pytest
from click.testing import CliRunner

import miniet
from miniet.cli.group import main
from miniet.client import EtcdClient
from tests.support.binaries import find_binary
from tests.support.fingerprint import fingerprint
from tests.support.go_heap import EXACT_PROFILE, live_heap
from tests.support.real_etcd import RealEtcd

SELECTIONS = [
    ["--limit=1000"],
    [],
    ["/pods/3", "--limit=20"],
    ["/pods/1", "--prefix"],
    ["missing"],
]


def run(*arguments):
    return CliRunner().invoke(main, ["inspect", *map(str, arguments)])


def inspect(*arguments):
    result = run(*arguments, "--json")
    assert result.exit_code == 0, result.output
    return miniet.Inspection.from_json(json.loads(result.stdout))


def write(client):
    """Puts of mixed sizes, hot keys, txns, deletes, leases and a compaction."""
    rng = random.Random(1)
    for lease in (1, 2, 3):
        client.grant(1_000 * lease, lease=lease)
    for step in range(150):
        key = b"/pods/%d" % rng.choice([3, 3, rng.randrange(20)])
        value = bytes(rng.choice([0, 10, 3_000, 70_000]))
        if step == 60:
            client.compact(client.range("none").header.revision - 5)
        elif step % 10 == 9:
            client.delete(key, prefix=step % 20 == 9)
        elif step % 10 == 5:
            client.txn(success={key: value, b"\xff\x00": b"1", b"/pods/12x": None})
        else:
            client.put(key, value, lease=rng.randrange(4))
    client.revoke(2)
    client.put("last")


def contents(found):
    leases = [each for each in found.leases.leases if not each.is_revoked]
    return {
        "revisions": (found.revision, found.compact_revision),
        "index": (found.index.keys, found.index.omitted_count),
        "backend": (found.backend.records, found.backend.omitted_count),
        "leases": [(each.id, each.ttl_s, each.key_count) for each in leases],
        "holders": [each for each in found.holders if each.structure != "raft_log"],
    }


def writes(found):
    return [(e.kind, e.writes) for e in found.raft_log.entries if e.writes]


@pytest.mark.etcd
@pytest.mark.parametrize("release", ["3.4", "3.5", "3.6", "3.7"])
def test_etcd_files_show_the_same_contents_as_a_live_miniet(release, tmp_path):
    binary = find_binary("etcd", release) or pytest.skip(f"no etcd {release}")
    data, snapshot = tmp_path / "data", tmp_path / "backup.db"
    with RealEtcd(data, binary=binary) as real, EtcdClient(real.client_url) as client:
        write(client)
        snapshot.write_bytes(b"".join(part.blob for part in client.snapshot()))
        refused = run(real.client_url)
        assert refused.exit_code == 2
        assert "Pass its data directory" in refused.stderr
        assert inspect(data, "last").index.keys
        version = client.status().version
    before = fingerprint(tmp_path)
    with miniet.Server(emulate=version) as etcd:
        write(etcd.client())
        with etcd.hold("commit"):
            for selection in SELECTIONS:
                live = inspect(etcd.endpoint, *selection)
                directory = inspect(data, *selection)
                assert contents(directory) == contents(live)
                assert contents(inspect(snapshot, *selection)) == contents(live)
                assert writes(directory) == writes(live)
    assert fingerprint(tmp_path) == before


@pytest.mark.extended
def test_miniet_data_directory_matches_the_live_server(tmp_path):
    with miniet.Server(tmp_path) as etcd:
        write(etcd.client())
        with etcd.hold("commit"):
            live = [inspect(etcd.endpoint, *selection) for selection in SELECTIONS]
    for selection, expected in zip(SELECTIONS, live, strict=True):
        found = inspect(tmp_path, *selection)
        assert (contents(found), writes(found)) == (
            contents(expected),
            writes(expected),
        )
    assert "watchers    not stored on disk" in run(tmp_path).stdout


def test_damaged_snapshot_shows_readable_records_with_a_note(tmp_path):
    path = tmp_path / "backup.db"
    with miniet.Server() as etcd:
        etcd.load({f"key/{n}": "x" * 500 for n in range(200)})
        etcd.save(path)
    data = bytearray(path.read_bytes())
    page = data.index(b"key/100") // 4096 * 4096
    data[page : page + 4096] = bytes(4096)
    path.write_bytes(data)
    found = inspect(path)
    assert 150 < found.backend.record_count < 200
    assert found.notes[0].startswith("Damaged: ")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["missing.db"], "no such file"),
        ([__file__], "not an etcd or miniet database"),
        ([".", "--prefix"], "a prefix needs a key"),
        ([".", ""], "the key is empty"),
        ([".", "--limit=1001"], "1001"),
    ],
)
def test_bad_input_is_reported(arguments, message):
    result = run(*arguments)
    assert result.exit_code == 2
    assert message in result.stderr


@pytest.mark.etcd
@pytest.mark.extended
@pytest.mark.parametrize("release", ["3.5", "3.6"])
def test_raft_log_size_from_the_files_of_a_running_etcd_matches_its_heap_profile(
    release, tmp_path
):
    binary = find_binary("etcd", release) or pytest.skip(f"no etcd {release}")
    flags = ["--snapshot-count=20", "--enable-pprof", "--unsafe-no-fsync"]
    real = RealEtcd(tmp_path / "data", *flags, binary=binary)
    real.environment = EXACT_PROFILE

    def check(copies):
        found = inspect(real.data_dir, "big")
        in_log = [each.count for each in found.holders if each.structure == "raft_log"]
        assert sum(in_log) == copies
        assert "etcd is running on these files" in " ".join(found.notes)
        profile = live_heap(real.client_url)
        assert found.raft_log.size.etcd_bytes == pytest.approx(
            profile["raft"], rel=0.2, abs=2 << 20
        )

    with real, EtcdClient(real.client_url) as client:
        for key, size in [("big", 1 << 20)] * 20 + [("small", 1)] * 30:
            client.put(key, bytes(size))
        check(copies=20)
    assert "would hold after a restart" in inspect(real.data_dir).notes[-1]
    with real:
        check(copies=0)


@pytest.mark.etcd
@pytest.mark.extended
def test_inspect_shows_that_etcd_3_6_holds_fewer_entries_than_a_restart_would_load(
    tmp_path,
):
    binary = find_binary("etcd", "3.6") or pytest.skip("no etcd 3.6")
    flags = ["--enable-pprof", "--unsafe-no-fsync"]
    real = RealEtcd(tmp_path / "data", *flags, binary=binary)
    real.environment = EXACT_PROFILE
    with real, EtcdClient(real.client_url) as client:
        client.put_all([(b"key", bytes(8_000))] * 7_000)
        for _ in range(3):
            client.put("last")
        found = inspect(real.data_dir)
        assert found.raft_log.entry_count == pytest.approx(5_050, abs=53)
        assert found.raft_log.size.etcd_bytes == pytest.approx(
            live_heap(real.client_url)["raft"], rel=0.2
        )
        assert "A restart would load 7,007 entries" in found.notes[-1]


def test_inspect_notes_that_a_member_is_running_on_the_data_directory(tmp_path):
    with miniet.Server(tmp_path, unsafe_no_fsync=True):
        assert "A member is running on these files" in run(tmp_path).stdout
    assert "running" not in run(tmp_path).stdout
