"""The memory limit for a whole `Workload`.

The limit covers every stage, and adding a stage or more load never lowers it. So it is
based on the peak size of each component. It does not use the raft log of any one stage,
because that log's length and mean entry size depend on when the last truncation
happened.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace

from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.etcd_sizes import REVISION_BYTES
from miniet.memory.go_sizes import map_bytes, size_class
from miniet.memory.predict import calibration as fitted
from miniet.memory.predict.go_model import GoModel
from miniet.memory.predict.limit import MemoryLimit, Observed, memory_limit
from miniet.memory.predict.planned_member import (
    BOOT_ENTRY_BYTES,
    pair_bytes,
    request_bytes,
)
from miniet.memory.predict.process import stacks
from miniet.memory.predict.profiles import Profile
from miniet.memory.predict.raft_log import LogLength, WriteRate
from miniet.memory.predict.workload import Workload

_ATTACHED_KEY_BYTES = 48
"""Bytes per key in a lease's map of keys, just after the map has grown."""


def workload_limit(
    load: Workload,
    profile: Profile,
    flags: Mapping[str, str],
    *,
    listing_clients: int = 1,
    peer_count: int = 0,
    writes_per_s: int | None = None,
) -> MemoryLimit:
    """Calculate the memory limit for `load`; see `memory_limit` for the arguments."""
    release, put_bytes = profile.release, load.key_size + load.value_size
    entries = -(-load.put_count // load.puts_per_txn)
    request = request_bytes(put_bytes, min(load.put_count, load.puts_per_txn))
    stages = {
        stage.name: replace(
            stage.counts,
            raft_entry_count=entries,
            raft_last_index=entries,
            raft_payload_bytes=entries * request,
        )
        for stage in load.stages(profile)
    }
    held: Counter[str] = Counter()
    for counts in stages.values():
        held |= _upper_bounds(counts, profile, peer_count)
    # Set the raft log's size to only the entries that grant leases. `memory_limit` adds
    # the entries of the puts itself.
    length = LogLength.of(release, flags)
    slot = release.entry_slot_bytes + release.entry_object_bytes
    grants = min(load.leases, max(length.longest, length.snapshot_count))
    held[GoComponent.RAFT] = grants * (BOOT_ENTRY_BYTES + slot)
    in_flight = fitted.READ_COPIES * request * min(entries, load.in_flight)
    loaded = stages.get("loaded", stages["empty"])
    return memory_limit(
        loaded,
        profile,
        # A range delete reads the values of its keys, so it counts as one listing
        # client.
        listing_clients=max(listing_clients, load.ranges, min(1, load.deletes)),
        flags=flags,
        peer_count=peer_count,
        observed=Observed(
            other_bytes=held.total() + round(in_flight),
            entry_bytes=round(size_class(request, profile.go)) + slot,
            data_bytes=round(loaded.key_count * pair_bytes(put_bytes)),
            fills_log=False,
        ),
        write_rate=None
        if writes_per_s is None
        else WriteRate(writes_per_s, writes_per_s * request),
    )


def _upper_bounds(counts: Counts, profile: Profile, peer_count: int) -> Counter[str]:
    """Return an upper bound on each component's bytes.

    The bound assumes that every array and map has just doubled its capacity.
    """
    bare = replace(
        counts,
        index_revision_count=counts.index_key_count,
        index_cut_revision_count=0,
        keyed_lease_count=0,
        backend_in_use_bytes=0,  # worst case: all pages are on bbolt's freelist
    )
    bands = GoModel(profile, peer_count=peer_count).step(bare).components
    held = Counter({name: band.likely for name, band in bands.items()})
    held[GoComponent.MVCC] += 2 * REVISION_BYTES * counts.index_revision_count
    maps = round(counts.keyed_lease_count * map_bytes(1, 16, 0, profile.go))
    held[GoComponent.LEASE] += maps + _ATTACHED_KEY_BYTES * counts.attached_key_count
    held["stacks"] = stacks(counts, profile).likely
    return held
