"""`Reader`: read a server or files for a command, and predict a Go etcd's memory."""

from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

from miniet.cli.errors import give_up
from miniet.cli.progress import progress
from miniet.cli.signals import exit_on_signals
from miniet.cli.target import choose_endpoint, print_notes
from miniet.client import Credentials
from miniet.client.endpoint import is_path
from miniet.diagnosis.doctor.facts import Facts
from miniet.diagnosis.doctor.ledger import Ledger, ledger_of, reconciled
from miniet.diagnosis.evidence import Evidence, EvidenceError, collect, collect_members
from miniet.diagnosis.evidence.model import Kind
from miniet.diagnosis.evidence.options import no_progress
from miniet.errors import MinietError
from miniet.memory.capture import Capture
from miniet.memory.predict import GoModel, Prediction, model_of, step_capture
from miniet.memory.prefixes import PrefixTally


class Reader:
    """Reads one member, repeatedly if needed, and predicts a Go etcd's memory."""

    def __init__(
        self,
        sources: Sequence[str],
        pid: int | None,
        credentials: Credentials,
        wal_dir: str | None,
    ) -> None:
        try:
            # Choose once, so that repeated readings are of the same member.
            self._sources = [choose_endpoint(each, credentials) for each in sources]
        except MinietError as error:
            give_up(error)
        self.target = min(self._sources, key=is_path)
        """The first endpoint among the sources, or else the first file."""
        self._pid = pid
        self._credentials = credentials
        self._model: GoModel | None = None
        self._before: Capture | None = None
        self._wal_dir = wal_dir
        self._has_printed_notes = False
        self.ledger = Ledger()
        """The member's RSS, split into parts, as of the last reading."""

    def read(self, label: str = "") -> tuple[Capture, Prediction]:
        """Take a capture; if that fails, print the reason and exit with status 2."""
        try:
            return self.try_read(label)
        except MinietError as error:
            give_up(error)

    def try_read(self, label: str = "") -> tuple[Capture, Prediction]:
        """Take a capture.

        Raises:
            ClientError: the server does not respond.
            NoDataError, BackendDamagedError: the files are missing or cannot be read.
        """
        capture = self._capture(label)
        if not (capture.go or capture.process):
            require_counts(capture, self.target)
        return capture, self._predict(capture)

    def _predict(self, capture: Capture) -> Prediction:
        """Predict the memory at this capture, taking earlier ones into account."""
        before, self._before = self._before, capture
        idle_s = 0.0
        if self._model is None or before is None or _is_another(capture, before):
            self._model = model_of(capture)
        elif before.counts.raft_last_index == capture.counts.raft_last_index:
            idle_s = max(0.0, capture.time_s - before.time_s)
        return step_capture(self._model, capture, idle_s=idle_s)

    def _capture(self, label: str) -> Capture:
        # Show a progress bar only for the first reading. Later, it would disturb the
        # live view.
        is_first, self._has_printed_notes = not self._has_printed_notes, True
        bar = progress("Reading") if is_first else nullcontext(no_progress)
        with exit_on_signals(), bar as advance:
            evidence = collect(
                *self._sources,
                credentials=self._credentials,
                pid=self._pid,
                wal_dir=self._wal_dir,
                keys=False,
                interval_s=0,
                on_progress=advance,
            )
        print_notes(evidence.notes if is_first else ())
        facts = Facts(evidence)
        self.ledger = ledger_of(facts)
        capture = reconciled(facts, self.ledger)
        return replace(capture, label=label or capture.label)


def _collect(source: str | Path, **options: Any) -> Evidence:
    with exit_on_signals(), progress("Reading") as advance:
        return collect(source, on_progress=advance, **options)


def read_member(
    source: str | Path, *, credentials: Credentials, **options: Any
) -> Evidence:
    """Run `collect` with a progress bar, and print its notes.

    Raises:
        MinietError: the source cannot be read.
    """
    if isinstance(source, str):
        source = choose_endpoint(source, credentials)
    evidence = _collect(source, credentials=credentials, interval_s=0, **options)
    print_notes(evidence.notes)
    return evidence


def read_members(
    sources: Sequence[str], *, cluster: bool = False, **options: Any
) -> list[Evidence]:
    """Run `collect_members` with a progress bar; on an error, exit with status 2."""
    try:
        with exit_on_signals(), progress("Reading") as advance:
            return collect_members(
                *sources, cluster=cluster, on_progress=advance, **options
            )
    except MinietError as error:
        give_up(error)


def require_counts(capture: Capture, source: str) -> None:
    """Raise `EvidenceError` if both the database size and the key count are unknown.

    The memory model would otherwise predict an empty server.
    """
    if {"backend_size_bytes", "key_count"} <= set(capture.unseen):
        raise EvidenceError(
            f"{source}: does not show what the member stores; pass an endpoint, data "
            "directory, snapshot or /metrics scrape, or read it with `miniet doctor`"
        )


def _is_another(capture: Capture, before: Capture) -> bool:
    """Return whether the server was restarted or replaced between two captures."""
    return (
        capture.product != before.product
        or capture.counts.put_total < before.counts.put_total
    )


def read_files(
    path: str, *, tally: PrefixTally | None = None, wal_dir: str | None = None
) -> Capture:
    """Read a file or folder of any supported kind, and show the progress.

    Raises:
        EvidenceError, DataError: as `collect`; or there are no keys for `tally`.
    """
    source = path if path == "-" else Path(path)
    evidence = _collect(source, keys=False, tally=tally, wal_dir=wal_dir)
    has_keys = any(origin.kind is Kind.DATA for origin in evidence.origins)
    if tally is not None and (not has_keys or evidence.keys):
        raise EvidenceError(
            f"{path}: contains no keys; pass an endpoint, data directory or snapshot"
        )
    print_notes(evidence.notes)
    return evidence.capture
