"""The facts that a memory limit depends on, and the sources that show them.

The doctor, `miniet predict` and the what-if form print no limit while one is missing.
"""

from collections.abc import Sequence

from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.finding import Finding
from miniet.diagnosis.doctor.findings.container import killed_bytes
from miniet.diagnosis.doctor.findings.raft import entry_bytes
from miniet.diagnosis.doctor.period import Period
from miniet.diagnosis.doctor.thresholds import RECENT_S
from miniet.memory.predict.limit import LEARNT_ENTRIES
from miniet.releases import MAX_WALS, WAL_SEGMENT_BYTES

_ON_HOST = "run `miniet doctor` as root on the member's host, and pass its endpoint"
_ADD_DIRECTORY = "give the server a data directory that the doctor can read"
_RETRY = f"try again after {LEARNT_ENTRIES} writes of the usual load"
CLIENTS = f"the clients and their writes; once etcd serves, {_ON_HOST}"
WRITE_RATE = "the write rate, which decides what sending a snapshot needs"


def withheld_note(missing: str, findings: Sequence[Finding] = ()) -> str:
    """Return the note that explains why no memory limit is advised.

    Args:
        missing: the missing fact and how to obtain it, as the functions below return.
    """
    if any(step.demands_limit for finding in findings for step in finding.steps):
        return (
            "The limit in the steps covers only those steps. A limit for later "
            f"depends on {missing}."
        )
    return f"No memory limit is advised, because it depends on {missing}."


def unknown_usage(period: Period) -> str:
    """Return the missing fact without which no need can be estimated; else empty."""
    case, facts = period.present, period.present.facts
    if not facts.knows_release:
        source = "miniet does not know" if facts.version else "no source shows"
        return f"the etcd release, which {source}"
    if facts.was_oom_killed and not (killed_bytes(case) or period.kills):
        return "the size at the OOM kill; pass --memory-limit or the kernel log"
    return ""


def unbounded_files(case: Case) -> str:
    """Return what is unknown about the member's files; empty if nothing is.

    A restart loads the WAL, and files on a tmpfs count against the limit. No metric
    bounds either of them. The files alone do not show the clients.
    """
    facts, process = case.facts, case.evidence.process
    if not case.is_running:
        return CLIENTS
    if process is None or process.tmpfs_bytes is None:
        wal = "the WAL and " * (case.evidence.wal is None)
        return f"{wal}whether the data is on a tmpfs; {_ON_HOST}"
    if case.evidence.wal is None:
        return "the WAL; " + (_ADD_DIRECTORY if case.is_miniet else _ON_HOST)
    if facts.has_unlimited_wal_on_tmpfs:
        return (
            "the WAL on tmpfs, which grows without bound because max-wals is 0; set it "
            f"to {MAX_WALS}, or move the WAL to a disk"
        )
    return ""


def unknown_values(case: Case) -> str:
    """Return how to obtain the sizes of the values; empty if they are known enough."""
    files = case.capture.files
    if not case.facts.needs_value_sizes:
        return ""
    if files is not None and files.damages:
        return "the sizes of the values, which the damaged files do not show"
    return (
        "the sizes of the values, which decide what a defragmentation needs; pass "
        "`miniet doctor` the member's data directory as well as its endpoint"
    )


def unknown_writes(case: Case) -> str:
    """Return why the size of later writes is unknown; empty if it is known."""
    facts = case.facts
    if not facts.knows_write_size:
        return f"the size of the writes, of which too few were measured; {_RETRY}"
    is_new = facts.is_restarted and 0 < facts.uptime_s < RECENT_S
    if is_new and facts.load_count < LEARNT_ENTRIES and not facts.was_oom_killed:
        return f"the clients, which may not have resumed since the restart; {_RETRY}"
    return ""


def unknown_flags(case: Case) -> str:
    """Return the missing fact if unknown raft log flags could double the limit."""
    facts, each = case.facts, entry_bytes(case)
    # An unknown --snapshot-catchup-entries matters little once writes have filled the
    # raft log, because the heap's size then shows the log's length. Health probes alone
    # are too small to show it.
    has_cycled = facts.write_count_max > facts.full_log_count
    is_minor = has_cycled or facts.catch_up_count < facts.log_length.interval
    if facts.knows_snapshot_count and (facts.knows_catch_up or is_minor):
        return ""
    # The flag may be lower than assumed, which would mean fewer but larger entries.
    if not facts.knows_catch_up:
        each = max(each, facts.mean_entry_bytes)
    full = each * max(facts.full_log_count, facts.snapshot_count, facts.write_count_max)
    is_large = full > facts.least_limit_bytes + WAL_SEGMENT_BYTES
    if not is_large or case.is_miniet:
        return ""
    return "the raft log flags; also pass `miniet doctor` etcd's startup log"
