"""`Profile`: an etcd release together with the Go version that it is built with.

`miniet.releases` describes the differences between etcd releases. This module adds the
differences between Go versions.
"""

from dataclasses import dataclass, replace
from functools import lru_cache

from miniet.memory.go_sizes import Go, go_of
from miniet.releases import NEWEST_RELEASE, Release, release_of

MEASURED = ("3.4.23", "3.5.1", "3.5.33", "3.6.14", "3.7.1")
"""Releases whose memory was measured (`calibration.py`)."""

_NOT_MEMORY = ("patch", "go", "catch_up_flag", "authorizes_during_alarms")
"""An etcd release counts as measured if it differs from one in `MEASURED` only in
these fields of `Release`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Profile:
    """One release of etcd, built with one release of Go."""

    release: Release
    """The release's rules, and the sizes of its structs."""
    go: Go
    note: str = ""
    """A caveat for the user if no equivalent release was measured; otherwise empty."""

    @property
    def name(self) -> str:
        """The etcd version, such as `3.5.14`."""
        return self.release.name

    @property
    def is_measured(self) -> bool:
        """Whether the model was calibrated on this release or an equivalent one."""
        return not self.note


@lru_cache
def profile_of(version: str, *, go: str = "") -> Profile:
    """Return the profile of a version such as `3.4.9`, `3.5` or `etcd 3.5.1`.

    A version newer than all known releases gets the profile of the newest known
    release, with a note to that effect.

    Args:
        go: the Go version that etcd was built with, such as `1.19.8`; empty for the
            version of the official binaries.

    Raises:
        ValueError: the text is not a version of etcd 3.3 or later.
    """
    release = release_of(version)
    if release.is_known:
        return Profile(
            release=release, go=go_of(go or release.go), note=_unmeasured(release)
        )
    newest = profile_of(NEWEST_RELEASE, go=go)
    note = (
        f"etcd {release.name} is newer than this version of miniet; the prediction "
        f"uses the model of etcd {newest.name}."
    )
    return replace(newest, note=note)


def _unmeasured(release: Release) -> str:
    """Return a caveat for the user, or "" if an equivalent release was measured.

    An equivalent release has the same struct sizes and memory behavior.
    """
    measured = [release_of(name) for name in MEASURED]
    for other in measured:
        if replace(release, **{n: getattr(other, n) for n in _NOT_MEMORY}) == other:
            return ""
    near = [other.name for other in measured if other.minor == release.minor]
    return (
        f"etcd {release.name} itself was not measured. The prediction is based on its "
        f"source code and on measurements of {' and '.join(near) or measured[0].name}."
    )
