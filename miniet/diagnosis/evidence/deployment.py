"""Detects whether an etcd backs Kubernetes, and which distribution set it up."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from miniet.diagnosis.evidence.model import Context, Distribution, Evidence
from miniet.diagnosis.evidence.series import member_id_of

_LABELS = {
    ("namespace", "openshift-etcd"): Distribution.OPENSHIFT,
    ("namespace", "shoot--"): Distribution.GARDENER,
    ("job", "kube-etcd3"): Distribution.GARDENER,
    ("app.kubernetes.io/managed-by", "etcd-druid"): Distribution.GARDENER,
    ("kubeadm.kubernetes.io/etcd.advertise-client-urls", ""): Distribution.KUBEADM,
    ("tier", "control-plane"): None,
    ("job", "kube-etcd"): None,
    ("k8s-app", "etcd-manager-"): None,
}
"""Maps (name, value prefix) to a distribution. The name is a label, an annotation, or
`namespace`. None means Kubernetes of an unknown distribution. The first match wins."""
_PATHS = {
    "/rancher/rke2/": Distribution.RKE2,
    "/rancher/k3s/": Distribution.K3S,
    "/podruntime/etcd": Distribution.TALOS,
}
_PROGRAMS = {"k3s": Distribution.K3S, "etcd-wrapper": Distribution.GARDENER}


def of_labels(labels: Mapping[str, str], owner: str) -> Context:
    """Infer the deployment from the labels of a pod or a Prometheus target.

    Args:
        labels: for a pod, also its annotations, and its namespace as `namespace`.
        owner: the name of the labeled object in the report, such as `its pod`.
    """
    for (name, start), distribution in _LABELS.items():
        if name in labels and labels[name].startswith(start):
            sign = f"{name}={labels[name]}" if start else name
            return Context(kubernetes=f"{owner} has {sign}", distribution=distribution)
    return Context()


def of_process(paths: Iterable[str], program: str) -> Context:
    """Infer the distribution from a member's paths or its embedding program.

    `paths` are those of the member's files and cgroup.
    """
    found = [each for path in paths for mark, each in _PATHS.items() if mark in path]
    found += [each for name, each in _PROGRAMS.items() if program.startswith(name)]
    if not found:
        return Context()
    return Context(kubernetes=f"it is part of {found[0]}", distribution=found[0])


def with_cluster_context(member: Evidence, members: Sequence[Evidence]) -> Evidence:
    """Fill in a member's unknown deployment from other members of its cluster."""
    own = member.context
    for other in (each.context for each in members if _are_peers(member, each)):
        own = replace(
            own,
            kubernetes=own.kubernetes or other.kubernetes,
            distribution=own.distribution or other.distribution,
        )
    return replace(member, context=own)


def _are_peers(one: Evidence, other: Evidence) -> bool:
    a, b = one.identity, other.identity
    if a.cluster_id and b.cluster_id:
        return a.cluster_id == b.cluster_id and a.member_id != b.member_id
    return b.member_id in _peer_ids(one) or a.member_id in _peer_ids(other)


def _peer_ids(member: Evidence) -> set[int]:
    """Read the peers' member IDs from the metrics, which have no cluster ID."""
    sent = "etcd_network_peer_sent_bytes_total"
    names = member.metrics[-1].by_label(sent, "To") if member.metrics else ()
    return set(filter(None, map(member_id_of, names)))
