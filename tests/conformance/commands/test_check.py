"""`miniet check compaction`, with real processes."""

import json
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from itertools import count
from pathlib import Path
from random import Random
from typing import get_args

import pytest
from click.testing import CliRunner

from miniet.backend.batch_tx import BatchTx
from miniet.cli.group import main
from miniet.common.schema import KEY_BUCKET
from miniet.embedded.cluster.member import MINIET
from miniet.mvcc.compaction import CompactionJob
from miniet.mvcc.revision import revision_key
from miniet.testing import remote, search, servers
from miniet.testing.api import (
    Compact,
    Compare,
    CompareTarget,
    Defragment,
    DeleteRange,
    Grant,
    HashKV,
    MeasureSpace,
    OpenWatcher,
    Put,
    Range,
    ReadEvents,
    Restart,
    Revoke,
    StopReading,
    StreamRequest,
    Txn,
    Watch,
)
from miniet.testing.embedded_host import EmbeddedHost
from miniet.testing.etcdctl import PREAMBLE, commands
from miniet.testing.generator import Generator, random_history
from miniet.testing.known_issues import LOST_DELETION
from miniet.testing.model import Model
from miniet.testing.properties import Property, Violation
from miniet.testing.saved import FILE_BYTES_MAX, FORMAT, read_counterexamples, to_json
from miniet.testing.search import Finding, Search
from miniet.testing.shrinking import without
from miniet.testing.wide import wide_history
from tests.support.binaries import find_binary

PUT = Put(b"a", b"1")
WATCHES = Watch, *get_args(StreamRequest)
LOST_EVENT = [PUT, DeleteRange(b"a"), Compact(3, True), PUT, Watch(b"a", b"", 3)]


@pytest.fixture(autouse=True)
def _saves_into_tmp_path(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


def check(*arguments):
    return CliRunner().invoke(main, ["check", "compaction", *map(str, arguments)])


def save(path, *histories):
    found = Search(["etcd"])
    found.findings = [Finding(Violation(Property.READS, h, [], [])) for h in histories]
    path.write_text(json.dumps(to_json(found)))
    return path


def without_races(history):
    """Let each compaction end before the next request, and keep no watcher open."""
    return [
        replace(request, physical=True) if isinstance(request, Compact) else request
        for request in without(history, (Restart, *get_args(StreamRequest)))
    ]


def statuses(result):
    return {p["name"]: p["status"] for p in json.loads(result.stdout)["properties"]}


@pytest.fixture
def histories(monkeypatch):
    """Make a search try exactly the given histories, however fast this machine is."""
    waiting = []
    monkeypatch.setattr(search, "random_history", lambda *_: waiting.pop(0))
    monkeypatch.setattr(search, "monotonic", lambda: 0 if waiting else 1e12)
    monkeypatch.setattr(search, "SHRINK_GRACE_S", 1e13)
    monkeypatch.setattr(search, "EXERCISES_MIN", 0)
    return waiting


@pytest.fixture
def embedded(monkeypatch, etcd_factory):
    """Give the check one embedded server that it resets, instead of new processes."""

    def use(fault=None, **settings):
        server = etcd_factory(**settings)

        @contextmanager
        def new_server(command):
            server.reset()
            with fault(server) if fault else nullcontext():
                yield EmbeddedHost(server)

        monkeypatch.setattr(search, "new_server", new_server)

    return use


# ---- results


@pytest.mark.extended
def test_check_continues_after_a_violation_and_saves_the_violation_for_replay(
    histories, embedded
):
    embedded(emulate="3.4")
    seeds = range(6, 12)  # at least one of them meets the lost event of etcd 3.4
    histories += [without_races(random_history(Random(n), 30)) for n in seeds]
    result = check("--seed", 7)
    assert result.exit_code == 1, result.output
    assert result.stdout.startswith("miniet (etcd 3.4.23): 6 histories from seed 7\n")
    assert result.stdout.count("\nviolated ") == result.stdout.count("Violated:") == 1
    assert "miniet has it on purpose" in result.stdout
    assert "Confirmed on a new server." in result.stdout
    saved = Path(result.stdout.split()[-1])
    assert len(read_counterexamples(saved)[0][0]) <= 8
    assert statuses(check("--replay", saved, "--json"))["watches"] == "violated"


@pytest.mark.extended
@pytest.mark.parametrize(("txn_ops_max", "reads"), [(128, 2), (64, 0)])
def test_every_tenth_history_writes_many_keys_unless_the_server_rejects_large_txns(
    monkeypatch, embedded, txn_ops_max, reads
):
    embedded(max_txn_ops=txn_ops_max)
    monkeypatch.setattr(search, "random_history", lambda *_: [PUT])
    monkeypatch.setattr(EmbeddedHost, "restart", lambda *_: None)
    found = Search(["etcd"])
    found.run(seed=1, count=10, limit_s=None)
    assert (found.findings, found.undecided) == ([], {})
    assert found.checks[Property.READS] == reads


def test_history_with_many_keys_runs_with_the_default_compaction_batch_limit(
    monkeypatch,
):
    def new_server(command):
        raise LookupError(command)

    monkeypatch.setattr(search, "new_server", new_server)
    found = Search(["etcd"])
    found.added_flags = ["--compaction-batch-limit=2"]
    for history, flags in (([PUT], found.added_flags), (wide_history(Random(0)), [])):
        with pytest.raises(LookupError) as error:
            found.replay([(history, False)], 1, None)
        assert error.value.args == (["etcd", *flags],)


@pytest.mark.extended
def test_check_exits_0_and_lists_a_known_bug_once_if_the_user_accepts_it(
    histories, embedded
):
    embedded(emulate="3.4")
    through_open_watcher = [
        *LOST_EVENT[:-1],
        OpenWatcher(1, b"a", b"", 3),
        ReadEvents(),
    ]
    generated = [random_history(Random(n), 30) for n in range(6)]
    histories += [*generated, LOST_EVENT, through_open_watcher]
    result = check("--accept", 18089, "--accept", 22376)
    assert (result.exit_code, result.stdout.count("/issues/")) == (0, 1)
    assert "\naccepted " in result.stdout
    histories.append(LOST_EVENT)
    result = check("--accept", 22376)
    assert (result.exit_code, "pass --accept=18089." in result.stdout) == (1, True)


@pytest.mark.parametrize(
    ("accepted", "issues", "status", "reason"),
    [
        ([18089], [LOST_DELETION], "accepted", "etcd issue 18089"),
        ([18089], [LOST_DELETION, None], "violated", None),
        ([], [LOST_DELETION, None], "violated", "etcd issue 18089, an unknown bug"),
    ],
)
def test_verdict_on_a_property_cites_only_the_etcd_issues_that_caused_it(
    accepted, issues, status, reason
):
    found, watches = Search(["etcd"], accepted), Property.WATCHES
    found.findings = [
        Finding(Violation(watches, LOST_EVENT, [], [], issue=each)) for each in issues
    ]
    assert (found.status(watches), found.reason(watches)) == (status, reason)


RESTARTED = [PUT, Compact(2), Restart()]


@pytest.fixture
def slow_machine(monkeypatch, embedded):
    """Each history takes 100 s. Only restarts count, and every third has one."""
    embedded()
    drawn = []

    def draw(*_):
        drawn.append(RESTARTED if len(drawn) % 3 == 2 else [PUT])
        return drawn[-1]

    monkeypatch.setattr(EmbeddedHost, "restart", lambda *_: None)
    monkeypatch.setattr(search, "random_history", draw)
    monkeypatch.setattr(search, "monotonic", lambda: 100 * len(drawn))
    monkeypatch.setattr(search, "Property", [Property.RESTARTS])
    monkeypatch.setattr(search, "EXERCISES_MIN", 2)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("arguments", "played", "status", "exit_code"),
    [
        ([], 6, "held", 0),
        (["--time-limit=350"], 4, "inconclusive", 2),
        (["--histories=5"], 5, "inconclusive", 2),
        (["--histories=8"], 8, "held", 0),
        (["--histories=8", "--time-limit=150"], 2, "inconclusive", 2),
    ],
)
def test_property_is_inconclusive_if_too_few_histories_exercise_it(
    slow_machine, arguments, played, status, exit_code
):
    result = check("--json", *arguments)
    found = json.loads(result.stdout)
    assert (found["history_count"], result.exit_code) == (played, exit_code)
    [restarts] = found["properties"]
    assert (restarts["status"], restarts["exercises"]) == (status, played // 3)


def test_check_gives_up_with_status_2_if_no_history_exercises_a_property(
    slow_machine, monkeypatch
):
    monkeypatch.setattr(search, "HISTORIES_MAX", 2)
    result = check()
    assert (result.exit_code, "Too few have run" in result.stdout) == (2, True)


def test_replay_finds_an_intermittent_bug(embedded, tmp_path):
    plays = count()
    embedded(
        lambda s: s.failing("Put", "INTERNAL", key="x", times=int(next(plays) % 5 == 4))
    )
    path = save(tmp_path / "saved.json", [Put(b"x")])
    result = check("--replay", path)
    assert result.exit_code == 1
    assert "1 history replayed 10 times" in result.stdout
    assert "It failed in 2 of 10 replays." in result.stdout


def test_replay_stopped_by_the_time_limit_does_not_pass(
    embedded, monkeypatch, tmp_path
):
    embedded()
    monkeypatch.setattr(search, "monotonic", count().__next__)
    result = check("--replay", save(tmp_path / "saved.json", [PUT]), "--time-limit=4")
    assert (result.exit_code, "replayed 3 times" in result.stdout) == (2, True)


def test_watcher_that_misses_its_events_is_a_violation(embedded, monkeypatch, tmp_path):
    embedded()
    receive = remote._Stream._next

    def without_events(self, timeout_s):
        response = receive(self, 30 if self._responses.qsize() or not created else 0.01)
        created.append(True)
        return None if response is None or response.events else response

    created = []
    monkeypatch.setattr(remote._Stream, "_next", without_events)
    path = save(tmp_path / "saved.json", [OpenWatcher(1, b"a"), PUT, ReadEvents()])
    result = check("--replay", path, "--json", "--histories=1")
    assert (statuses(result)["delivery"], result.exit_code) == ("violated", 1)


def test_replay_exits_2_if_a_saved_request_exceeds_the_servers_max_txn_ops(
    embedded, tmp_path
):
    embedded()
    txn = Txn(success=tuple(Put(b"%d" % n) for n in range(129)))
    result = check("--replay", save(tmp_path / "saved.json", [PUT], [txn]))
    assert (result.exit_code, "Violated" in result.stdout) == (2, False)
    assert "cannot replay history 2: the server rejects Txn" in result.stderr


@pytest.mark.extended
def test_replay_passes_across_process_kills_and_restarts(tmp_path):
    history = [*LOST_EVENT, Restart(kill=True), Restart(), Range(b"a"), HashKV()]
    result = check(
        "--replay", save(tmp_path / "saved.json", history), "--json", "--histories=1"
    )
    assert result.exit_code == 0
    assert {*statuses(result).values()} == {"held"}
    assert "restarts" in statuses(result)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("method", "code", "name", "status", "exit_code"),
    [
        ("HashKV", "UNIMPLEMENTED", "hashes", "not supported", 0),
        ("LeaseGrant", "UNIMPLEMENTED", "leases", "not supported", 0),
        ("Watch", "UNIMPLEMENTED", "watches", "not supported", 0),
        ("Status", "UNIMPLEMENTED", "space", "not supported", 0),
        ("Defragment", "UNIMPLEMENTED", "space", "not supported", 0),
        ("Defragment", "DEADLINE_EXCEEDED", "defragmentation", "inconclusive", 2),
        ("Defragment", "INTERNAL", "defragmentation", "violated", 1),
    ],
)
def test_failing_rpc_affects_only_the_checked_property_that_depends_on_it(
    histories, embedded, monkeypatch, method, code, name, status, exit_code
):
    embedded(lambda server: server.failing(method, code))
    monkeypatch.setattr(EmbeddedHost, "restart", lambda *_: None)  # it ends faults
    histories += [
        [PUT, Defragment()],
        *(random_history(Random(n), 30) for n in range(6)),
    ]
    result = check("--json")
    found = statuses(result)
    assert (found.pop(name), result.exit_code) == (status, exit_code)
    assert found["reads"] == found["writes"] == found["availability"] == "held"


@pytest.mark.extended
def test_check_reports_a_watch_timeout_as_inconclusive(embedded, monkeypatch, tmp_path):
    embedded()
    history = [PUT, Watch(b"a")]
    watch = remote.Remote.watch

    def wait_for_more(self, request, until):
        with monkeypatch.context() as patch:
            patch.setattr(remote, "TIMEOUT_S", 0.05)
            return watch(self, request, until + 1)

    monkeypatch.setattr(remote.Remote, "watch", wait_for_more)
    result = check("--replay", save(tmp_path / "saved.json", history), "--json")
    assert (statuses(result)["watches"], result.exit_code) == ("inconclusive", 2)


LARGE = Put(b"a", b"1".zfill(125_000))


@pytest.mark.patching
@pytest.mark.parametrize("physical", [True, False])
def test_check_reports_a_violation_if_compaction_deletes_nothing(
    embedded, monkeypatch, tmp_path, physical
):
    embedded()
    history = [*[LARGE] * 9, Compact(10, physical), MeasureSpace()]
    replay = "--replay", save(tmp_path / "saved.json", history), "--histories=1"
    assert statuses(check(*replay, "--json"))["space"] == "held"
    monkeypatch.setattr(BatchTx, "delete", lambda *_: None)
    monkeypatch.setattr(remote, "monotonic", count(step=4).__next__)
    result = check(*replay)
    assert result.exit_code == 1
    assert f"Violated: {Property.SPACE.value}" in result.stdout


@pytest.mark.extended
@pytest.mark.patching
def test_check_detects_a_compaction_that_skips_its_last_batch_of_keys(
    embedded, monkeypatch, tmp_path
):
    embedded()
    monkeypatch.setattr(EmbeddedHost, "restart", lambda *_: None)
    saved = save(tmp_path / "saved.json", wide_history(Random(0)))
    replay = "--replay", saved, "--histories=1", "--json"
    assert statuses(check(*replay))["space"] == "held"
    step_records = CompactionJob.step_records

    def only_full_batches(job, tx, limit):
        end = revision_key(job.revision + 1, 0)
        is_full = len([*tx.keys(KEY_BUCKET, job._start, end, limit)]) == limit
        return is_full and step_records(job, tx, limit)

    monkeypatch.setattr(CompactionJob, "step_records", only_full_batches)
    assert statuses(check(*replay))["space"] == "violated"


def test_disk_space_check_is_reported_as_unsupported_if_max_request_bytes_is_low(
    histories, embedded
):
    embedded(max_request_bytes=100_000)
    histories.append([PUT, LARGE, Compact(3, True), MeasureSpace()])
    result = check("--json")
    assert (statuses(result)["space"], result.exit_code) == ("not supported", 0)


def test_check_exits_2_if_the_server_does_not_implement_compact(histories, embedded):
    embedded(lambda server: server.failing("Compact", "UNIMPLEMENTED"))
    histories.append(LOST_EVENT)
    result = check()
    assert result.exit_code == 2
    assert "the server cannot compact" in result.stderr


# ---- saved results


def test_saved_histories_round_trip(tmp_path):
    saved = [random_history(Random(n), 30) for n in range(5)] + [[Put(b"\xff\0")]]
    saved.append(wide_history(Random(0)))
    path = save(tmp_path / "saved.json", *saved)
    assert [history for history, _ in read_counterexamples(path)] == saved
    path.write_text(path.read_text(), "utf-16")  # as PowerShell redirects
    assert [history for history, _ in read_counterexamples(path)] == saved


@pytest.mark.extended
@pytest.mark.parametrize(
    "release",
    [
        *("9f36e5d", "1e716739", "e274e454", "bf4bff1f", "db94e3ab"),
        *("2e2be431", "083857a8", "a3a214d9", "7f02f6c3", "357c5355", "d02094cd"),
        *("b529ae5e", "229676c6", "28372e42", "15bd2e0f", "38705b12"),
    ],
)
def test_results_saved_by_earlier_releases_can_be_replayed(embedded, release):
    embedded(emulate="3.4")
    saved = (
        Path(__file__).parents[2]
        / f"repository/compatibility/releases/{release}/check.json"
    )
    [before] = json.loads(saved.read_text())["counterexamples"]
    [found] = json.loads(check("--replay", saved, "--json").stdout)["counterexamples"]
    assert found == before | {
        "accepted": False,
        "confirmed": True,
        "failed_replays": 10,
    }


def test_replay_file_is_rejected_if_its_watchers_could_exhaust_memory(tmp_path):
    history = [OpenWatcher(1, b"a", count=900), Put(b"a", b"v" * 300_000)]
    result = check("--replay", save(tmp_path / "saved.json", history))
    assert (result.exit_code, "more than 256 MiB" in result.stderr) == (2, True)


def test_replay_does_not_blame_unrelated_defragmentations_for_a_lost_event(
    tmp_path, embedded
):
    embedded(emulate="3.4")
    path = save(tmp_path / "saved.json", [*[Defragment()] * 20, *LOST_EVENT])
    found = statuses(check("--replay", path, "--json", "--histories=1"))
    assert (found["watches"], found["defragmentation"]) == ("violated", "held")
    assert check("--replay", path, "--histories=1").stdout.count("etcdctl defrag") == 20


def with_request(request, *, times=1, histories=1):
    saved = [{"history": [request] * times}] * histories
    return json.dumps({"format": FORMAT, "counterexamples": saved})


def nested(depth):
    return {"type": "Txn", "success": [nested(depth - 1)] if depth else []}


DEFRAGMENT = {"type": "Defragment"}
WATCHER = {"type": "OpenWatcher", "watcher_id": 1, "key": "a"}
MANY_PUTS = [{"type": "Put", "key": str(number)} for number in range(4001)]


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("Violated: A read", "not valid JSON at line 1"),
        (with_request(DEFRAGMENT, times=0), "counterexample 1: its history is empty"),
        ("[]", '"format"'),
        (json.dumps({"format": FORMAT}), "'counterexamples' is missing"),
        (json.dumps({"format": FORMAT, "counterexamples": []}), "no counterexample"),
        (with_request({"type": "Reboot"}), "is not a request"),
        (with_request({"type": "Put"}), "a Put lacks its 'key'"),
        (with_request({"type": "Put", "key": ""}), "history[0]: Put.key is empty"),
        (with_request({"type": "Compact", "revision": "3"}), "revision takes an int"),
        (with_request({"type": "Compact", "revision": 1 << 70}), "out of range"),
        (
            with_request({"type": "Txn", "success": [{"type": "Restart"}]}),
            "Txn.success takes a tuple of",
        ),
        (with_request({"type": "Compare", "key": "a"}), "not inside a txn"),
        (with_request({"type": "Range", "key": "a", "sort_target": 9}), "not 9"),
        (with_request({"type": "Grant", "lease_id": 1, "ttl_s": 1}), "at least 600"),
        (with_request(DEFRAGMENT | {"key": "a"}), "cannot have key='a'"),
        (with_request(WATCHER, times=2), "the same id"),
        (with_request(WATCHER | {"count": 1001}), "more than 1,000 requests"),
        (with_request(WATCHER | {"count": 10**9}), "OpenWatcher.count takes 0 to"),
        (with_request(DEFRAGMENT, times=1001), "more than 1,000 requests"),
        (
            with_request({"type": "Txn", "success": MANY_PUTS}),
            "more than 4,000 puts",
        ),
        (with_request(DEFRAGMENT, histories=101), "more than 100 counterexamples"),
        (with_request(nested(9)), "nested more than 8 deep"),
        (" " * (FILE_BYTES_MAX + 1), "larger than 32 MiB"),
    ],
    ids=lambda value: value[-30:],
)
def test_invalid_replay_file_is_rejected(tmp_path, text, problem):
    (tmp_path / "saved.json").write_text(text)
    result = check("--replay", tmp_path / "saved.json")
    assert result.exit_code == 2
    assert problem in result.stderr


@pytest.mark.extended
def test_event_delivery_property_does_not_pass_if_no_watcher_was_opened(tmp_path):
    (path := tmp_path / "saved.json").write_text(with_request({"type": "ReadEvents"}))
    result = check("--replay", path, "--json", "--histories=1")
    assert statuses(result).get("delivery") != "held"


# ---- commands


@pytest.mark.parametrize(
    "flag",
    ["--data-dir=/x", "-wal-dir", "--config-file=x", "--auto-compaction-retention=1"],
)
def test_flags_that_could_touch_existing_data_are_rejected(flag):
    result = check("--", "true", flag)
    assert result.exit_code == 2
    assert f"remove --{flag.lstrip('-').partition('=')[0]} " in result.stderr


@pytest.mark.parametrize("form", ["{}", "http://{}"])
def test_check_rejects_an_endpoint_given_instead_of_a_server_command(etcd, form):
    with etcd.recording() as calls:
        result = check(form.format(etcd.endpoint))
    assert (result.exit_code, [*calls]) == (2, [])
    assert "looks like an endpoint" in result.stderr


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("echo one; printf 'no \\033licence'; exit 3", r"exit code 3: no \x1blicence"),
        ("echo 'name x is not defined'; echo bye; exit 1", "1: name x is not defined"),
        ("echo Errors in config; echo usage; exit 1", "1: Errors in config"),
        ("echo waiting; exec sleep 60", "its last output: waiting"),
    ],
)
def test_check_prints_the_last_output_of_a_server_that_never_becomes_ready(
    monkeypatch, script, error
):
    ticks = iter(range(10**6))

    def clock():  # the timeout passes only after the output is there
        logs = Path(tempfile.gettempdir()).glob("miniet-*/server.log")
        return next(ticks) * 1e3 * any(b"waiting" in log.read_bytes() for log in logs)

    monkeypatch.setattr("miniet.embedded.processes.process.monotonic", clock)
    monkeypatch.setattr(servers, "_DATA_BYTES", None)
    result = check("--", "sh", "-c", script)
    assert (result.exit_code, result.stdout) == (2, "")
    assert error in result.stderr


def test_check_exits_with_status_2_if_the_server_binary_is_missing(tmp_path):
    result = check("--", tmp_path / "etcd")
    assert result.exit_code == 2
    assert "No such file" in result.stderr


@pytest.mark.extended
def test_check_refuses_to_write_to_a_server_that_already_has_data(
    etcd_factory, tmp_path
):
    etcd = etcd_factory(tmp_path / "data")
    etcd.load({"a": "mine"})
    etcd.stop()
    script = f'exec "$@" --data-dir={tmp_path}/data'
    result = check("--", "sh", "-c", script, "sh", *MINIET)
    assert result.exit_code == 2
    assert "not empty at startup, so it cannot be checked" in result.stderr
    etcd.start()
    assert (etcd.dump(), etcd.client().status().header.revision) == ({"a": "mine"}, 2)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("number", "code"), [(signal.SIGINT, 2), (signal.SIGTERM, 143)]
)
def test_interrupting_check_stops_the_tested_server_and_its_child_processes(
    tmp_path, number, code
):
    os.mkfifo(fifo := tmp_path / "fifo")
    script = f'exec >{fifo}; sleep 600 & echo "$1"; wait'
    words = ["-m", "miniet", "check", "compaction", "--", "sh", "-c", script, "sh"]
    with (
        subprocess.Popen(
            [sys.executable, *words],
            stderr=subprocess.DEVNULL,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        ) as process,
        fifo.open() as output,
    ):
        directory = Path(output.readline().strip().partition("=")[2]).parent
        assert directory.exists()
        process.send_signal(number)
        assert output.read() == ""  # it ends when its last writer has exited
    assert (process.returncode, directory.exists()) == (code, False)


# ---- real etcds


def run_commands(lines, release, *, until=None):
    """Paste commands into a shell; return the output, and the keys or the crash."""
    etcdctl = find_binary("etcdctl", release) or pytest.skip(f"needs etcdctl {release}")
    with servers.new_server([find_binary("etcd", release), *search._FAST_STARTUP]) as s:
        environment = {
            "PATH": f"{Path(etcdctl).parent}:{os.defpath}",
            "TEST_ENDPOINT": s.client().endpoint.address,
            "ETCDCTL_COMMAND_TIMEOUT": "2s",
        }
        with subprocess.Popen(
            ["sh", "-c", "\n".join(lines)],
            env=environment,
            stdout=subprocess.PIPE,
            text=True,
            process_group=0,
        ) as shell:
            output = []
            for each in shell.stdout:
                output.append(each.strip())
                if until and output[-1] == until:
                    os.killpg(shell.pid, signal.SIGKILL)
        if ending := s.last_output():
            return output, ending
        return output, s.client().range(b"", prefix=True)


def shrunk(histories, release, left_out, total=12):
    """Return the counterexamples that the command finds in a few random histories."""
    etcd = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    generated = (random_history(Random(n), 30, restarts=False) for n in range(total))
    histories += [without(each, left_out) for each in generated]
    return json.loads(check("--json", "--", etcd).stdout)["counterexamples"]


@pytest.mark.etcd
@pytest.mark.extended
def test_check_finds_and_reproduces_the_lost_delete_event_bug_of_etcd_3_4(histories):
    [found] = shrunk(histories, "3.4", (HashKV, Txn, *get_args(StreamRequest)), 30)
    assert (found["etcd_issue"], found["confirmed"]) == (18089, True)
    assert len(found["history"]) <= 8
    last_value = [each for each in found["history"] if "value" in each][-1]["value"]
    output, _ = run_commands(found["commands"], "3.4", until=last_value)
    assert found["expected"][0].startswith("DELETE")
    assert "PUT" in output
    assert "DELETE" not in output


@pytest.mark.etcd
@pytest.mark.extended
def test_check_finds_and_reproduces_the_lost_value_bug_of_etcd_3_6(histories):
    [found] = shrunk(histories, "3.6", (HashKV, *WATCHES))
    assert (found["etcd_issue"], found["confirmed"]) == (22376, True)
    assert len(found["history"]) <= 8
    assert found["actual"] == [run_commands(found["commands"], "3.6")[1]]
    assert "range failed to find revision pair" in found["actual"][0]


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_check_finds_and_reproduces_the_early_watch_progress_bug_of_etcd_3_4(histories):
    left_out = HashKV, Txn, Watch, Compact, StopReading
    # The bug is a race with etcd's 100 ms pass, which a busy machine can lose.
    searches = (shrunk(histories, "3.4", left_out, total) for total in (4, 12, 30))
    [found] = next(filter(None, searches), [])
    assert found["etcd_issue"] == 15220
    assert len(found["history"]) <= 8

    def is_early():  # unless etcd's pass, every 100 ms, comes in between
        output, _ = run_commands(found["commands"], "3.4")
        kinds = [each[:3] for each in output if each.startswith(("PUT", "progress"))]
        # Each watcher prints both, so more progress lines mean that one came early.
        return any(
            kind == "PUT" and kinds[:at].count("pro") > kinds[:at].count("PUT")
            for at, kind in enumerate(kinds)
        )

    assert any(is_early() for _ in range(5))


@pytest.mark.etcd
@pytest.mark.extended
@pytest.mark.parametrize(
    ("release", "seed"),
    [
        ("3.4", 3),
        *(
            pytest.param(release, seed, marks=pytest.mark.slow)
            for seed, release in enumerate(["3.4", "3.5", "3.6", "3.7"] * 4, 100)
        ),
    ],
)
def test_printed_shell_commands_produce_the_same_store_as_the_original_requests(
    release, seed
):
    generator, random = (
        # From 3.5 on, a compaction can lose a key that one txn wrote twice.
        Generator(restarts=False, all_fields=True, double_writes=release == "3.4"),
        Random(seed),
    )
    for _ in range(60):
        generator.step(random.randrange)
    generator.free_space()
    is_large = Compare(b"a", target=CompareTarget.VALUE, operand=LARGE.value)
    history = without(generator.history, (Watch, Range, HashKV))
    history += [Grant(7), Put(b"x", b"v", 7), Grant(7), Txn(success=(LARGE,))]
    history += [Txn((is_large,), (Put(b"y", b"v", 7),)), Revoke(7)]
    history += [Put(b"a", ignore_value=True), Put(b"1".zfill(125_000), b"v")]
    # These values are too long for an argument of a program.
    history += [Put("k" * 500, "x" * 200_000), Put("z", b"1".zfill(200_000))]
    is_repeated = Compare("k" * 500, target="VALUE", operand="x" * 200_000)
    history += [Txn((is_repeated,), (Put("w", "_" * 200_000),))]
    model = Model()
    for request in history:
        model.apply(request)
    _, found = run_commands([*PREAMBLE, *commands(history)], release)
    assert found.header.revision == model.revision
    assert [(kv.key, kv.value, kv.version, kv.mod_revision) for kv in found.kvs] == [
        (p.key, p.value, p.version, p.revision) for p in model.pairs(model.revision)
    ]


def test_every_generated_write_can_be_printed_as_a_shell_command():
    generated = [random_history(Random(seed), 30) for seed in range(30)]
    for history in [*generated, wide_history(Random(0))]:
        comments = [each for each in commands(history) if each.lstrip()[0] == "#"]
        assert not [each for each in comments if "Put(" in each or "Delete" in each]
