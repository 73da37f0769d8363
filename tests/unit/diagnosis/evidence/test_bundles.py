"""Whole support bundles: which member each file describes, and what is skipped."""

import gzip
import random
import tempfile
from functools import cache
from pathlib import Path, PurePosixPath

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.evidence import EvidenceError, collect, collect_members
from miniet.diagnosis.evidence.disk import files as reader
from miniet.diagnosis.evidence.disk import streams
from miniet.diagnosis.evidence.formats import documents
from tests.unit.diagnosis.evidence import bundles, texts
from tests.unit.diagnosis.evidence.bundles import KILL, pack, scrape

PACKED_DB = Path(__file__).parents[2] / "memory/datadir/data/etcd-3.6.db.gz"
BUNDLES = bundles.ALL | {"backup": {"db/snapshot": PACKED_DB.read_bytes()}}


def read(files, form="folder"):
    with tempfile.TemporaryDirectory() as folder:
        return collect_members(pack(files, Path(folder, "in"), form))


def findings(files, form="folder"):
    return {
        member.identity.member_id: [
            (each.kind, each.confidence, each.title, each.at_stake_bytes, each.evidence)
            for each in diagnose(member).findings
        ]
        for member in read(files, form)
    }


@cache
def original_findings(name):
    return findings(BUNDLES[name])


@pytest.mark.parametrize(
    ("name", "count", "expected"),
    [
        ("must_gather", 3, {"memory-limit": [0xA2], "large-ranges": [0xA3]}),
        ("kind_export", 2, {"memory-limit": [0xA1], "large-ranges": [0xA1]}),
        ("rancher", 3, {"memory-limit": [0xA2], "no-space": [0xA1, 0xA2, 0xA3]}),
        ("sosreport", 1, {"memory-limit": [0xA1]}),
    ],
)
def test_findings_are_attributed_to_the_right_members(name, count, expected):
    found = original_findings(name)
    assert len(read(BUNDLES[name])) == count
    for kind, members in expected.items():
        assert [n for n in sorted(found) if kind in [f[0] for f in found[n]]] == members


@pytest.mark.extended
@settings(max_examples=40, deadline=None)
@given(st.sampled_from(sorted(BUNDLES)), st.sampled_from(bundles.FORMS), st.data())
def test_findings_are_unaffected_by_unrelated_files_duplicates_and_repacking(
    name, form, data
):
    files = dict(BUNDLES[name])
    paths = st.sampled_from(sorted(files)).map(PurePosixPath)
    for path in data.draw(st.lists(paths, max_size=3)):
        copy = data.draw(st.sampled_from([f"{path}.1", f"copy/{path}"]))
        files[copy] = files[str(path)]
    for other in data.draw(st.sets(st.sampled_from(sorted(bundles.UNRELATED)))):
        folder = data.draw(st.sampled_from([*data.draw(paths).parents]))
        files[str(folder / other)] = bundles.UNRELATED[other]
    order = data.draw(st.permutations(sorted(files)))
    assert findings({k: files[k] for k in order}, form) == original_findings(name)


@pytest.mark.parametrize("name", bundles.UNRELATED)
def test_unrelated_file_is_named_in_a_note_but_not_used_as_evidence(name):
    (member,) = read({"metrics": texts.SCRAPE, name: bundles.UNRELATED[name]})
    assert len(member.origins) == 1
    assert name in " ".join(member.notes)


@pytest.mark.parametrize("text", texts.ALL.values(), ids=texts.ALL)
def test_every_file_type_is_recognized_in_a_bundle(text):
    assert read({"file": text})[0].origins


def test_oom_kill_on_another_node_is_noted_but_not_assigned_to_a_member():
    notes = " ".join(read(bundles.must_gather())[0].notes)
    assert "nodes/worker/dmesg shows an OOM kill, but it could not be matched" in notes


def test_oom_kill_that_could_belong_to_several_members_is_assigned_to_none():
    members = read({"a": scrape(1), "b": scrape(2), "dmesg": KILL("etcd")})
    assert [member.log for member in members] == [None, None]
    assert "dmesg shows an OOM kill" in " ".join(members[0].notes)


def test_metrics_of_another_member_are_not_merged_with_an_oom_killed_pod():
    pods = {f"pod{n}": bundles.pod(n, is_killed=n == 1) for n in (1, 2)}
    members = read(pods | {"metrics": scrape(2)})
    assert not any(m.metrics and m.configuration.was_oom_killed for m in members)
    assert any(member.configuration.was_oom_killed for member in members)


def test_config_file_is_matched_to_its_member_through_the_endpoint_status_table():
    table = texts.STATUS + "| two:2379 | a2 | 3.5.14 | 5 MB | false | |\n"
    config = "advertise-client-urls: http://two:2379\nsnapshot-count: 7\n"
    one, two = read({"a": scrape(1), "b": scrape(2), "status": table, "etcd": config})
    assert "snapshot-count" not in one.configuration.settings
    assert two.capture.flags["snapshot-count"] == "7"


def test_log_lines_repeated_in_copies_and_excerpts_are_counted_once():
    log = bundles.start(1) + bundles.lists()
    excerpt = "".join(log.splitlines(keepends=True)[3:6])
    (member,) = read({"a": log, "b": bundles.cri(log), "c": excerpt})
    assert (member.log.requests[0].count, member.log.event_counts) == (7, {"start": 1})


def test_folders_do_not_count_towards_the_maximum_number_of_files(monkeypatch):
    monkeypatch.setattr(reader, "FILES_MAX", 2)
    files = {"a/b/c/d/metrics": texts.SCRAPE, "e/f/g/log": texts.LOG}
    assert read(files)[0].notes == ()
    assert "more than 2 files" in read(files | {"z": ""})[0].notes[0]


@pytest.mark.parametrize("form", ["folder", "tar", "zip"])
def test_oversized_file_is_skipped_with_a_note_naming_the_limit(form, monkeypatch):
    monkeypatch.setattr(streams, "FREE_TEXT_BYTES", 1 << 20)
    monkeypatch.setattr(documents, "DOCUMENT_BYTES_MAX", 1 << 20)
    files = {
        "bomb.gz": gzip.compress(b"x" * (8 << 20)),
        "heap": b"\x12\x03\x0a\x01\x01" * 300_000,
        "metrics": texts.SCRAPE,
    }
    bomb, heap = read(files, form)[0].notes
    assert "bomb.gz: the archive expands to more than 200 times" in bomb
    assert "heap: the file is larger than 1 MiB" in heap


@pytest.mark.extended
def test_gzip_bomb_log_is_rejected_early(tmp_path, monkeypatch):
    monkeypatch.setattr(streams, "FREE_TEXT_BYTES", 1 << 20)
    (tmp_path / "log").write_bytes(gzip.compress(texts.line("x").encode() * 400_000))
    with pytest.raises(EvidenceError, match="expands to more than 200 times"):
        collect(tmp_path / "log")


@pytest.mark.extended
@pytest.mark.parametrize("form", ["gzip", "zip", "tar.gz"])
def test_file_just_above_the_maximum_compression_ratio_is_rejected(
    form, tmp_path, monkeypatch
):
    text = texts.line("x", padding="y" * 9000).encode() * 8000
    path = tmp_path / "log"
    if form == "gzip":
        path.write_bytes(gzip.compress(text))
    else:
        path = pack({"etcd.log": text}, path, form)
    monkeypatch.setattr(streams, "FREE_TEXT_BYTES", 8 << 20)
    monkeypatch.setattr(streams, "EXPANSION_MAX", len(text) / path.stat().st_size / 1.1)
    monkeypatch.setattr(reader, "_BUFFER_BYTES", 8 << 10)
    with pytest.raises(EvidenceError, match="expands to more than"):
        collect(path)


def test_memory_limit_is_read_from_a_pod_patch_without_an_image():
    patch = "kind: Pod\nspec:\n  containers:\n  - name: etcd\n"
    patch += "    resources: {limits: {memory: 2Gi}}\n"
    (member,) = read({"metrics": texts.SCRAPE, "patch.yaml": patch})
    assert member.configuration.memory_limit_bytes == 2 << 30


def test_truncated_archive_keeps_the_files_before_the_damage(tmp_path):
    files = {"metrics": texts.SCRAPE, "noise": random.Random(1).randbytes(1 << 20)}
    path = pack(files, tmp_path / "cut", "tar.gz")
    path.write_bytes(path.read_bytes()[:-9999])
    assert "truncated or damaged archive" in collect(path).notes[0]


@pytest.mark.parametrize("form", ["folder", "zip", "tar.gz"])
def test_progress_increases_monotonically_across_the_whole_bundle(form, tmp_path):
    calls = []
    path = pack(bundles.must_gather(), tmp_path / "in", form)
    collect_members(path, on_progress=lambda *call: calls.append(call))
    assert calls == sorted(calls)
    assert len({total for _, total in calls}) == 1
    assert calls[-1][0] > calls[-1][1] / 3
