"""Parses the output of `kubectl describe pod` and `kubectl get pods`, or excerpts."""

import re
import textwrap
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from miniet.diagnosis.evidence.formats.volumes import parse_with_volumes
from miniet.diagnosis.evidence.model import Configuration, Evidence, Identity, Kind

_CONTAINER = re.compile(
    r"(?m)^( *)([a-z\d][\w.-]*): *\n"
    r"((?:\1 +(?:Container ID|Image|Port|Command|State|Last State):.*\n)(?:\1 .*\n)*)"
)
_INIT_CONTAINERS = re.compile(r"(?m)^(?:Init|Ephemeral) Containers: *\n(?: .*\n)*")
_MEMORY_VOLUME = re.compile(r"(?m)^ +(\S+): *\n +Type:.*\n +Medium: +Memory")
_KILLED = re.compile(r"(?m)^ *(?:Last )?State: +Terminated *\n *Reason: +OOMKilled")
_KILLED_ROW = re.compile(
    r"(?m)^ *(?:([a-z\d-]+) +)?([a-z\d][a-z\d.-]*) +0/1 +OOMKilled +(\d+)"
)
_MEMBER_POD = re.compile(
    r"(?!.*(?:operator|guard|backup|snapshot|defrag|druid|proxy|exporter|client))"
    r"(?:.*-)?etcd(?:-?\d+|-.+)?"
)


def parse_described(text: str, name: str) -> list[Evidence]:
    """Return one part for each etcd pod in kubectl's text output."""
    parts: list[Evidence] = []
    if "State:" in text or "Image:" in text:
        for pod in re.split(r"(?m)^(?=Name: )", f"{text}\n"):
            parts += parse_with_volumes(_pod(pod), name)
    if parts or "OOMKilled" not in text:
        return parts
    if _KILLED.search(text) and not re.search(r"(?m)^ *(?:Name|Image): ", text):
        return [_killed(name, Identity(), _first(r"Restart Count: +(\d+)", text))]
    return [
        _killed(name, Identity(instance=pod, pod=pod, namespace=namespace), restarts)
        for namespace, pod, restarts in _KILLED_ROW.findall(text)
        if _MEMBER_POD.fullmatch(pod)
    ]


def _killed(name: str, identity: Identity, restarts: str) -> Evidence:
    configuration = Configuration(
        restart_count=int(restarts) if restarts else None, was_oom_killed=True
    )
    part = Evidence.part(Kind.SETTINGS, name)
    return replace(part, identity=identity, configuration=configuration)


def _pod(text: str) -> dict[str, Any]:
    """Rebuild a pod's manifest from the output of `kubectl describe pod`."""
    containers = list(_containers(_INIT_CONTAINERS.sub("", text)))
    labels = _first(r"^Labels:(.*\n(?: .*\n)*)", text)
    return {
        "metadata": {
            "name": _first(r"^Name: +(\S+)", text),
            "namespace": _first(r"^Namespace: +(\S+)", text),
            "labels": dict(re.findall(r"([^\s=]+)=(\S*)", labels)),
        },
        "spec": {
            "nodeName": _first(r"^Node: +([\w.-]+)", text),
            "containers": containers,
            "volumes": [
                {"name": name, "emptyDir": {"medium": "Memory"}}
                for name in _MEMORY_VOLUME.findall(text)
            ],
        },
        "status": {"containerStatuses": containers},
    }


def _containers(text: str) -> Iterator[dict[str, Any]]:
    """Yield the specification and the status of each container, in one mapping."""
    for _, name, indented in _CONTAINER.findall(text):
        block = textwrap.dedent(indented)
        variables = re.findall(r"(?m)^ +([A-Z][A-Z\d_]+): +(\S+)", block)
        words = re.findall(r"(?m)^(?:Command|Args): *\n((?: .*\n)+)", block)
        limit = _first(r"^Limits: *\n(?: .*\n)*? +memory: +(\S+)", block)
        yield {
            "name": name,
            "image": _first(r"^Image: +(\S+)", block),
            "command": "".join(words).split(),
            "env": [
                {"name": key, "valueFrom" if value[0] in "(<" else "value": value}
                for key, value in variables
            ],
            "volumeMounts": [
                {"name": volume, "mountPath": path}
                for path, volume in re.findall(r"(?m)^ +(/\S*) from (\S+)", block)
            ],
            # The presence of this key makes the manifest parser treat the settings as
            # incomplete. They are, because kubectl does not resolve references.
            "envFrom": [],
            "resources": {"limits": {"memory": limit}},
            "restartCount": _first(r"^Restart Count: +(\d+)", block) or 0,
            "lastState": {
                "terminated": {"reason": _first("Reason: +(OOMKilled)", block)}
            },
        }


def _first(pattern: str, text: str) -> str:
    found = re.search(pattern, text, re.MULTILINE)
    return found[1] if found else ""
