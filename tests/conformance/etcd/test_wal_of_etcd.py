"""Logs and snapshot files that a real etcd wrote."""

import base64
import json
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
from crc32c import crc32c

from miniet.common.protowire import fields
from miniet.raft import codec
from miniet.raft.messages import Entry, EntryType
from miniet.wal import (
    SnapshotFiles,
    Wal,
    WalSnapshot,
    read_log,
    repair,
    valid_snapshots,
)
from miniet.wal.contents import decode_wal_snapshot, encode_wal_snapshot
from miniet.wal.errors import WalLockedError
from miniet.wal.reader import RecordReader
from miniet.wal.record import RecordType, frame
from tests.support.real_etcd import ETCD, RealEtcd

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.skipif(ETCD is None, reason="etcd is not on PATH"),
]

PUTS = {b"key-%03d" % number: b"v" * (number * 7 % 900) for number in range(220)}
# Of InternalRaftRequest.
PUT_FIELD = 4
HEADER_FIELD = 100


LAST = {b"last": b""}


def put_all(etcd: RealEtcd, puts: dict[bytes, bytes]) -> None:
    for key, value in puts.items():
        etcd.post(
            "/v3/kv/put",
            {
                "key": base64.b64encode(key).decode(),
                "value": base64.b64encode(value).decode(),
            },
        )


@pytest.fixture(scope="module", params=["stopped", "killed"])
def data_dir(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Path:
    """The data directory of an etcd that took the puts and then ended."""
    path = tmp_path_factory.mktemp(request.param) / "data"
    with RealEtcd(path, "--snapshot-count=50") as etcd:
        put_all(etcd, PUTS)
        if request.param == "killed":
            # A single etcd answers a put before its log has it: seen in 3.4.23 with
            # puts of 1.4 MB, of which a kill lost the last. All before it are there.
            put_all(etcd, LAST)
            etcd.kill()
    return path


@pytest.fixture
def member(data_dir: Path, tmp_path: Path) -> Path:
    """A copy, free to be changed."""
    return shutil.copytree(data_dir / "member", tmp_path / "member")


def puts_in(entries: Iterable[Entry]) -> list[tuple[bytes, bytes]]:
    """Decode the put requests among the entries, in order."""
    found = []
    for entry in entries:
        if entry.type != EntryType.NORMAL:
            continue
        request = dict(fields(entry.data))
        # Two bare v2 requests are written at the first start; they have no header.
        if HEADER_FIELD in request and PUT_FIELD in request:
            body = request[PUT_FIELD]
            assert isinstance(body, memoryview)
            put = dict(fields(body))
            found.append((bytes(put[1]), bytes(put.get(2, b""))))
    return [put for put in found if put[0] not in LAST]


def test_whole_log_of_etcd_is_read(member: Path) -> None:
    contents = read_log(member / "wal", WalSnapshot())
    assert contents.torn is None
    assert [number for number, _ in fields(contents.metadata)] == [1, 2]
    node_id = dict(fields(contents.metadata))[1]
    assert contents.hard_state.vote == node_id
    indexes = [entry.index for entry in contents.entries]
    assert indexes == list(range(1, len(indexes) + 1))
    assert contents.hard_state.commit <= indexes[-1]
    assert contents.entries[0].type == EntryType.CONF_CHANGE
    assert puts_in(contents.entries) == list(PUTS.items())


def test_newest_etcd_snapshot_matches_its_wal_record(member: Path) -> None:
    valid = valid_snapshots(member / "wal")
    files = SnapshotFiles(member / "snap")
    assert len(valid) >= 4
    assert valid[0] == WalSnapshot()
    snapshot = next(files.readable())
    at = WalSnapshot(snapshot.index, snapshot.term)
    assert at == valid[-1]
    assert len(snapshot.conf_state.voters) == 1
    assert json.loads(snapshot.data)["Root"]["Children"]["0"]["Children"]["members"]
    whole = read_log(member / "wal", WalSnapshot())
    rest = read_log(member / "wal", at)
    assert rest.entries == whole.entries[at.index :]
    assert rest.hard_state == whole.hard_state


def test_reencoded_wal_is_byte_identical_to_etcds(member: Path) -> None:
    paths = sorted((member / "wal").glob("*.wal"))
    for path in paths:
        content = path.read_bytes()
        reader = RecordReader([path])
        written = b""
        crc = 0
        for kind, data in reader:
            encoded = encode_again(RecordType(kind), data)
            assert encoded == (None if kind == RecordType.CRC else data)
            crc = reader.crc if encoded is None else crc32c(encoded, crc)
            written += frame(RecordType(kind), crc, encoded)
        assert written == content[: reader.offset]
        assert content[reader.offset :] == bytes(len(content) - reader.offset)


def encode_again(kind: RecordType, data: memoryview) -> bytes | None:
    """Decode and encode the data of one record."""
    if kind == RecordType.ENTRY:
        return codec.encode_entry(codec.decode_entry(data))
    if kind == RecordType.STATE:
        return codec.encode_hard_state(codec.decode_hard_state(data))
    if kind == RecordType.SNAPSHOT:
        conf_state: Any = dict(fields(data)).get(3)
        return encode_wal_snapshot(
            decode_wal_snapshot(data),
            None if conf_state is None else codec.decode_conf_state(conf_state),
        )
    return None if kind == RecordType.CRC else bytes(data)


def test_resaved_snapshot_file_is_byte_identical_to_etcds(
    member: Path, tmp_path: Path
) -> None:
    theirs = SnapshotFiles(member / "snap")
    ours = SnapshotFiles(tmp_path / "snap")
    assert len(theirs.names()) >= 3
    snapshot = next(theirs.readable())
    path = ours.save(snapshot)
    assert path.name == theirs.names()[0]
    assert path.read_bytes() == (member / "snap" / path.name).read_bytes()


def test_wal_of_a_running_etcd_can_be_read_but_not_opened_for_writing(
    tmp_path: Path,
) -> None:
    with RealEtcd(tmp_path / "data") as etcd:
        etcd.post("/v3/kv/put", {"key": "YQ==", "value": "MQ=="})
        directory = tmp_path / "data" / "member" / "wal"
        contents = read_log(directory, WalSnapshot())
        assert puts_in(contents.entries) == [(b"a", b"1")]
        with pytest.raises(WalLockedError):
            Wal.open(directory, WalSnapshot())
        with pytest.raises(WalLockedError):
            repair(directory)


def test_etcd_starts_from_a_wal_written_by_miniet(
    data_dir: Path, tmp_path: Path
) -> None:
    # The whole log through our writer, in many segments, beside etcd's own database.
    copy = shutil.copytree(data_dir, tmp_path / "data")
    directory = copy / "member" / "wal"
    contents = read_log(directory, WalSnapshot())
    marks = valid_snapshots(directory)[1:]
    shutil.rmtree(directory)
    wal = Wal.create(directory, contents.metadata, segment_bytes=20_000)
    for start in range(0, len(contents.entries), 10):
        wal.append(contents.hard_state, contents.entries[start : start + 10])
        wal.flush(sync=True)
    assert wal.statistics().cut_count > 3
    for mark in marks:
        wal.save_snapshot(mark.index, mark.term)
    wal.close()
    with RealEtcd(copy, "--snapshot-count=50") as etcd:
        reply = etcd.post("/v3/kv/range", {"key": "AA==", "range_end": "AA=="})
        found = {
            base64.b64decode(kv["key"]): base64.b64decode(kv.get("value", ""))
            for kv in reply["kvs"]
        }
        assert found in (PUTS, PUTS | LAST)
        etcd.post("/v3/kv/put", {"key": "YQ==", "value": "MQ=="})
    assert puts_in(read_log(directory, WalSnapshot()).entries) == [
        *PUTS.items(),
        (b"a", b"1"),
    ]
