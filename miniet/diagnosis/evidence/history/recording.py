"""The file format of `miniet record`: `Evidence` records, one JSON document per line.

    {"format":"miniet recording","version":1}
    {"names":[...]}     the series of the samples that follow
    [time,value,...]    a sample
    {"detail":{...}}    a `Detail`: settings, cgroup, clients and heap profile
    {"gap":{...}}       a `Gap`
    {"down_s":time}     the first failed attempt after a sample

Lines are appended, so a kill can only tear the last one. When the file reaches its size
limit, it is *thinned*: replaced by a copy of about half the size, with fewer records.
"""

import json
import math
import os
from array import array
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

from miniet.common.private_files import open_private
from miniet.common.system import IS_UNIX, lock_file
from miniet.diagnosis.evidence import series
from miniet.diagnosis.evidence.errors import EvidenceError
from miniet.diagnosis.evidence.model import Detail, Evidence, Gap, History
from miniet.diagnosis.evidence.series import RESIDENT, time_of
from miniet.memory import records
from miniet.probe.metrics import MetricSample

FORMAT = "miniet recording"
VERSION = 1
BYTES_MIN, BYTES_DEFAULT, BYTES_MAX = 256 << 10, 8 << 20, 32 << 20
HEADER = f'{{"format":"{FORMAT}","version":{VERSION}}}'
_LEAD_UP = 20
"""When a full recording drops old samples, it keeps this many before each restart of
etcd, and before each `Detail` record (taken after a startup or a jump in RSS)."""

Record = MetricSample | Detail | Gap | float


def is_recording(line: str) -> bool:
    """Return whether a line starts a recording.

    Raises:
        ValueError: the recording has an unsupported format version.
    """
    header = None
    with suppress(ValueError):
        header = json.loads(line) if FORMAT in line else None
    if not isinstance(header, dict) or header.get("format") != FORMAT:
        return False
    if (version := header.get("version")) != VERSION:
        raise ValueError(f"unsupported recording version {version}; upgrade miniet")
    return True


def parse_recording(lines: Iterable[str], name: str) -> list[Evidence]:
    """Parse a recording into `Evidence`; damaged lines are skipped with a note.

    Raises:
        ValueError: the recording has no samples.
    """
    found = [record for record, _ in _decode(lines)]
    samples = sorted((r for r in found if isinstance(r, MetricSample)), key=time_of)
    if not samples:
        raise ValueError("the recording has no samples; run `miniet record` again")
    failed = [r for r in found if isinstance(r, float) and r > time_of(samples[-1])]
    details = (record for record in found if isinstance(record, Detail))
    history = History(
        gaps=tuple(record for record in found if isinstance(record, Gap)),
        details=tuple(sorted(details, key=lambda detail: detail.time_s)),
        down_s=max(failed, default=None),
    )
    part = series.series_part(name, samples, history)
    if damaged := found.count(None):
        part = part.with_notes(f"{name}: skipped damaged lines ({damaged:,}).")
    return [part]


class RecordingFile:
    """Appends to a new or existing recording, and keeps it within `bytes_max`.

    Raises:
        EvidenceError: another recorder is using the file.
        OSError: the file cannot be written.
    """

    def __init__(self, path: Path, bytes_max: int = BYTES_DEFAULT) -> None:
        self.last: MetricSample | None = None
        """The newest sample in the file."""
        self._path = path.resolve()
        self._bytes_max = bytes_max
        self._encoder = _Encoder()
        self._file = _open_locked(self._path)
        for record, _ in self._read():
            self.last = record if isinstance(record, MetricSample) else self.last
        # In an existing file, the newline ends a line that a killed recorder may have
        # left incomplete.
        self._file.write("\n" if self._file.tell() else f"{HEADER}\n")

    def append(self, record: Record) -> None:
        """Write and flush a record. Skip fsync, because etcd may use the same disk."""
        text = self._encoder.encode(record)
        if self._file.tell() + len(text) > self._bytes_max:
            self._thin()
            text = self._encoder.encode(record)
        self._file.write(text)
        self._file.flush()
        self.last = record if isinstance(record, MetricSample) else self.last

    @property
    def detail_bytes_max(self) -> int:
        """The most bytes of `Detail` records that are kept when a full file shrinks."""
        return self._bytes_max // 5

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    def _read(self) -> Iterator[tuple[Record | None, int]]:
        with self._path.open(encoding="utf-8", errors="replace") as file:
            yield from _decode(file)

    def _thin(self) -> None:
        kept, encoder = self._choose(), _Encoder()
        copy = self._path.with_name(f".{self._path.name}.thinned")
        copy.unlink(missing_ok=True)
        with open_private(copy, "x") as file:
            file.write(f"{HEADER}\n")
            for number, (record, _) in enumerate(self._read()):
                if record is not None and number in kept:
                    file.write(encoder.encode(record))
            file.flush()
            os.fsync(file)
        self._file.close()
        copy.replace(self._path)
        self._file, self._encoder = _open_locked(self._path), encoder

    def _choose(self) -> set[int]:
        """Return the positions of the records to keep when the file is thinned.

        These are the highs and lows of the whole period, the samples that lead up to a
        restart or a `Detail`, and the newest records.
        """
        times, resident = array("d"), array("d")
        samples, sizes, incidents, details, outages = (array("q") for _ in range(5))
        before = None
        for number, (record, size) in enumerate(self._read()):
            sizes.append(size)
            if isinstance(record, MetricSample):
                samples.append(number)
                times.append(time_of(record))
                resident.append(record.series.get(RESIDENT, 0))
                if before and series.has_restarted(before, record):
                    incidents += samples[-_LEAD_UP:]
                before = record
            elif isinstance(record, Detail):
                details.append(number)
                incidents += samples[-_LEAD_UP:]
            else:
                outages.append(number)

        def newest(numbers: Iterable[int], room: int) -> set[int]:
            ordered = sorted(set(numbers), reverse=True)
            return {number for number in ordered if (room := room - sizes[number]) >= 0}

        room = self._bytes_max // 8
        recent = newest(samples, room)
        outline = series.thin(times, resident, len(recent))
        return (
            recent
            | newest((samples[index] for index in outline), 2 * room)
            | newest(incidents, room)
            | newest(details, self.detail_bytes_max)
            | newest(outages, room // 8)
        )


class _Encoder:
    def __init__(self) -> None:
        self._names: list[str] = []

    def encode(self, record: Record) -> str:
        if isinstance(record, Detail):
            return _line({"detail": records.to_json(record)})
        if isinstance(record, Gap):
            return _line({"gap": records.to_json(record)})
        if not isinstance(record, MetricSample):
            return _line({"down_s": record})
        text = ""
        if new := sorted(record.series.keys() - set(self._names)):
            self._names += new
            text = _line({"names": self._names})
        values = map(record.series.get, self._names)
        short = (
            value if value is None or value % 1 else int(value) for value in values
        )
        return text + _line([record.time_s, *short])


def _decode(lines: Iterable[str]) -> Iterator[tuple[Record | None, int]]:
    """Yield each record with its size; None for a damaged line."""
    names: list[str] = []
    for line in filter(str.strip, lines):
        try:
            match json.loads(line):
                case [time_s, *values] if 0 < time_s < series.TIME_S_MAX:
                    pairs = zip(names, values, strict=True)
                    own = {name: float(n) for name, n in pairs if n is not None}
                    sample = MetricSample(series=own, time_s=float(time_s))
                    is_valid = math.isfinite(sum(own.values()))
                    yield sample if is_valid else None, len(line)
                case {"names": [*listed]}:
                    names = list(map(str, listed))
                case {"detail": detail}:
                    yield records.from_json(Detail, detail), len(line)
                case {"gap": gap}:
                    yield records.from_json(Gap, gap), len(line)
                case {"down_s": time_s}:
                    yield float(time_s), len(line)
                case {}:
                    pass  # the header, or a record of a newer miniet
                case _:
                    yield None, 0
        except ValueError, TypeError:
            yield None, 0


def _line(document: Any) -> str:
    return json.dumps(document, separators=(",", ":")) + "\n"


def _open_locked(path: Path) -> IO[str]:
    file = open_private(path, "a")
    if IS_UNIX:
        try:
            lock_file(file.fileno())
        except BlockingIOError:
            file.close()
            raise EvidenceError(
                f"{path}: another `miniet record` writes to it; choose another file"
            ) from None
    return file
