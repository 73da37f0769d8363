"""A data directory gives the same evidence inside an archive as on disk."""

import tempfile
from dataclasses import replace

import pytest

from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.evidence import collect
from tests.conformance.commands.test_lost_files import stopped_member
from tests.unit.diagnosis.evidence.bundles import pack

pytestmark = pytest.mark.etcd


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    """Return a member's files, without most of the WAL's preallocated zeros."""
    data_dir = stopped_member(tmp_path_factory.mktemp("member")).data_dir
    found = {}
    for path in sorted(data_dir.glob("member/*/*")):
        with path.open("rb") as file:
            found[f"etcd/{path.relative_to(data_dir)}"] = file.read(1 << 20)
    return found


def without(files, suffix):
    return {name: data for name, data in files.items() if not name.endswith(suffix)}


def summary(evidence):
    findings = [(each.kind, each.evidence) for each in diagnose(evidence).findings]
    files = replace(evidence.capture.files, path="", data_dir="", is_in_use=None)
    return findings, files, evidence.capture.counts, evidence.wal, evidence.identity


@pytest.mark.parametrize("form", ["tar.gz", "zip"])
@pytest.mark.parametrize("lost", ["nothing", "/db", ".wal"])
def test_archived_data_directory_gives_the_same_evidence_as_one_on_disk(
    files, form, lost, tmp_path, monkeypatch
):
    files = without(files, lost) | {"etcd/member/wal/0.tmp": bytes(1024)}
    (temporary := tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(temporary))
    on_disk = collect(pack(files, tmp_path / "folder"))
    packed = collect(pack(dict(reversed(files.items())), tmp_path / "archive", form))
    assert summary(packed) == summary(on_disk)
    assert bool(packed.capture.files.damages) == (lost == "/db")
    assert not any("Skipped" in note for note in packed.notes)
    assert str(temporary) not in repr(packed)
    assert [*temporary.iterdir()] == []


def test_truncated_archive_does_not_make_the_member_look_damaged(files, tmp_path):
    path = pack(files, tmp_path / "archive", "tar")
    path.write_bytes(path.read_bytes()[: -(1 << 19)])
    evidence = collect(path)
    assert evidence.capture.counts.key_count == 35
    assert not evidence.capture.files.damages
    assert any("truncated or damaged archive" in note for note in evidence.notes)
