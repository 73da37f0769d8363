"""Opens files, folders, archives and stdin, and detects each file's kind by content.

Archives are streamed. Only a database or a nested zip is copied to a temporary file;
names inside an archive are never used as paths.
"""

import gzip
import io
import os
import shutil
import sys
import tarfile
import tempfile
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import IO

from miniet.errors import DataError
from miniet.evidence.disk.streams import Meter, Stream
from miniet.evidence.errors import EvidenceError, LimitError, UnsupportedError
from miniet.evidence.formats.documents import DOCUMENT_BYTES_MAX, heap_part, read_text
from miniet.evidence.model import Evidence, Kind, Origin
from miniet.evidence.options import Options
from miniet.evidence.profiles.parser import parse_binary
from miniet.evidence.text import encoding_of

FILES_MAX = 2000
NESTING_MAX = 4
SUPPORTED = (
    "miniet reads /metrics scrapes, heap profiles (binary, debug=1, pprof top), etcd "
    "logs, manifests and config files, `etcdctl endpoint status` output, miniet "
    "captures and recordings, Prometheus query_range results, "
    "snapshots and data directories, also inside gzip, zip or tar archives"
)
_IF_BACKUP = "if this file is a backup, it is damaged or is not an etcd database"
_MAGICS = (0xED0CDAED, 0xBEEFC0DE)
"""Of bbolt and LMDB, 16 bytes into each of the first two pages."""
_MAGIC_OFFSETS = [page + 16 for page in (0, 4096, 16384, 65536)]
_BUFFER_BYTES = 1 << 20
_SKIPPED_SHOWN = 3


def read_path(source: str, options: Options) -> list[Evidence]:
    """Return the parts in a file or folder, or in stdin for `-`.

    Raises:
        EvidenceError: it is missing, unsupported, invalid or too large.
        DataError: it is a damaged database.
    """
    reader = _Reader(options)
    if source == "-":
        with _errors("stdin"):
            reader.read_file(sys.stdin.buffer, "stdin", None)
    else:
        reader.read_path(Path(os.path.expanduser(source)))
    notes = [f"Skipped {problem}." for problem in reader.problems[:_SKIPPED_SHOWN]]
    if not reader.parts:
        reason = reader.problems[0] if reader.problems else SUPPORTED
        raise UnsupportedError(
            f"{source}: contains no data directory and no usable file; {reason}"
        )
    if more := reader.problems[_SKIPPED_SHOWN:]:
        notes.append(
            f"Skipped {len(more):,} more of the files in {source} as unreadable."
        )
    if names := reader.unsupported:
        shown = ", ".join(names[:_SKIPPED_SHOWN]) + ", ..." * (
            len(names) > _SKIPPED_SHOWN
        )
        notes.append(f"Skipped files of unsupported kinds ({len(names):,}): {shown}")
    return [part.with_notes(*notes) for part in reader.parts]


@contextmanager
def _errors(name: str) -> Iterator[None]:
    """Name the file in the errors of opening, unpacking and parsing it."""
    try:
        yield
    except (
        EOFError,
        zlib.error,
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


class _Reader:
    """Collects the parts below one path."""

    def __init__(self, options: Options) -> None:
        self.parts: list[Evidence] = []
        self.unsupported: list[str] = []
        self.problems: list[str] = []
        self._options = options
        self._file_count = 0

    def read_path(self, path: Path) -> None:
        with _errors(str(path)):
            if _is_member_data(path):
                self.parts.append(self._data(path))
            elif path.is_dir():
                self._folder(path)
            else:
                with path.open("rb") as file:
                    self.read_file(file, str(path), path if path.is_file() else None)

    def read_file(self, file: IO[bytes], name: str, path: Path | None) -> None:
        """Read an open file; `path` is None for a pipe."""
        size = path.stat().st_size if path else 0
        meter = Meter(name, size, self._options.on_progress)
        self._stream(Stream(file, meter.add_read), name, meter, 0, path)

    def _folder(self, folder: Path) -> None:
        for path in sorted(folder.iterdir()):
            is_folder = path.is_dir() and not path.is_symlink()
            if not path.name.startswith(".") and (is_folder or path.is_file()):
                with self._member(str(path)):
                    self.read_path(path)

    @contextmanager
    def _member(self, name: str) -> Iterator[None]:
        """Read one of many files: a bad one is reported and skipped."""
        self._file_count += 1
        if self._file_count > FILES_MAX:
            raise LimitError(
                f"{name}: contains more than {FILES_MAX:,} files; pass only etcd's "
                "files"
            )
        try:
            with _errors(name):
                yield
        except LimitError:
            raise
        except UnsupportedError:
            self.unsupported.append(name)
        except (EvidenceError, DataError) as error:
            self.problems.append(str(error))

    def _stream(
        self,
        stream: Stream,
        name: str,
        meter: Meter,
        depth: int,
        path: Path | None = None,
    ) -> None:
        if depth > NESTING_MAX:
            raise LimitError(
                f"{name}: more than {NESTING_MAX} nested archives; unpack them first"
            )
        head, file = stream.head, io.BufferedReader(stream, _BUFFER_BYTES)
        if head.startswith(b"\x1f\x8b"):
            with gzip.open(file) as inner:
                self._stream(Stream(inner, meter.add_unpacked), name, meter, depth + 1)
        elif head.startswith(b"PK\x03\x04"):
            with _on_disk(file, path) as copy:
                self._zip(copy, name, meter, depth + 1)
        elif head[257:263] in (b"ustar\0", b"ustar "):
            self._tar(file, name, meter, depth + 1)
        elif any(
            int.from_bytes(head[n : n + 4], "little") in _MAGICS for n in _MAGIC_OFFSETS
        ):
            with _on_disk(file, path) as copy:
                self.parts.append(self._data(copy) if path else self._copy(copy, name))
        elif parts := _parse(file, head, name):
            self.parts += parts
        elif head.startswith(b"404 page not found"):
            raise UnsupportedError(
                f"{name}: contains an HTTP 404 response; check the URL and download "
                "it again. Heap profiles need etcd's --enable-pprof"
            )
        else:
            problem = "unrecognized content" if head else "the file is empty"
            if not head or b"\0\0\0\0" in head:
                problem += f"; {_IF_BACKUP}"
            raise UnsupportedError(f"{name}: {problem}; {SUPPORTED}")

    def _zip(self, path: Path, name: str, meter: Meter, depth: int) -> None:
        with zipfile.ZipFile(path) as archive:
            for entry in archive.infolist():
                if entry.is_dir() or entry.filename.startswith("__MACOSX/"):
                    continue
                inside = f"{name}/{entry.filename}"
                with self._member(inside):
                    # zipfile bounds the output of one read only for deflate.
                    methods = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)
                    if entry.flag_bits & 1 or entry.compress_type not in methods:
                        raise ValueError(
                            "the zip entry is encrypted or uses an unsupported "
                            "compression method; unpack it first"
                        )
                    with archive.open(entry) as inner:
                        self._stream(
                            Stream(inner, meter.add_unpacked), inside, meter, depth
                        )

    def _tar(self, file: IO[bytes], name: str, meter: Meter, depth: int) -> None:
        with tarfile.open(fileobj=file, mode="r|") as archive:
            for entry in archive:
                inside = f"{name}/{entry.name}"
                with self._member(inside):
                    if entry.isfile() and (inner := archive.extractfile(entry)):
                        # Only a sparse file is larger than its bytes in the archive.
                        meter.add_unpacked(entry.size * entry.issparse())
                        self._stream(
                            Stream(inner, lambda _: None), inside, meter, depth
                        )

    def _data(self, path: Path) -> Evidence:
        try:
            from miniet.evidence.disk.stored import read_data
        except ModuleNotFoundError as error:
            raise ValueError(
                f"reading a database needs Linux, macOS or WSL ({error})"
            ) from error
        return read_data(path, self._options)

    def _copy(self, path: Path, name: str) -> Evidence:
        """Read a temporary copy of a database under the name of its source."""
        try:
            part = self._data(path)
        except DataError as error:
            error.path = name
            raise
        files = part.capture.files
        assert files is not None
        damages = tuple(replace(damage, path=name) for damage in files.damages)
        files = replace(files, path=name, damages=damages)
        return replace(
            part,
            capture=replace(part.capture, files=files),
            origins=(Origin(Kind.DATA, name),),
            notes=(f"Unpack {name} to a file before you pass it to etcdutl.",),
        )


def _is_member_data(path: Path) -> bool:
    """Tell whether `path` is a data directory, or one of the parts that identify it."""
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


def _parse(file: IO[bytes], head: bytes, name: str) -> list[Evidence]:
    encoding = encoding_of(head)
    if not encoding:
        return heap_part(parse_binary(file.read(DOCUMENT_BYTES_MAX), name))
    try:
        return read_text(io.TextIOWrapper(file, encoding, errors="replace"), name)
    except ValueError:
        # Leading zeros pass as text, because a log that was rotated in place has them.
        if head.startswith(bytes(512)):
            return []
        raise


@contextmanager
def _on_disk(file: IO[bytes], path: Path | None) -> Iterator[Path]:
    """Yield `path`, or else a private temporary copy of `file`."""
    if path is not None:
        yield path
        return
    with tempfile.TemporaryDirectory(prefix="miniet-") as folder:
        copy = Path(folder, "unpacked")
        with copy.open("wb") as target:
            shutil.copyfileobj(file, target, _BUFFER_BYTES)
        yield copy
