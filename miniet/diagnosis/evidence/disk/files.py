"""Opens files, folders, archives and stdin, and detects each file's kind by content.

Archives are streamed. Only databases, data directories and nested zips are copied to
temporary files; an archive never chooses their paths.
"""

import bz2
import gzip
import io
import lzma
import os
import re
import shutil
import sys
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from typing import IO

from miniet.common.decoding import decode, open_text
from miniet.common.directories import TemporaryDirectory
from miniet.common.private_files import open_private
from miniet.diagnosis.evidence.disk.packed_data import PackedData
from miniet.diagnosis.evidence.disk.places import Place
from miniet.diagnosis.evidence.disk.skipped import Skipped
from miniet.diagnosis.evidence.disk.streams import (
    ExhaustedError,
    Meter,
    Stream,
    check_text,
)
from miniet.diagnosis.evidence.errors import (
    EvidenceError,
    ForeignError,
    LimitError,
    UnsupportedError,
)
from miniet.diagnosis.evidence.formats import documents, signs
from miniet.diagnosis.evidence.model import Configuration, Evidence, Kind, Origin
from miniet.diagnosis.evidence.options import Options
from miniet.diagnosis.evidence.profiles.parser import parse_binary, starts_like_profile
from miniet.diagnosis.evidence.text import is_text
from miniet.errors import DataError

FILES_MAX = 250_000
NESTING_MAX = 4
SUPPORTED = (
    "miniet reads /metrics scrapes, heap profiles (binary, debug=1, pprof top), etcd "
    "logs, manifests and config files, `etcdctl endpoint status` output, miniet "
    "captures and recordings, Prometheus query_range results, "
    "snapshots and data directories, also inside gzip, xz, bzip2, zip or tar archives; "
    "text must be UTF-8, or UTF-16 with a byte order mark"
)
_IF_BACKUP = "if this file is a backup, it is damaged or is not an etcd backend"
_NEAR_MISSES = {
    r"(?m)^(?:fatal error: |runtime: ).*(?:out of memory|cannot allocate)": (
        "this is Go's out-of-memory error, which does not show what held the memory"
    ),
    r"(?m)^(?:panic: |goroutine \d+ \[|goroutine profile: )": (
        "these are Go stack traces, which do not show memory usage"
    ),
    r"%MEM|MEM USAGE|MEMORY\(bytes\)|VmRSS:": (
        "this shows how much memory a process uses, but not what holds it"
    ),
    r"(?i)etcd": "this text mentions etcd, but is not in a supported format",
}
"""Patterns of text that users often pass but that is not evidence, each with its error
message. The first match wins."""
_COLLECT = (
    "Save the member's metrics (curl -o metrics.txt http://127.0.0.1:2381/metrics, or "
    "from its client port) and its whole log, and pass both. `miniet doctor "
    "--collector-script` prints a script that collects these on the node"
)
_MAGICS = (0xED0CDAED, 0xBEEFC0DE)
"""Magic numbers of bbolt and LMDB, found 16 bytes into each of the first two pages."""
_MAGIC_OFFSETS = [page + 16 for page in (0, 4096, 16384, 65536)]
_DECOMPRESSORS: dict[bytes, Callable[[IO[bytes]], io.BufferedIOBase]] = {
    b"\x1f\x8b": lambda file: gzip.GzipFile(fileobj=file, mode="rb"),
    b"\xfd7zXZ\0": lzma.LZMAFile,
    **{b"BZh%d1AY&SY" % level: bz2.BZ2File for level in range(1, 10)},
}
_OTHER_ARCHIVES = {b"\x28\xb5\x2f\xfd": "zstd", b"7z\xbc\xaf": "7z", b"Rar!\x1a": "RAR"}
_BUFFER_BYTES = 128 << 10
_HEADER_COST_BYTES = 1024
"""Each tar header counts as this many bytes of text against the decompression limit,
because it takes as long to read as that much text."""


def name_of(source: str) -> str:
    """Return the name under which a path appears in origins and notes."""
    return "stdin" if source == "-" else str(Path(os.path.expanduser(source)))


def read_path(source: str, options: Options) -> list[Evidence]:
    """Return the partial evidence in a file or folder, or in stdin for `-`.

    Raises:
        EvidenceError: the source is missing, unsupported, invalid or too large.
        DataError: the source is a damaged database.
    """
    reader, name = _Reader(options), name_of(source)
    notes = []
    try:
        with _errors(name):
            if source == "-":
                reader.read_file(sys.stdin.buffer, name, None)
            else:
                reader.read_path(Path(name))
    except EvidenceError as error:
        if not reader.parts:
            raise
        notes.append(f"Skipped the rest of {error}.")
    if not reader.parts:
        raise UnsupportedError(
            f"{source}: contains no data directory and no usable file; "
            f"{reader.skipped.reason or SUPPORTED}"
        )
    notes += reader.skipped.notes(source)
    # The result must not depend on the order of the files in an archive.
    reader.parts.sort(key=lambda pair: pair[0])
    return [part.with_notes(*notes) for _, part in reader.parts]


@contextmanager
def _errors(name: str) -> Iterator[None]:
    """Convert open, unpack and parse errors to an `EvidenceError` naming the file."""
    try:
        yield
    except (
        EOFError,
        zlib.error,
        lzma.LZMAError,
        gzip.BadGzipFile,
        zipfile.BadZipFile,
        tarfile.TarError,
    ) as error:
        raise EvidenceError(
            f"{name}: truncated or damaged archive ({error}); copy it again"
        ) from error
    except OSError as error:
        problem = (error.strerror or str(error)).lower()
        if isinstance(error, PermissionError):
            problem += "; run as the file's owner or as root"
        raise EvidenceError(f"{name}: {problem}") from error
    except RecursionError:
        raise EvidenceError(
            f"{name}: the contents are nested too deeply to parse; pass the original "
            "file"
        ) from None
    except (ValueError, TypeError, OverflowError) as error:
        raise EvidenceError(f"{name}: {error}") from error


@dataclass(frozen=True, slots=True)
class _File:
    """A file on disk, or a file inside an archive."""

    name: str
    meter: Meter
    is_named: bool
    """True if the user passed this file; False if it was found in a folder or an
    archive."""
    path: Path | None = None
    """Path on disk; None for a pipe, and for anything that is unpacked."""
    depth: int = 0
    packed_bytes: int = 0
    """Compressed size of the zip entry that contains this file; 0 outside a zip."""
    stated_bytes: int = 0
    """Unpacked size of a zip or tar entry, which is known before it is read."""

    def unpacked(self) -> _File:
        return replace(self, path=None, depth=self.depth + 1)

    def entry(self, name: str, packed_bytes: int = 0, stated_bytes: int = 0) -> _File:
        return _File(
            f"{self.name}/{name.removeprefix('./')}",
            self.meter,
            is_named=False,
            depth=self.depth + 1,
            packed_bytes=packed_bytes or self.packed_bytes,
            stated_bytes=stated_bytes,
        )


class _Reader:
    """Collects the partial evidence below one path, each part with its file name."""

    def __init__(self, options: Options) -> None:
        self.parts: list[tuple[str, Evidence]] = []
        self.skipped = Skipped()
        self._options = options
        self._file_count = 0
        self._done_bytes = self._total_bytes = 0
        """Bytes of the folder's files that were read, and their total, for progress
        reports."""

    def read_path(self, path: Path, *, is_named: bool = True) -> None:
        is_folder = path.is_dir()
        if (is_named or is_folder) and _is_member_data(path):
            self.parts.append((str(path), self._data(path)))
        elif is_folder:
            self._folder(path)
        else:
            with path.open("rb") as file:
                on_disk = path if not is_named or path.is_file() else None
                self.read_file(file, str(path), on_disk, is_named=is_named)

    def read_file(
        self, file: IO[bytes], name: str, path: Path | None, *, is_named: bool = True
    ) -> None:
        """Read an open file; `path` is None for a pipe."""
        meter = Meter(name, path.stat().st_size if path else 0, self._progress)
        self._stream(Stream(file, meter.add_read), _File(name, meter, is_named, path))

    def _progress(self, done_bytes: int, size_bytes: int) -> None:
        total = self._total_bytes or size_bytes
        self._options.on_progress(self._done_bytes + done_bytes, total)

    def _folder(self, folder: Path) -> None:
        found = list(islice(self._walk(folder), FILES_MAX + 1))
        self._total_bytes = sum(size for _, size in found)
        for path, size in found:
            self._count(str(folder))
            with self._one_of_many(path, is_independent=True):
                self.read_path(Path(path), is_named=False)
            self._done_bytes += size
            self._progress(0, 0)

    def _walk(self, folder: Path) -> Iterator[tuple[str, int]]:
        """Yield the files and data directories below a folder, with their sizes."""
        with os.scandir(folder) as listing:
            entries = sorted(listing, key=lambda entry: entry.name)
        for entry in entries:
            if entry.name.startswith("."):
                continue
            path = str(folder / entry.name)
            with self._one_of_many(path):
                if entry.is_file():
                    yield path, entry.stat().st_size
                elif entry.is_dir(follow_symlinks=False):
                    is_data = _is_member_data(Path(path))
                    yield from [(path, 0)] if is_data else self._walk(Path(path))

    def _count(self, name: str) -> None:
        self._file_count += 1
        if self._file_count > FILES_MAX:
            raise ExhaustedError(
                f"{name}: contains more than {FILES_MAX:,} files; pass only etcd's "
                "files"
            )

    @contextmanager
    def _one_of_many(
        self, name: str, *, is_independent: bool = False
    ) -> Iterator[None]:
        """Record a bad file as skipped, and continue with the next.

        `ExhaustedError` is re-raised, because the enclosing archive cannot be read
        further. Pass `is_independent` for a file outside any archive, to skip it on
        that error too.
        """
        try:
            with _errors(name):
                yield
        except (EvidenceError, DataError) as error:
            if isinstance(error, ExhaustedError) and not is_independent:
                raise
            self.skipped.add(name, error)

    def _stream(self, stream: Stream, at: _File) -> None:
        if at.depth > NESTING_MAX:
            raise LimitError(
                f"{at.name}: more than {NESTING_MAX} nested archives; unpack them first"
            )
        head, file = stream.head, io.BufferedReader(stream, _BUFFER_BYTES)
        if magic := next(filter(head.startswith, _DECOMPRESSORS), None):
            with _DECOMPRESSORS[magic](file) as inner:
                self._stream(Stream(inner, at.meter.add_unpacked), at.unpacked())
        elif head.startswith(b"PK\x03\x04"):
            with _on_disk(file, at.path) as copy:
                self._zip(copy, at)
        elif head[257:263] in (b"ustar\0", b"ustar "):
            self._tar(file, at)
        elif any(
            int.from_bytes(head[n : n + 4], "little") in _MAGICS for n in _MAGIC_OFFSETS
        ):
            with _on_disk(file, at.path) as copy:
                part = self._data(copy) if at.path else self._copy(copy, at.name)
                self.parts.append((at.name, part))
        else:
            self.parts += [(at.name, part) for part in _identified(stream, file, at)]

    @contextmanager
    def _packed_data(self) -> Iterator[PackedData]:
        """Collect an archive's data directories, and read them on exit."""
        with closing(PackedData()) as data:
            try:
                yield data
            except Exception:
                self._read_copies(data.copies(is_truncated=True))
                raise
            self._read_copies(data.copies(is_truncated=False))

    def _read_copies(self, copies: Iterator[tuple[str, Path]]) -> None:
        for name, path in copies:
            with self._one_of_many(name):
                self.parts.append((name, self._copy(path, name)))

    def _entry(self, stream: Stream, at: _File, data: PackedData) -> None:
        if not data.take(at.name, stream):
            self._stream(stream, at)

    def _zip(self, path: Path, at: _File) -> None:
        with zipfile.ZipFile(path) as archive, self._packed_data() as data:
            done_bytes = 0
            for entry in archive.infolist():
                if entry.is_dir() or entry.filename.startswith("__MACOSX/"):
                    continue
                self._count(at.name)
                inside = at.entry(entry.filename, entry.compress_size, entry.file_size)
                with self._one_of_many(inside.name):
                    # zipfile limits how much one read decompresses only for deflate, so
                    # reject the other compression methods.
                    methods = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)
                    if entry.flag_bits & 1 or entry.compress_type not in methods:
                        raise ValueError(
                            "the zip entry is encrypted or uses an unsupported "
                            "compression method; unpack it first"
                        )
                    with archive.open(entry) as inner:
                        self._entry(Stream(inner, at.meter.add_unpacked), inside, data)
                done_bytes += entry.compress_size
                if at.path:
                    self._progress(done_bytes, at.meter.size_bytes)

    def _tar(self, file: IO[bytes], at: _File) -> None:
        # The default block size would cost a Python call for every 10 KiB.
        with (
            tarfile.open(fileobj=file, mode="r|", bufsize=_BUFFER_BYTES) as archive,
            self._packed_data() as data,
        ):
            while entry := archive.next():
                archive.members.clear()  # type: ignore[attr-defined]
                if not entry.isfile():
                    at.meter.text_counter(at.name)(_HEADER_COST_BYTES)
                    continue
                self._count(at.name)
                inside = at.entry(entry.name, stated_bytes=entry.size)
                with self._one_of_many(inside.name):
                    if inner := archive.extractfile(entry):
                        # Count a sparse file against the decompression limit. Other tar
                        # entries are no larger than their bytes in the archive.
                        at.meter.add_unpacked(entry.size * entry.issparse())
                        self._entry(Stream(inner, lambda _: None), inside, data)

    def _data(self, path: Path) -> Evidence:
        try:
            from miniet.diagnosis.evidence.disk.stored import read_data
        except ModuleNotFoundError as error:
            raise ValueError(
                f"reading a backend needs Linux, macOS or WSL ({error})"
            ) from error
        return read_data(path, self._options)

    def _copy(self, path: Path, name: str) -> Evidence:
        """Read a temporary copy of a database or data directory as `name`."""
        try:
            part = self._data(path)
        except DataError as error:
            error.path = name
            raise
        files = part.capture.files
        assert files is not None
        # Suggested commands must not refer to the temporary copy.
        files = replace(files, path=name, data_dir="", is_in_use=None)
        if path.is_file():
            damages = tuple(replace(damage, path=name) for damage in files.damages)
            files = replace(files, damages=damages)
        return replace(
            part,
            capture=replace(part.capture, files=files),
            origins=(Origin(Kind.DATA, name),),
            configuration=Configuration(),
            notes=(f"Unpack {name} before you pass it to etcdutl.",),
        )


def _is_member_data(path: Path) -> bool:
    """Return whether `path` is a data directory or one of its standard parts.

    These parts are `member`, `snap`, `wal` and `snap/db`.
    """
    member = path.absolute()
    if member.name == "db" and member.parent.name == "snap":
        return True
    if member.name in ("snap", "wal"):
        member = member.parent
    return any(
        (at / "snap/db").is_file() or (at.name == "member" and _has_raft_files(at))
        for at in (member / "member", member)
    )


def _has_raft_files(member: Path) -> bool:
    return any(member.glob("snap/*-*.snap")) or any(member.glob("wal/*-*.wal"))


def _identified(stream: Stream, file: IO[bytes], at: _File) -> list[Evidence]:
    """Parse a file that is not an archive or database; add its path's pod and node."""
    place, head, name = Place.of(at.name), stream.head, at.name
    is_other = place.is_other_container and not at.is_named
    # Reject the log of a container that does not run etcd. Checking the first bytes is
    # enough, because etcd's log has lines in etcd's format from the start.
    if is_other and not signs.has_own_lines(decode(head)):
        raise ForeignError(
            f"{name}: this is the log of the container {place.container}"
        )
    if is_text(head):
        # Check the compression ratio before reading. A tar entry has no compressed size
        # of its own, so use the whole archive's size as an upper bound. For a pipe,
        # that size is unknown too.
        if packed_bytes := at.packed_bytes or at.meter.size_bytes:
            check_text(name, at.stated_bytes, packed_bytes)
        stream.listeners.append(at.meter.text_counter(name, at.packed_bytes))
        parts = _text(file, head, at, place)
    else:
        parts = _binary(file, head, name)
    if not parts:
        raise _unsupported(head, name)
    if not at.is_named and not (parts := list(filter(place.admits, parts))):
        raise ForeignError(f"{name}: this file is not from a member")
    return list(map(place.identify, parts))


def _binary(file: IO[bytes], head: bytes, name: str) -> list[Evidence]:
    if not starts_like_profile(head):
        return []
    data = file.read(documents.DOCUMENT_BYTES_MAX + 1)
    if len(data) > documents.DOCUMENT_BYTES_MAX:
        raise documents.TooLargeError(name)
    return documents.heap_part(parse_binary(data, name))


def _text(file: IO[bytes], head: bytes, at: _File, place: Place) -> list[Evidence]:
    text = open_text(file, head)
    if place.container and not at.is_named:
        return documents.read_container_log(text, at.name)
    try:
        return documents.read_text(text, at.name, is_named=at.is_named)
    except ValueError, documents.TooLargeError:
        # A log that was rotated in place starts with zero bytes, so such files are
        # tried as text. If parsing fails, treat the file as unsupported rather than
        # invalid.
        if head.startswith(bytes(512)):
            return []
        raise


def _unsupported(head: bytes, name: str) -> EvidenceError:
    if magic := next(filter(head.startswith, _OTHER_ARCHIVES), None):
        return EvidenceError(
            f"{name}: {_OTHER_ARCHIVES[magic]} archives are not supported; unpack it "
            "first"
        )
    if head.startswith(b"404 page not found"):
        return UnsupportedError(
            f"{name}: contains an HTTP 404 response; check the URL and download "
            "it again. Heap profiles need etcd's --enable-pprof"
        )
    problem = "unrecognized content" if head else "the file is empty"
    if not head or b"\0\0\0\0" in head:
        problem += f"; {_IF_BACKUP}"
    elif not is_text(head):
        problem += "; if this file is text, save it as UTF-8"
    else:
        for pattern, miss in _NEAR_MISSES.items():
            if re.search(pattern, decode(head)):
                return UnsupportedError(f"{name}: {miss}. {_COLLECT}")
    return UnsupportedError(f"{name}: {problem}; {SUPPORTED}")


@contextmanager
def _on_disk(file: IO[bytes], path: Path | None) -> Iterator[Path]:
    """Yield `path`, or else a private temporary copy of `file`."""
    if path is not None:
        yield path
        return
    with TemporaryDirectory() as folder:
        copy = Path(folder, "unpacked")
        with open_private(copy, "wb") as target:
            shutil.copyfileobj(file, target, _BUFFER_BYTES)
        yield copy
