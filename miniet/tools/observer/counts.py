"""Replaces estimated counts in a member's `Evidence` with the learner's exact ones."""

from dataclasses import replace

from miniet.diagnosis.evidence import Evidence
from miniet.memory.counts import Counts

_REPLICATED = (
    "index_key_count",
    "index_key_bytes",
    "index_generation_count",
    "index_revision_count",
    "keyed_lease_count",
    "attached_key_count",
    "attached_key_bytes",
)
"""Counts that are equal on all members, but that etcd does not report."""


def with_learner_counts(evidence: Evidence, learner: Counts) -> Evidence:
    """Return `evidence` with the `_REPLICATED` counts taken from the learner."""
    capture = evidence.capture
    exact = {name: getattr(learner, name) for name in _REPLICATED}
    improved = replace(
        capture,
        counts=replace(capture.counts, **exact),
        unseen=tuple(name for name in capture.unseen if name not in exact),
        estimated={
            k: basis for k, basis in capture.estimated.items() if k not in exact
        },
    )
    return replace(evidence, capture=improved)
