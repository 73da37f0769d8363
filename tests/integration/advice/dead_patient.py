"""`DeadPatient`: a member that has ended, of which only the data directory is left."""

import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from tests.integration.advice.patient import Patient


class DeadPatient(Patient):
    """A member that runs until `die`, and is then diagnosed by its files.

    Once a step has started it, it is diagnosed like any other.
    """

    def __init__(self, kind: str, directory: Path, *flags: str) -> None:
        super().__init__(kind, directory, *flags)
        self._backup = directory / "backup.db"
        self._is_dead = False

    @property
    def data_dir(self) -> Path:
        """What is left of it."""
        return self._server.data_dir

    def die(self) -> None:
        """Make a backup, as one should, and end as a killed process does."""
        self.run(f"etcdctl --endpoints={self.endpoint} snapshot save {self._backup}")
        self._server.kill()
        self._is_dead = True

    def diagnose(self) -> Mapping[str, Any]:
        """Return what the doctor finds in the directory, or of the started server."""
        return self._diagnose(str(self.data_dir) if self._is_dead else self.endpoint)

    def follow(self, step: Mapping[str, str]) -> None:
        """Do what a step says; what is done by hand is to start or to restore."""
        if step["text"].startswith("If no majority"):
            shutil.rmtree(self.data_dir)
            self.run(f"etcdctl snapshot restore {self._backup} {self._identity()}")
        elif step["text"].startswith("Start") or step["how"] == "start-with":
            words = step["text"].split() if step["how"] == "start-with" else []
            self.restart(words)
            self._is_dead = False
        elif step["how"] != "by-hand":
            self.run(step["text"])

    def revive(self) -> None:
        """Start it, if no step has."""
        if self._is_dead:
            self.restart()
            self._is_dead = False

    def _identity(self) -> str:
        peer_url = getattr(self._server, "peer_url", "")
        return (
            f"--data-dir={self.data_dir} --name=test "
            f"--initial-cluster=test={peer_url} "
            f"--initial-advertise-peer-urls={peer_url}"
        )
