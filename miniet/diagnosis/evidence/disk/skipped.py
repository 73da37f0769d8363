"""`Skipped`: the files of a folder or archive that gave no evidence, and why."""

from collections import Counter, defaultdict

from miniet.diagnosis.evidence.errors import ForeignError, UnsupportedError
from miniet.errors import MinietError

_SHOWN = 3
_FOREIGN, _UNSUPPORTED = "of other programs", "of unsupported kinds"
_UNREADABLE = "unreadable"


class Skipped:
    """Counts the skipped files, and keeps the first few of each kind."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._shown: dict[str, list[str]] = defaultdict(list)
        self.reason = ""
        """Message of the first error, ignoring files of an unsupported kind."""

    def add(self, name: str, error: MinietError) -> None:
        """Record why a file was skipped."""
        kind, text = _UNREADABLE, str(error)
        if isinstance(error, UnsupportedError):
            kind = _FOREIGN if isinstance(error, ForeignError) else _UNSUPPORTED
            text = name
        if kind != _UNSUPPORTED:
            self.reason = self.reason or str(error)
        self._counts[kind] += 1
        if len(self._shown[kind]) < _SHOWN:
            self._shown[kind].append(text)

    def notes(self, source: str) -> list[str]:
        """Return the report's notes about the skipped files."""
        notes = [f"Skipped {problem}." for problem in self._shown[_UNREADABLE]]
        if more := self._counts[_UNREADABLE] - len(notes):
            notes.append(
                f"Skipped {more:,} more of the files in {source} as unreadable."
            )
        for kind in (_FOREIGN, _UNSUPPORTED):
            if count := self._counts[kind]:
                shown = ", ".join(self._shown[kind]) + ", ..." * (count > _SHOWN)
                notes.append(f"Skipped files {kind} ({count:,}): {shown}")
        return notes
