"""Lists the files of a data directory, without opening them."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from miniet.common.keys import key_text
from miniet.memory.inspection.model import Disk, File, FileGroup

_INDEXED: Final = re.compile(r"[0-9a-f]{16}-([0-9a-f]{16})\.(?:wal|snap)")


def list_disk(backend: Path, wal: Path, limit: int) -> Disk:
    """List up to `limit` files of each kind in `wal` and `backend`'s directory."""
    segments, spares, snapshots, others = [], [], [], []
    db_bytes = 0
    for directory, prefix in {wal: "wal/", backend.parent: "snap/"}.items():
        for file in _files(directory, prefix):
            if file.index is not None and file.name.endswith(".wal"):
                segments.append(file)
            elif file.index is not None:
                snapshots.append(file)
            elif file.name.endswith(("/0.tmp", "/1.tmp")):
                spares.append(file)
            elif file.name == "snap/db":
                db_bytes = file.size_bytes
            else:
                others.append(file)
    return Disk(
        segments=_group(segments, limit),
        spare_segments=_group(spares, limit),
        raft_snapshots=_group(snapshots, limit),
        others=_group(others, limit),
        db_bytes=db_bytes,
    )


def _files(directory: Path, prefix: str) -> Iterator[File]:
    for path in sorted(directory.glob("*")):
        with suppress(OSError):  # a running member purges and renames files
            if path.is_file():
                found = _INDEXED.fullmatch(path.name)
                yield File(
                    name=prefix + key_text(os.fsencode(path.name)),
                    size_bytes=path.stat().st_size,
                    index=int(found[1], 16) if found else None,
                )


def _group(files: list[File], limit: int) -> FileGroup:
    return FileGroup(
        size_bytes=sum(each.size_bytes for each in files),
        files=tuple(files[-limit:]),
        omitted_count=max(0, len(files) - limit),
    )
