"""Write a run as JSON, and read it back.

The JSON has every value of the run. Sizes and bands are in bytes, times in seconds
since 1970. The name of a field ends in its unit if it has one. Within a format version,
fields may be added, but existing fields keep their names and meanings.
"""

import json
import os
from pathlib import Path
from typing import Any

from miniet.common.private_files import write_private
from miniet.diagnosis.report.run import Run
from miniet.memory import records

FORMAT = "miniet run"
VERSION = 1


def to_json(run: Run) -> dict[str, Any]:
    """Convert a run to a dict for `json.dumps`."""
    return {"format": FORMAT, "version": VERSION, **records.to_json(run)}


def from_json(document: Any) -> Run:
    """Build a run from the output of `to_json`.

    Raises:
        ValueError: the document is not a run, has another version or is corrupt.
            The message is one line.
    """
    if not isinstance(document, dict) or document.get("format") != FORMAT:
        raise ValueError("this is not a run.json file from `miniet lab run`")
    if document.get("version") != VERSION:
        raise ValueError(
            f"unsupported run version {document.get('version')}; expected version "
            f"{VERSION}. Read the file with the miniet release that wrote it"
        )
    fields = {k: part for k, part in document.items() if k not in ("format", "version")}
    return records.from_json(Run, fields)


def save(run: Run, path: str | os.PathLike[str]) -> None:
    """Write a run to a file; an existing file is replaced.

    Raises:
        OSError: the file cannot be written.
    """
    write_private(path, json.dumps(to_json(run), indent=1) + "\n")


def load(path: str | os.PathLike[str]) -> Run:
    """Read a file that `save` wrote.

    Raises:
        ValueError: the file is not a run, or is corrupt. The message is one line.
        OSError: the file cannot be read.
    """
    try:
        return from_json(json.loads(Path(path).read_bytes()))
    except (json.JSONDecodeError, UnicodeDecodeError) as error:
        raise ValueError(f"{path}: the file is not JSON: {error}") from error
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from error
