"""Look up the measurements and server settings that a scenario has recorded."""

from collections.abc import Sequence
from dataclasses import replace

from miniet.memory.capture import Capture
from miniet.memory.counts import Counts
from miniet.memory.go_numbers import go_integer
from miniet.memory.predict.raft_log import LogLength
from miniet.releases import release_of
from miniet.tools.lab.run import Stage, Variant


def by_setup(variants: Sequence[Variant]) -> dict[str, list[Variant]]:
    """Return the members of each setup's cluster, the leader first."""
    members: dict[str, list[Variant]] = {}
    for variant in variants:
        setup = variant.name.removesuffix(f", {variant.member}")
        members.setdefault(setup, []).append(variant)
    return members


def leaders(variants: Sequence[Variant]) -> list[Variant]:
    """Return the leader's variant from each cluster, renamed to its setup's name.

    The leader is the member that received the load.
    """
    return [replace(each[0], name=setup) for setup, each in by_setup(variants).items()]


def log_source(capture: Capture) -> str:
    """Return `measured` if the server reports its raft log; `derived` for etcd."""
    return "derived" if capture.go else "measured"


def has_stage(variant: Variant, name: str) -> bool:
    """Return whether a variant has the named stage."""
    return any(stage.name == name for stage in variant.stages)


def stage_of(variant: Variant, name: str) -> Stage:
    """Return a stage by its name.

    Raises:
        KeyError: the variant does not have the stage.
    """
    for stage in variant.stages:
        if stage.name == name:
            return stage
    raise KeyError(name)


def counts_of(variant: Variant, name: str) -> Counts:
    """Return the counts at a stage."""
    return stage_of(variant, name).capture.counts


def log_length(capture: Capture) -> LogLength:
    """Return the raft log's flags; an unknown flag has the release's default."""
    flags = {n.removeprefix("experimental-"): text for n, text in capture.flags.items()}
    return LogLength.of(release_of(capture.profile), flags)


def snapshot_period(capture: Capture) -> int:
    """Return how many entries are written between truncations of the raft log.

    The count excludes the entry that triggers the next truncation.
    """
    return log_length(capture).interval - 1


def etcd_of(variant: Variant) -> str:
    """Name the etcd that a variant's predictions are for, such as `etcd 3.4.23`."""
    found = (each.prediction for each in variant.stages)
    return next((f"etcd {each.profile}" for each in found if each), "etcd")


def peak_growth(before: Capture, after: Capture) -> int | None:
    """Return how far peak RSS at `after` is above RSS at `before`; None if unknown."""
    if before.process is None or after.process is None:
        return None
    peak = after.process.peak_resident_bytes
    return None if peak is None else max(peak - before.process.resident_bytes, 0)


def byte_limit(capture: Capture) -> int:
    """Return miniet's --max-raft-log-bytes; 0 without one."""
    return go_integer(capture.flags.get("max-raft-log-bytes", "")) or 0
