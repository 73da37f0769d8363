"""The toy node's arguments; they mean the same as those of `Server`."""

from miniet.releases import (
    CURRENT,
    DEFAULT_RELEASE,
    Release,
    Truncation,
    can_emulate,
    release_of,
)


def emulated(version: str | None) -> Release:
    """Return the release that the argument `emulate` names."""
    if version and not can_emulate(version):
        choices = ", ".join(map(repr, CURRENT))
        raise ValueError(
            f"invalid emulate: {version!r}; use {choices}, or a patch such as '3.4.9'"
        )
    return release_of(version or DEFAULT_RELEASE)


def truncation(
    release: Release, snapshot_count: int | None, catchup_entries: int
) -> Truncation:
    """Return the raft log's truncation rule. As in etcd, 0 selects the default."""
    if snapshot_count is not None:
        _check_count("snapshot_count", snapshot_count)
    _check_count("snapshot_catchup_entries", catchup_entries)
    return release.truncation(snapshot_count or None, catchup_entries or None)


def _check_count(name: str, value: object) -> None:
    if not isinstance(value, int) or value < 0:
        raise ValueError(f"invalid {name}: {value!r}; use an integer of at least 0")
