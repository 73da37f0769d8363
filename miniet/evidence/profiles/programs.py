"""Tells the heap profiles of etcd from those of other Go programs."""

import re

from miniet.evidence.model import HeapProfile

_OF_SERVER = re.compile(r"(?:^|/)(?:etcdserver|embed|mvcc|v3rpc|rafthttp)\.")
_OF_OTHERS = (
    "k8s.io/apiserver/", "k8s.io/client-go/", "k8s.io/kubernetes/",
    "github.com/docker/", "github.com/moby/", "github.com/containerd/",
    "github.com/prometheus/prometheus/",
    "go.etcd.io/etcd/server/v3/proxy/grpcproxy.", "go.etcd.io/etcd/proxy/grpcproxy.",
)  # fmt: skip
_STACKS_MIN = 20
"""A profile of etcd with this many stacks has one in etcd's own code."""


def is_of_other_program(profile: HeapProfile) -> bool:
    """Return True if a profile shows another program, and no etcd server inside it."""
    frames = {frame for stack in profile.stacks for frame in stack.frames}
    if not profile.has_callers or any(map(_OF_SERVER.search, frames)):
        return False
    return any(frame.startswith(_OF_OTHERS) for frame in frames) or (
        len(profile.stacks) >= _STACKS_MIN and not any("etcd" in f for f in frames)
    )
