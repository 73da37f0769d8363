"""`miniet predict`: predict etcd's memory from a workload or a member's counts."""

import json
from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any, Self

import click

from miniet.cli.errors import give_up
from miniet.cli.pages.costs import when
from miniet.cli.pages.forecast import Forecast, forecast_page
from miniet.cli.pages.memory import file_notes
from miniet.cli.reading import read_files, read_member, require_counts
from miniet.cli.target import credentials_options, drop_userinfo, wal_dir_option
from miniet.cli.types import Count, hide_bounds
from miniet.client import Credentials
from miniet.common.units import parse_size
from miniet.diagnosis.doctor.case import Case
from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.doctor.ledger import reconciled
from miniet.diagnosis.doctor.limit import Sizing
from miniet.diagnosis.doctor.withheld import (
    CLIENTS,
    WRITE_RATE,
    unbounded_files,
    unknown_flags,
    unknown_values,
    unknown_writes,
    withheld_note,
)
from miniet.diagnosis.evidence import Evidence
from miniet.diagnosis.evidence.formats.documents import load_json
from miniet.diagnosis.pages.doctor_page import one_limit
from miniet.diagnosis.pages.limit import limit_page
from miniet.errors import MinietError
from miniet.memory.capture import FORMAT, Capture
from miniet.memory.counts import Counts
from miniet.memory.predict import (
    GoModel,
    MemoryLimit,
    Profile,
    Workload,
    limit_of,
    predict_capture,
    profile_of,
    under_release,
)
from miniet.memory.predict.captured import ranges_of
from miniet.memory.predict.raft_log import CATCH_UP, SNAPSHOT_COUNT, WriteRate
from miniet.memory.predict.workload import SIZES
from miniet.memory.predict.workload_limit import workload_limit
from miniet.memory.records import to_json
from miniet.releases import CATCHUP_ENTRIES, DEFAULT_RELEASE
from miniet.report import text
from miniet.report.document import Document, Paragraph

_ONE_SOURCE = (
    "choose only one of --counts, --server, --data and the workload options, such as "
    "--puts; with --limit, the raft log's flags apply to any of them"
)
_LOG_FLAGS = {"snapshot_count": SNAPSHOT_COUNT, "catch_up": CATCH_UP}
"""The etcd flag that corresponds to each raft log field of `Workload`."""
_HELP = {
    "puts": "Number of puts, spread evenly over the keys; each key gets at least one.",
    "keys": "Number of distinct keys. [default: 1]",
    "key_size": "Size of each key in bytes. [default: 16]",
    "value_size": "Size of each value in bytes. [default: 128]",
    "puts_per_txn": "Number of puts per transaction. [default: 1]",
    "in_flight": "Number of concurrent write requests. [default: 1]",
    "snapshot_count": (
        "Number of entries between raft snapshots. [default: depends on the release]"
    ),
    "catch_up": "Number of raft log entries kept for slow followers. [default: 5000]",
    "quota_backend_bytes": "Database size limit. [default: 2GiB]",
    "leases": "Number of leases to attach the keys to.",
    "connections": "Number of client connections. [default: 1]",
    "streams": (
        "Number of watch streams. [default: one per connection, if there are watchers]"
    ),
    "watchers": "Number of watchers that each watch one key.",
    "range_watchers": "Number of watchers that each watch a prefix.",
    "ranges": "Number of concurrent range requests that each read all keys.",
    "deletes": "Number of keys to delete, in one request.",
    "compact": "Compact the history at the latest revision.",
    "defragment": "Defragment the backend.",
    "restart": "Restart the server on the same data.",
    "rest": "Also predict memory usage after 1 and 6 idle minutes.",
}
"""Help text of each setting of a workload."""


def _size(ctx: click.Context, option: click.Parameter, words: str | None) -> int | None:
    """Parse a number of bytes."""
    try:
        return None if words is None else parse_size(words)
    except ValueError as error:
        raise click.BadParameter(f"{error}.") from None


def _workload_options(function: Callable[..., None]) -> Callable[..., None]:
    """Add an option for every setting of a workload."""
    for spec in reversed(fields(Workload)):
        how: dict[str, Any] = {"type": Count(), "metavar": "N"}
        if isinstance(spec.default, bool):
            how = {"is_flag": True, "default": None}
        elif spec.name.endswith(SIZES):
            how = {"callback": _size, "metavar": "SIZE"}
        names = [f"--{spec.name.replace('_', '-')}"]
        names += [f"--{CATCH_UP}"] * (spec.name == "catch_up")
        option = click.option(*names, spec.name, help=_HELP[spec.name], **how)
        function = option(function)
    return function


def _current_name(option: str) -> str:
    """Map --experimental-snapshot-catchup-entries to the flag's current name.

    Advice for etcd 3.5 uses the experimental name, and users paste it.
    """
    return CATCH_UP if option == f"experimental-{CATCH_UP}" else option


@click.command("predict", context_settings={"token_normalize_func": _current_name})
@click.option(
    "--emulate",
    metavar="VERSION",
    help=(
        "etcd release to predict for: 3.3 to 3.7, or a patch release such as 3.5.14. "
        "[default: 3.6]"
    ),
)
@click.option(
    "--gogc",
    type=hide_bounds(click.IntRange(1, 2**31 - 1)),
    metavar="N",
    help="Value of etcd's GOGC variable. [default: 100]",
)
@click.option(
    "--madvdontneed",
    type=hide_bounds(click.IntRange(0, 1)),
    metavar="0|1",
    help=(
        "Value of madvdontneed in etcd's GODEBUG variable; with 0, freed heap stays "
        "in RSS until the kernel needs it. [default: depends on the release]"
    ),
)
@click.option(
    "--members",
    type=hide_bounds(click.IntRange(1, 7)),
    metavar="N",
    help=(
        "Number of cluster members, 1 to 7. [default: 1, or the size of the examined "
        "cluster]"
    ),
)
@click.option(
    "--workload",
    "workload_file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Read the workload options from a TOML file, with keys such as value_size.",
)
@click.option(
    "--counts",
    "counts_file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help=(
        "Predict from a file saved by `miniet memory capture`, or from a JSON object "
        "like that file's `counts`."
    ),
)
@click.option(
    "--server",
    "--endpoints",
    metavar="ENDPOINT",
    help=("Predict from the contents of a running server."),
)
@click.option(
    "--data",
    "path",
    metavar="PATH",
    help=(
        "Predict memory usage after startup from this data directory or snapshot file."
    ),
)
@click.option(
    "--limit",
    "wants_limit",
    is_flag=True,
    help="Recommend a container memory limit.",
)
@click.option(
    "--listing-clients",
    type=hide_bounds(Count(0, 2**31 - 1)),
    default=1,
    metavar="N",
    help=(
        "Number of clients that concurrently list all keys and values; used by "
        "--limit. [default: 1]"
    ),
)
@click.option(
    "--write-rate",
    type=hide_bounds(Count(0, 2**31 - 1)),
    metavar="N",
    help=(
        "Highest number of writes per second; used by --limit for a cluster. "
        "[default: from the server's metrics]"
    ),
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@wal_dir_option
@credentials_options
@_workload_options
def command(
    emulate: str | None,
    gogc: int | None,
    madvdontneed: int | None,
    members: int | None,
    workload_file: Path | None,
    counts_file: Path | None,
    server: str | None,
    path: str | None,
    wal_dir: str | None,
    credentials: Credentials,
    wants_limit: bool,
    listing_clients: int,
    write_rate: int | None,
    as_json: bool,
    **settings: int | None,
) -> None:
    """Predict the memory usage of etcd for a workload, a server or its data files.

    \b
    miniet predict --puts 1000 --value-size 1MiB --compact --defragment --rest
    miniet predict --workload load.toml --emulate 3.6
    miniet predict --server localhost:2379 --emulate 3.6
    miniet predict --server localhost:2379 --limit --listing-clients 3
    miniet predict --data /var/lib/etcd --limit

    The options from --puts onward describe a workload. Its steps are simulated in the
    order listed, except that leases are granted first. Each prediction has a low, a
    likely and a high value.

    Exit status: 0 on success, 2 on error.
    """
    given = {name: value for name, value in settings.items() if value is not None}
    flags = _flags(gogc, madvdontneed)
    peers = None if members is None else members - 1
    if given.get("catch_up") == 0:  # 0 selects the default, as in etcd
        given["catch_up"] = CATCHUP_ENTRIES
    if wants_limit and (counts_file or server or path):
        for name in sorted(_LOG_FLAGS.keys() & given):
            flags[_LOG_FLAGS[name]] = str(given.pop(name))
    try:
        sources = (counts_file, server, path, given or workload_file)
        if sum(map(bool, sources)) > 1:
            raise ValueError(_ONE_SOURCE)
        subject: _Load | _Captured
        if source := drop_userinfo(server) if server else path:
            # With --limit, also read the keys, as `miniet doctor` does.
            evidence = read_member(
                source if server or source == "-" else Path(source),
                credentials=credentials,
                wal_dir=wal_dir,
                keys=wants_limit,
            )
            subject = _Captured.of(evidence, source, emulate, flags, peers)
        elif counts_file:
            subject = _read_counts(counts_file, emulate, flags, peers)
        else:
            subject = _Load.of(workload_file, given, emulate, flags, peers)
            listing_clients = max(listing_clients, subject.workload.ranges)
        if wants_limit:
            limits = subject.limits(listing_clients, write_rate)
        else:
            forecasts = list(subject.forecasts())
    except (ValueError, OSError, MinietError) as error:
        give_up(error)
    if wants_limit:
        page, document = _limit_report(subject, limits, listing_clients)
    else:
        title = f"Predicted memory of {subject.title}"
        page = forecast_page(title, forecasts, subject.flags)
        document = {"stages": to_json(forecasts)}
    _show(subject, page, document, as_json=as_json)


def _limit_report(
    subject: _Load | _Captured, limits: _Limits, listing_clients: int
) -> tuple[Document, dict[str, Any]]:
    limit, observed = limits
    title = f"Memory limit for {subject.title}"
    missing = subject.why_no_limit() if isinstance(subject, _Captured) else ""
    missing = missing or bool(limit.unknown) * CLIENTS
    missing = missing or limit.lacks_write_rate * f"{WRITE_RATE}; pass --write-rate"
    document = {
        "limit": None if missing else to_json(limit),
        "limit_for_observed_workload": None if missing else to_json(observed),
    }
    if missing:
        notes = [withheld_note(missing)]
        if isinstance(subject, _Captured):
            notes = [*subject.startup_need(), *notes]
        return Document(title, [*map(Paragraph, notes)]), document | {"notes": notes}
    page = limit_page(title, limit, listing_clients=listing_clients, observed=observed)
    return page, document


def _show(
    subject: _Load | _Captured,
    page: Document,
    document: dict[str, Any],
    *,
    as_json: bool,
) -> None:
    """Print a result as text or JSON, with notes about its source."""
    name = subject.profile.name
    document |= {"release": name, "is_measured": subject.profile.is_measured}
    if notes := list(_notes(subject)):
        page = replace(page, blocks=[*map(Paragraph, notes), *page.blocks])
        document["notes"] = notes + document.get("notes", [])
    click.echo(
        json.dumps(document, indent=1) if as_json else text.write(page), nl=as_json
    )


def _notes(subject: _Load | _Captured) -> Iterator[str]:
    given = subject.flags
    if isinstance(subject, _Captured):
        given = subject.variables
        yield from file_notes(subject.capture)
        if given.keys() & _LOG_FLAGS.values() and not subject.why_no_limit():
            yield (
                "This limit holds only once new writes have truncated the raft log: "
                "the first restart with new flags still reads the present WAL."
            )
    is_changed = given.get(CATCH_UP, str(CATCHUP_ENTRIES)) != str(CATCHUP_ENTRIES)
    if is_changed and not subject.profile.release.catch_up_flag:
        yield (
            f"etcd {subject.profile.name} has no flag for the catch-up entries, so "
            "this result needs a patched build."
        )


def _flags(gogc: int | None, madvdontneed: int | None) -> dict[str, str]:
    """Return Go's environment variables in the form of a capture's flags."""
    flags = {} if gogc is None else {"GOGC": str(gogc)}
    if madvdontneed is not None:
        flags["GODEBUG"] = f"madvdontneed={madvdontneed}"
    return flags


def _write_rate(per_s: int | None, counts: Counts) -> WriteRate | None:
    """Return a `WriteRate` of `per_s` writes of the raft log's mean entry size."""
    each = counts.raft_payload_bytes / max(1, counts.raft_entry_count)
    return None if per_s is None else WriteRate(per_s, per_s * each)


_Limits = tuple[MemoryLimit, MemoryLimit | None]
"""Two recommended memory limits: for the worst case, and for the load observed so far.
The second is None unless a running server was read."""


@dataclass(frozen=True, slots=True)
class _Load:
    """A prediction from a workload description."""

    workload: Workload
    profile: Profile
    flags: Mapping[str, str]
    peer_count: int

    @classmethod
    def of(
        cls,
        file: Path | None,
        given: Mapping[str, Any],
        name: str | None,
        flags: Mapping[str, str],
        peer_count: int | None,
    ) -> Self:
        workload = replace(Workload.load(file) if file else Workload(), **given)
        if "keys" in given:  # also a single one, which is the default
            workload = replace(workload, puts=max(1, workload.puts))
        profile = profile_of(name or DEFAULT_RELEASE)
        if len([*workload.stages(profile)]) == 1:  # only the empty server
            raise ValueError("nothing to predict: pass --puts, --server or --data")
        if workload.snapshot_count:
            flags = {**flags, "snapshot-count": str(workload.snapshot_count)}
        flags = {**flags, "snapshot-catchup-entries": str(workload.catch_up)}
        return cls(workload, profile, flags, peer_count or 0)

    @property
    def title(self) -> str:
        return f"etcd {self.profile.name} under this workload"

    def forecasts(self) -> Iterator[Forecast]:
        model = GoModel(self.profile, self.flags, peer_count=self.peer_count)
        for stage in self.workload.stages(self.profile):
            if stage.is_restarted:
                model.restart()
            yield Forecast(
                name=stage.name,
                counts=stage.counts,
                prediction=model.step(
                    stage.counts, idle_s=stage.idle_s, known=stage.known
                ),
                needed_flags=stage.needed_flags,
                ranged=tuple(stage.known),
            )

    def limits(self, listing_clients: int, write_rate: int | None) -> _Limits:
        limit = workload_limit(
            self.workload,
            self.profile,
            self.flags,
            listing_clients=listing_clients,
            peer_count=self.peer_count,
            writes_per_s=write_rate,
        )
        return limit, None


@dataclass(frozen=True, slots=True)
class _Captured:
    """A prediction from the capture of a server or of files."""

    case: Case
    capture: Capture
    """`case.capture`, with the etcd release and the Go environment variables from
    the command's options applied."""
    variables: Mapping[str, str]
    source: str
    peer_count: int | None
    """The number of other members; None to use the number in the capture."""

    @classmethod
    def of(
        cls,
        evidence: Evidence,
        source: str,
        name: str | None,
        flags: Mapping[str, str],
        peer_count: int | None,
    ) -> Self:
        case = Case(evidence)
        capture = reconciled(case.facts, case.ledger)
        require_counts(capture, source)
        if name is not None:
            capture = under_release(capture, name)
        capture = replace(capture, flags={**capture.flags, **flags})
        return cls(case, capture, flags, source, peer_count)

    @property
    def flags(self) -> Mapping[str, str]:
        return self.capture.flags

    @property
    def profile(self) -> Profile:
        return profile_of(self.capture.profile)

    @property
    def title(self) -> str:
        return f"etcd {self.profile.name} with the contents of {self.source}"

    def forecasts(self) -> Iterator[Forecast]:
        yield Forecast(
            name=when(self.capture),
            ranged=tuple(ranges_of(self.capture)),
            counts=self.capture.counts,
            prediction=predict_capture(self.capture, peer_count=self.peer_count),
        )

    def why_no_limit(self) -> str:
        """Return the missing fact that a memory limit depends on; empty if none."""
        if not self.capture.product:  # only counts, which describe a planned member
            return ""
        checks = unbounded_files, unknown_values, unknown_writes, unknown_flags
        return next(filter(None, (check(self.case) for check in checks)), "")

    def startup_need(self) -> Iterator[str]:
        """Yield the doctor's sentence on what etcd needs to start on these files."""
        diagnosis = diagnose(replace(self.case.evidence, capture=self.capture))
        if diagnosis.startup_limit_bytes:
            yield one_limit(self.capture, diagnosis)[1]

    def limits(self, listing_clients: int, write_rate: int | None) -> _Limits:
        case, capture = self.case, self.capture
        rate = _write_rate(write_rate, capture.counts)
        if not capture.product:  # only counts, with no measurements
            limit = limit_of(
                capture,
                listing_clients=listing_clients,
                peer_count=self.peer_count,
                write_rate=rate,
            )
            return limit, None
        is_same = capture.profile == case.capture.profile
        if is_same and not self.variables and self.peer_count is None and rate is None:
            diagnosis = diagnose(case.evidence, listing_clients=listing_clients)
            if diagnosis.limits:
                return diagnosis.limits[0], diagnosis.observed_limit
        known = case.facts.replication
        replication = replace(
            known,
            has_peers=known.has_peers
            if self.peer_count is None
            else self.peer_count > 0,
            rate=rate or known.rate,
        )
        sizing = Sizing(case, (), listing_clients, replication=replication)
        release = "" if is_same else capture.profile
        return sizing.worst_case(release, self.variables), None


def _read_counts(
    file: Path, name: str | None, flags: Mapping[str, str], peer_count: int | None
) -> _Captured:
    """Load a JSON file: a capture with its profile and flags, or only counts."""
    document = load_json(file)
    if isinstance(document, dict) and document.get("format") == FORMAT.name:
        evidence = Evidence(capture=read_files(str(file)))
        return _Captured.of(evidence, file.name, name, flags, peer_count)
    try:
        counts = Counts.from_json(document)
    except ValueError as error:
        raise ValueError(f"{file}: {error}") from None
    implied = _implied_by_keys(counts, document.keys())
    capture = Capture(
        label="",
        time_s=0.0,
        product="",
        profile=DEFAULT_RELEASE,
        counts=replace(counts, **implied),
        estimated=dict.fromkeys(implied, "the number of keys and leases"),
    )
    return _Captured.of(Evidence(capture=capture), file.name, name, flags, peer_count)


def _implied_by_keys(counts: Counts, given: Container[str]) -> dict[str, int]:
    """Derive omitted keyIndex and lease heap counts from the key and lease counts."""
    keys = counts.index_key_count or counts.key_count
    least = {
        "index_key_count": keys,
        "index_generation_count": keys,
        "index_revision_count": keys,
        "index_key_bytes": keys * Workload().key_size,
        "lease_heap_element_count": counts.lease_count,
    }
    return {name: n for name, n in least.items() if n and name not in given}
