"""Infers from a file's path which pod, container and node it came from."""

import re
from dataclasses import dataclass, replace
from typing import Self

from miniet.diagnosis.evidence.identity import kind_of
from miniet.diagnosis.evidence.model import Evidence, Kind

_NAME = r"[a-z\d][a-z\d.-]*"
_POD = rf"(?P<namespace>{_NAME})/(?P<pod>{_NAME})"
_LAYOUTS = [
    re.compile(rf"(?:^|/){pattern}")
    for pattern in (
        # OpenShift's must-gather
        rf"namespaces/(?P<namespace>{_NAME})/pods/(?P<pod>{_NAME})/"
        rf"(?:(?P<container>{_NAME})/(?P=container)/logs/)?[^/]+$",
        # /var/log/pods and /var/log/containers, as in sosreport and kind
        rf"pods/(?P<namespace>{_NAME})_(?P<pod>{_NAME})_[\w-]+/(?P<container>{_NAME})/",
        rf"containers/(?P<pod>{_NAME})_(?P<namespace>{_NAME})_(?P<container>{_NAME})"
        r"-[0-9a-f]+\.log",
        # Sonobuoy, and Rancher's log collector
        rf"podlogs/{_POD}/logs/(?P<container>{_NAME})\.txt$",
        rf"podlogs/(?P<namespace>kube-system)-(?P<pod>etcd-{_NAME}?)(?:-previous)?$",
        r"(?P<node>[\w.-]+)-\d{4}-\d\d-\d\d_\d\d_\d\d_\d\d/"
        r"(?:systeminfo|systemlogs|journald)/",
        rf"nodes/(?P<node>{_NAME})/",
    )
]
_STATIC_POD_NAMESPACES = ("kube-system", "openshift-etcd")
_STATIC_POD = re.compile(r"etcd-(?!server-|manager-)(\D.*)")
"""Captures the node name, which the kubelet appends to the name of a static pod."""


@dataclass(frozen=True, slots=True)
class Place:
    """The pod, container and node in a file's path; unknown fields are empty."""

    namespace: str = ""
    pod: str = ""
    container: str = ""
    """Set if the file is the log of a container."""
    node: str = ""

    @classmethod
    def of(cls, path: str) -> Self:
        """Match a path against the layouts of the usual support bundles."""
        path = path.replace("\\", "/")
        for layout in _LAYOUTS:
            if found := layout.search(path):
                return cls(**found.groupdict(""))
        return cls()

    @property
    def is_other_container(self) -> bool:
        """Whether the file is the log of a container that is not named `etcd`."""
        return self.container not in ("", "etcd")

    def admits(self, part: Evidence) -> bool:
        """Return whether evidence found at this place describes an etcd member.

        Sidecars, operators and backup jobs can look like members, because they print
        etcd's flags and use its packages.
        """
        who = part.identity
        if self.container and kind_of(part) is not Kind.LOG:
            return False
        is_foreign = self.is_other_container or "etcd" not in (self.pod or "etcd")
        return not is_foreign or bool(who.member_id or who.version or who.pod)

    def identify(self, part: Evidence) -> Evidence:
        """Add this place's pod and node to evidence that does not name them."""
        who = part.identity
        if self.pod and not (who.pod or part.status or part.alarms or part.history):
            who = replace(who, pod=self.pod, namespace=self.namespace)
        static = _STATIC_POD.fullmatch(who.pod)
        node = static[1] if static and who.namespace in _STATIC_POD_NAMESPACES else ""
        return replace(part, identity=replace(who, node=who.node or node or self.node))
