"""Convert dataclasses to JSON objects and back, and save them in versioned files.

Reading checks types, because the file may have been edited; an error names the field,
such as `$.process.resident_bytes`. Unknown fields are ignored, because a newer miniet
may have written the file. A stored dataclass declares its sequences as tuples, so that
a loaded copy equals the original.
"""

import json
import os
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from miniet.common.private_files import write_private


def to_json(value: Any) -> Any:
    """Convert a dataclass, or the value of one of its fields, for `json.dumps`."""
    # msgspec would keep tuples, and loading it would add to a measured server's memory.
    return json.loads(json.dumps(value, default=_by_name))


def _by_name(record: Any) -> dict[str, Any]:
    return {spec.name: getattr(record, spec.name) for spec in fields(record)}


def from_json[Record](record: type[Record], document: Any) -> Record:
    """Build a dataclass instance from the output of `to_json`.

    Raises:
        ValueError: the document does not match the dataclass.
    """
    import msgspec  # slow to import, and a server only writes

    return msgspec.convert(document, record)


@dataclass(frozen=True, slots=True)
class Format:
    """A JSON object with `format`, `version` and the fields of a dataclass."""

    name: str
    version: int
    writer: str
    """The command or call that writes this format, for error messages."""

    def to_json(self, value: Any) -> dict[str, Any]:
        """Return a dict for `json.dumps`."""
        return {"format": self.name, "version": self.version, **to_json(value)}

    def from_json[Record](self, record: type[Record], document: Any) -> Record:
        """Like the function `from_json`, but check the format and its version first."""
        if not isinstance(document, dict) or document.get("format") != self.name:
            raise ValueError(
                f"this is not a {self.name} file; create one with `{self.writer}`"
            )
        if (version := document.get("version")) != self.version:
            raise ValueError(
                f"unsupported {self.name} version {version!r}; expected version "
                f"{self.version}. Read the file with the miniet release that wrote it"
            )
        return from_json(record, document)

    def save(
        self, value: Any, path: str | os.PathLike[str], indent: int | None = 1
    ) -> None:
        """Write a private file; an existing file is replaced."""
        write_private(path, json.dumps(self.to_json(value), indent=indent) + "\n")

    def load[Record](
        self, record: type[Record], path: str | os.PathLike[str]
    ) -> Record:
        """Read a file that `save` wrote; a `ValueError` names the file."""
        try:
            return self.from_json(record, json.loads(Path(path).read_bytes()))
        except json.JSONDecodeError as error:
            raise ValueError(f"{path}: the file is not JSON: {error}") from error
        except UnicodeDecodeError as error:
            raise ValueError(
                f"{path}: the file is binary, or its text is not UTF-8; create a "
                f"{self.name} file with `{self.writer}`"
            ) from error
        except ValueError as error:
            raise ValueError(f"{path}: {error}") from error
