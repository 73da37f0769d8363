"""Evidence from saved files: detection, parsing, merging and limits."""

import gzip
import json
import random
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from miniet.diagnosis.evidence import Evidence, EvidenceError, collect, collect_members
from miniet.diagnosis.evidence.disk import streams
from miniet.diagnosis.evidence.formats import documents
from miniet.diagnosis.evidence.logfiles import digest
from tests.support.samples import SAMPLES, needs_samples
from tests.unit.diagnosis.evidence import texts
from tests.unit.diagnosis.evidence.texts import HEAP, LOG, POD, SCRAPE

PACKED_DB = Path(__file__).parents[2] / "memory/datadir/data/etcd-3.6.db.gz"
OTHER_SCRAPE = SCRAPE.replace("a1", "b2")
every_kind = pytest.mark.parametrize("text", texts.ALL.values(), ids=texts.ALL)


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(*contents, folder="."):
    Path(folder).mkdir(parents=True, exist_ok=True)
    paths = [Path(folder, f"file{n}") for n in range(len(contents))]
    for path, content in zip(paths, contents, strict=True):
        path.write_bytes(content.encode() if isinstance(content, str) else content)
    return paths


def read(*contents):
    evidence = collect(*write(*contents))
    return replace(evidence, capture=replace(evidence.capture, time_s=0.0))


@every_kind
def test_file_encoding_and_pasted_shell_prompts_do_not_affect_parsing(text):
    expected = read(text)
    for variant in (
        text.replace("\n", "\r\n").encode("utf-16"),
        f"\ufeff{text}".encode("utf-16-be"),
        text.replace("\n", "  \n"),
        text.encode("utf-8-sig"),
        f"root@node-1:~# cat x \\\n  | less\n{text}root@node-1:~# ",
        f"```\n$ cat x\n{text}```\n",
        f"PS C:\\Users\\me> type x\n{text}",
        gzip.compress(text.encode()),
    ):
        assert read(variant) == expected


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    "text",
    [
        LOG + texts.line("x" * 1000) * 1100,
        '{"format":"miniet recording","version":1}\n'
        '{"names":["process_resident_memory_bytes"]}\n[1700000000,5000000]\n',
    ],
    ids=["large log", "recording"],
)
def test_streamed_file_may_start_with_a_byte_order_mark(text, encoding):
    assert read(text.encode(encoding)) == read(text)


@every_kind
@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32", "utf-32-be"])
def test_utf32_and_utf16_without_a_byte_order_mark_are_rejected(text, encoding):
    with pytest.raises(EvidenceError, match=r"file0: .*save it as UTF-8"):
        read(text.encode(encoding))


@every_kind
def test_json_round_trips_without_secrets(text):
    evidence = read(text)
    saved = json.dumps(evidence.to_json())
    assert "SECRET" not in saved
    assert Evidence.from_json(json.loads(saved)) == evidence == read(saved)
    assert json.dumps(read(saved).to_json()) == saved


@every_kind
def test_corrupt_text_is_parsed_or_rejected_with_the_file_name(text):
    generator = random.Random(1)
    for _ in range(25):
        at = generator.randrange(len(text))
        junk = generator.choice(["", "\n", "[", '"', "9" * 30, "-", ": ", "\\", "|"])
        try:
            result = read(
                text[:at] + junk + text[at + generator.randrange(9) :]
            ).origins
        except EvidenceError as error:
            result = error
        assert "file0" in str(result)


def test_counts_missing_from_a_metrics_scrape_are_marked_unavailable():
    evidence = read(SCRAPE)
    assert evidence.capture.process.resident_bytes == 1 << 30
    assert evidence.capture.counts.key_count == 1200
    assert {"backend_size_bytes", "watcher_count"} <= set(evidence.capture.unseen)
    assert evidence.metric("grpc_server_started_total", grpc_method="Range") == 70
    assert evidence.rate("grpc_server_started_total") is None


def test_scrapes_are_sorted_by_time_regardless_of_input_order():
    later = SCRAPE.replace("total 10", "total 20")
    for evidence in (read(later, SCRAPE), read(SCRAPE + later)):
        assert [s.get("process_cpu_seconds_total") for s in evidence.metrics] == [
            10,
            20,
        ]


def test_raft_entry_count_is_estimated_using_the_flags_in_a_pod_manifest():
    assert read(SCRAPE).capture.counts.raft_entry_count == 25_000
    evidence = read(POD, SCRAPE, LOG)
    assert evidence.capture.counts.raft_entry_count == 25_000 - 2 * 10_001 + 5000
    assert evidence.capture.flags["GOGC"] == "50"
    assert evidence.configuration.was_oom_killed
    assert evidence.context.kubernetes
    assert evidence.notes == ()  # the log links the name to the member ID


def test_setting_in_the_etcd_log_overrides_a_different_one_in_the_config_file():
    evidence = read(texts.TEXT_LOG, "snapshot-count: 5\n")
    assert evidence.capture.flags["snapshot-count"] == "10000"
    assert (
        "file1 sets snapshot-count=5, but another source differs; "
        "this report uses 10000 from file0."
    ) in evidence.notes


@pytest.mark.parametrize(
    ("text", "form", "limit"),
    [
        (POD, "flag", 2 * 10**9),
        (POD.replace("2G", "512Mi"), "flag", 1 << 29),
        (texts.CONFIG, "config file", None),
        (texts.UNIT, "flag", 1 << 31),
        (texts.COMPOSE, "variable", 1 << 29),
        ('export ETCD_SNAPSHOT_COUNT="10000"\n', "variable", None),
        ("$ etcd --snapshot-count 10000\n", "flag", None),
        ("root 7 1.0 ? 0:01 /bin/etcd --snapshot-count=10000\n", "flag", None),
        ("    - --snapshot-count=10000\n    name: etcd\n", "flag", None),
        (texts.DESCRIBED, "flag", 1 << 30),
    ],
    ids=range(10),
)
def test_configuration_records_the_format_of_its_source(text, form, limit):
    evidence = read(text)
    assert evidence.capture.flags["snapshot-count"] == "10000"
    assert evidence.configuration.form == form
    assert evidence.configuration.memory_limit_bytes == limit


def test_templated_setting_is_unknown_not_default():
    assert "snapshot-count" not in read(POD.replace("10000", "$(N)")).capture.flags


def test_bytes_not_listed_in_pprof_top_output_are_attributed_to_an_empty_stack():
    assert {s.frames: s.in_use_bytes >> 20 for s in read(texts.TOP).heap.stacks} == {
        ("mvccpb.(*KeyValue).Unmarshal", "main.main"): 1024,
        ("bytes.growSlice",): 512,
        (): 512,
    }
    assert not read(texts.TOP.replace("inuse_", "alloc_")).heap.has_in_use


@pytest.mark.parametrize("log", [LOG, texts.TEXT_LOG], ids=["json", "text"])
def test_log_is_parsed_the_same_from_cri_journald_and_docker_output(log):
    for wrap in (
        "2026-01-01T00:00:00.123456789Z stderr F {}".format,
        "Jan 01 00:00:00 node etcd[7]: {}".format,
        "\x1b[36metcd-1  |\x1b[0m {}".format,
        lambda line: json.dumps({"log": line, "stream": "stderr"}),
    ):
        assert read("\n".join(map(wrap, log.splitlines()))).log == read(log).log


def test_log_reformatted_by_jq_is_parsed_like_the_original():
    records = list(map(json.loads, LOG.splitlines()))
    assert read(json.dumps(records, indent=2)) == read(LOG)
    assert read("\n".join(json.dumps(each, indent=2) for each in records)) == read(LOG)


def test_logged_range_requests_are_grouped_by_client_and_prefix():
    (group,) = read(LOG).log.requests
    assert (group.client, group.prefix, group.count) == (
        "10.0.0.7",
        "/registry/pods/",
        3,
    )
    assert group.concurrent_bytes_max == 2 * 10**7
    (group,) = read(texts.TEXT_LOG).log.requests
    assert (group.prefix, group.response_bytes, group.duration_s) == (
        "/café/",
        5000,
        62.5,
    )


def test_rotated_logs_and_the_kernel_log_are_merged():
    oom = "[9.1] Out of memory: Killed process 7 (etcd) total-vm:9kB, anon-rss:2048kB\n"
    log = read(texts.listing(50), oom, LOG).log
    assert log.requests[0].count == 4
    assert [event.value for event in log.events if event.kind == "oom"] == [2 << 20]


def test_parser_samples_small_reads_in_a_long_log_but_counts_every_large_read(
    monkeypatch,
):
    monkeypatch.setattr(digest, "DETAILED_LINES_MAX", 1)
    evidence = read(
        LOG + texts.listing(40, size=9999) * 50 + texts.listing(41, size=10**4)
    )
    assert evidence.log.requests[0].response_bytes == 3 * 10**7 + 2 * 9999 + 10**4
    assert "1 in 25 slow reads" in evidence.notes[0]


def test_only_log_files_may_exceed_the_maximum_file_size(monkeypatch):
    monkeypatch.setattr(documents, "DOCUMENT_BYTES_MAX", 2 << 20)
    evidence = read(LOG + texts.line("x" * (3 << 20)) + texts.listing(40))
    assert evidence.log.requests[0].count == 4
    assert "skipped truncated or invalid lines (1)" in evidence.notes[0]
    with pytest.raises(EvidenceError, match="larger than 2 MiB"):
        read("x" * (3 << 20))


def test_each_member_gets_only_its_own_row_of_an_endpoint_status_table():
    table = texts.STATUS + "| two:2379 | b2 | 3.5.14 | 5 MB | false | |\n"
    assert read(table, OTHER_SCRAPE).capture.counts.backend_size_bytes == 5 * 10**6
    assert read(table, SCRAPE).capture.health.alarms[0].kind == "NOSPACE"
    assert len(collect_members(*write(table))) == 2


@pytest.mark.parametrize(
    "contents",
    [
        (SCRAPE, OTHER_SCRAPE),
        (SCRAPE + OTHER_SCRAPE,),
        (LOG, OTHER_SCRAPE),
        (LOG, POD.replace("=one", "=two")),
        (SCRAPE, texts.TEXT_LOG),
    ],
)
def test_different_members_are_not_merged(contents):
    with pytest.raises(EvidenceError, match="different members"):
        read(*contents)
    assert len(collect_members(*write(*contents))) == 2


def test_file_without_a_member_id_is_assigned_to_the_member_in_its_folder():
    with pytest.raises(EvidenceError, match="file2 could belong to"):
        collect_members(*write(SCRAPE, OTHER_SCRAPE, HEAP))
    write(SCRAPE, folder="all/one")
    write(OTHER_SCRAPE, HEAP, folder="all/two")
    one, two = collect_members("all")
    assert one.heap is None
    assert two.heap.stacks[0].in_use_bytes == 64 << 20
    assert two.notes[0].startswith("Assumed that all/two/file1")


@pytest.mark.parametrize("kind", ["zip", "gztar"])
def test_archive_is_read_like_a_folder(kind):
    write(PACKED_DB.read_bytes(), texts.CONFIG, "notes", folder="in")
    evidence = collect(shutil.make_archive("packed", kind, "in"))
    plain = read(gzip.decompress(PACKED_DB.read_bytes()))
    assert (evidence.capture.counts, evidence.keys) == (
        plain.capture.counts,
        plain.keys,
    )
    assert evidence.capture.flags["snapshot-count"] == "10000"
    assert any("unsupported kinds (1)" in note for note in evidence.notes)


def test_gzip_bombs_and_deeply_nested_archives_are_rejected(monkeypatch):
    monkeypatch.setattr(streams, "FREE_EXPANSION_BYTES", 1 << 20)
    with pytest.raises(EvidenceError, match="expands to more than 200 times"):
        read(gzip.compress(b"x" * (4 << 20)))
    data = SCRAPE.encode()
    for _ in range(5):
        data = gzip.compress(data)
    with pytest.raises(EvidenceError, match="nested archives"):
        read(data)


@pytest.mark.parametrize(
    ("logged", "seconds"),
    [
        ("1h1m2.5s", 3662.5),
        ("123.5ms", 0.1235),
        ("900ns", 9e-7),
        ("250.5µs", 0.0002505),
        ("250.5Âµs", 0.0002505),
        ("250.5?s", 0.0002505),
        ("", 0),
    ],
)
def test_logged_duration_is_read_even_with_a_garbled_micro_sign(logged, seconds):
    (group,) = read(texts.listing(1).replace("2.5s", logged)).log.requests
    assert (group.count, group.duration_s) == (1, seconds)


def test_yaml_aliases_are_not_expanded():
    levels = "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(60))
    assert read(f"a0: &a0 [x]\n{levels}{POD}").identity.name == "one"


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", "the file is empty"),
        ("hello\n", "miniet reads /metrics scrapes"),
        (bytes(range(256)), "unrecognized content"),
        (gzip.compress(SCRAPE.encode())[:-20], "truncated or damaged archive"),
        ("# TYPE node_load1 gauge\nnode_load1 1\n", "not etcd's"),
        (texts.TOP.replace("inuse_space", "cpu"), "shows cpu"),
        ('{"format": "miniet capture", "ver', "invalid JSON at line 1"),
        ('{"product": "etcd", "findings": []}', "a miniet report"),
        (LOG + LOG.replace('"one"', '"two"'), "mixes the logs of members one and two"),
    ],
    ids=range(9),
)
def test_error_for_an_unusable_file_names_the_file_and_the_problem(content, message):
    with pytest.raises(EvidenceError, match=f"file0.*{message}"):
        read(content)


@pytest.mark.parametrize("limit", [2 << 20, 32 << 20])
def test_backup_without_meta_pages_is_reported_as_corrupt(monkeypatch, limit):
    monkeypatch.setattr(documents, "DOCUMENT_BYTES_MAX", limit)
    pages = gzip.decompress(PACKED_DB.read_bytes())[8192:]
    with pytest.raises(EvidenceError, match="is a backup, it is damaged") as raised:
        read(bytes(8192) + pages + bytes(2 << 20))
    assert "restore" not in str(raised.value)


@pytest.mark.parametrize("end", ["", "\n"])
@pytest.mark.parametrize(
    "line",
    [
        "process_resident_memory_bytes 7",
        "process_resident_memory_bytes 7.2207",
        "process_resident_memory_bytes 722073",
        "process_resident_memory_bytes 7.220736e+0",
        "process_start_time_seconds 1.79",
        "etcd_mvcc_db_total_size_in_bytes 2",
        "etcd_mvcc_put_total 1.25",
    ],
)
def test_metric_cut_off_at_the_end_of_a_file_is_skipped_with_a_note(line, end):
    evidence = read(f"etcd_debugging_mvcc_keys_total 12\n{line}{end}")
    assert evidence.metric(line.split()[0]) is None
    assert any("looks truncated" in note for note in evidence.notes)


@pytest.mark.parametrize(
    "line",
    [
        "process_resident_memory_bytes 7.220736e+07",
        "process_resident_memory_bytes 72207360",
        "process_cpu_seconds_total 1.25",
        "etcd_mvcc_put_total 7",
    ],
)
def test_plausible_last_metric_is_accepted_without_a_trailing_newline(line):
    name, value = line.split()
    evidence = read(f"etcd_debugging_mvcc_keys_total 12\n{line}")
    assert evidence.metric(name) == float(value)


@pytest.mark.extended
def test_stdin_is_read_without_unix_modules():
    code = (
        "import subprocess, sys; sys.modules['fcntl'] = sys.modules['resource'] = None;"
        "import miniet.cli.doctor, miniet.cli.keys, miniet.cli.predict;"
        "miniet.cli.run()"
    )
    command = [sys.executable, "-c", code, "memory", "-", "--json"]
    output = subprocess.check_output(command, input=SCRAPE.encode("utf-16"))
    assert json.loads(output)["counts"]["key_count"] == 1200


@pytest.mark.extended
@needs_samples
def test_public_sample_files_are_parsed():
    for path in SAMPLES.glob("metrics/*"):
        evidence = collect(path)
        assert (evidence.identity.version, evidence.notes) == (
            path.name.split("-")[1],
            (),
        )
    for path in SAMPLES.glob("status/*"):
        assert sorted(e.status.is_leader for e in collect_members(path)) == [0, 0, 1]
    for path in SAMPLES.glob("manifests/*"):
        assert collect(path).capture.flags["snapshot-count"] == "10000"
    log = collect(SAMPLES / "logs/kind-sonobuoy.log").log
    assert sum(group.count for group in log.requests) == 9
    assert collect(SAMPLES / "logs/start-pullpiri.log").identity.version == "3.5.11"
