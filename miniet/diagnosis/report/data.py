"""Write a run as JSON, and read it back.

The JSON has every value of the run. Sizes and bands are in bytes, times in seconds
since 1970. The name of a field ends in its unit if it has one. Within a format version,
fields may be added, but existing fields keep their names and meanings.
"""

import os
from typing import Any

from miniet.diagnosis.report.run import Run
from miniet.memory.records import Format

FORMAT = Format("miniet run", 1, "miniet lab run")


def to_json(run: Run) -> dict[str, Any]:
    """Convert a run to a dict for `json.dumps`."""
    return FORMAT.to_json(run)


def from_json(document: Any) -> Run:
    """Build a run from the output of `to_json`.

    Raises:
        ValueError: the document is not a run, has another version or is corrupt.
            The message is one line.
    """
    return FORMAT.from_json(Run, document)


def save(run: Run, path: str | os.PathLike[str]) -> None:
    """Write a run to a file; an existing file is replaced.

    Raises:
        OSError: the file cannot be written.
    """
    FORMAT.save(run, path)


def load(path: str | os.PathLike[str]) -> Run:
    """Read a file that `save` wrote.

    Raises:
        ValueError: the file is not a run, or is corrupt. The message is one line.
        OSError: the file cannot be read.
    """
    return FORMAT.load(Run, path)
