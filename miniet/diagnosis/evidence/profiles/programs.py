"""Distinguishes the heap profiles of etcd from those of other Go programs."""

import re

from miniet.probe.heap_profile import HeapProfile

_OF_SERVER = re.compile(r"(?:^|/)(?:etcdserver|embed|mvcc|v3rpc|rafthttp)\.")
_OF_OTHERS = (
    "k8s.io/", "github.com/docker/", "github.com/moby/", "github.com/containerd/",
    "github.com/prometheus/prometheus/",
    "go.etcd.io/etcd/server/v3/proxy/grpcproxy.", "go.etcd.io/etcd/proxy/grpcproxy.",
)  # fmt: skip
EMBEDDERS = {
    "github.com/k3s-io/k3s/": "k3s",
    "github.com/rancher/k3s/": "k3s",
    "github.com/tikv/pd/": "pd-server",
    "github.com/milvus-io/milvus/": "milvus",
    "github.com/openshift/microshift/": "microshift",
}
"""Names of the programs that embed etcd, by their Go module path."""
_STACKS_MIN = 20
"""A profile with at least this many stacks, none of them in etcd's code, is taken to be
from another program."""


def is_of_other_program(profile: HeapProfile, file: str = "") -> bool:
    """Return True if a profile shows another program, and no etcd server inside it.

    Args:
        file: the executable, which only the output of `pprof top` names.
    """
    frames = {frame for stack in profile.stacks for frame in stack.frames}
    if any(map(_OF_SERVER.search, frames)):
        return False
    if file:
        return not any(name in file for name in ("etcd", *EMBEDDERS.values()))
    is_whole = profile.has_callers and len(profile.stacks) >= _STACKS_MIN
    if not any("etcd" in frame for frame in frames):
        return is_whole or any(frame.startswith(_OF_OTHERS) for frame in frames)
    return profile.has_callers and any(frame.startswith(_OF_OTHERS) for frame in frames)
