"""A small tmpfs for disk-full tests. Mounting it needs root."""

import os
import subprocess
from pathlib import Path
from typing import Self

import pytest

BALLAST = "ballast"
_BLOCK = bytes(1 << 12)


class SmallDisk:
    """Mounts a tmpfs during a `with` block, or skips the test if mounting fails."""

    def __init__(self, path: Path, size_bytes: int) -> None:
        self.path = path
        self._size_bytes = size_bytes

    def __enter__(self) -> Self:
        self.path.mkdir()
        try:
            self._mount("")
        except (OSError, subprocess.CalledProcessError) as error:
            said = getattr(error, "stderr", None) or error
            pytest.skip(f"needs root to mount a small file system: {said}")
        return self

    def __exit__(self, *_: object) -> None:
        # Unmount lazily, because a failed test may have left a server running on it.
        subprocess.run(["umount", "--lazy", self.path], check=True)

    def grow(self, size_bytes: int) -> None:
        """Enlarge the file system, as an operator would."""
        self._size_bytes = size_bytes
        self._mount("remount,")

    def fill(self) -> None:
        """Fill all free space with a ballast file."""
        with open(self.path / BALLAST, "ab", buffering=0) as ballast:
            try:
                while True:
                    ballast.write(_BLOCK)
            except OSError:
                pass
        assert self.free_bytes == 0

    def empty(self) -> None:
        """Delete the ballast file that `fill` wrote."""
        (self.path / BALLAST).unlink()

    @property
    def free_bytes(self) -> int:
        """The free space available to unprivileged users."""
        found = os.statvfs(self.path)
        return found.f_bavail * found.f_frsize

    def _mount(self, prefix: str) -> None:
        options = f"{prefix}size={self._size_bytes}"
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", options, "tmpfs", self.path],
            check=True,
            capture_output=True,
            text=True,
        )
