"""Detects members whose data is on a memory-backed volume, which counts as memory."""

from collections.abc import Iterator, Mapping
from typing import Any

from miniet.common.system import is_in_memory
from miniet.diagnosis.evidence.formats.manifests import parse_manifest
from miniet.diagnosis.evidence.formats.settings import with_mounts
from miniet.diagnosis.evidence.model import Evidence
from miniet.diagnosis.evidence.text import mappings


def parse_with_volumes(
    document: Any, name: str, *, is_named: bool = False
) -> list[Evidence]:
    """Run `parse_manifest`, and mark the members with memory-backed data volumes."""
    parts = parse_manifest(document, name, is_named=is_named)
    owners = [*mappings(document)] if parts else []
    volumes = [
        name
        for owner in owners
        for name, volume in owner.items()
        if isinstance(volume, dict) and _field(volume, "driver_opts", "type") == "tmpfs"
    ]
    for owner in owners:
        if paths := list(_memory_mounts(owner, volumes)):
            # Find the members that `owner` defines. A single Compose service is
            # recognized only under `services`, so also parse it in that form.
            own = parse_manifest([owner, {"services": {"": owner}}], name)
            parts = [with_mounts(p, paths) if p in own else p for p in parts]
    return parts


def _field(volume: Mapping[str, Any], kind: str, name: str) -> object:
    return volume[kind].get(name) if isinstance(volume.get(kind), dict) else None


def _memory_mounts(owner: Mapping[str, Any], volumes: list[str]) -> Iterator[str]:
    """Yield the paths of the memory-backed mounts of `owner`.

    Args:
        owner: a pod, a Compose service, or a container in `docker inspect`.
        volumes: the names of a Compose file's memory-backed volumes.
    """
    spec, host = owner.get("spec"), owner.get("HostConfig")
    if isinstance(spec, dict):
        names = [
            volume.get("name")
            for volume in mappings(spec.get("volumes"))
            if _field(volume, "emptyDir", "medium") == "Memory"
            or is_in_memory(_field(volume, "hostPath", "path"))
        ]
        for mount in mappings(spec.get("containers")):
            if "mountPath" in mount and mount.get("name") in names:
                yield str(mount["mountPath"])
    paths = host.get("Tmpfs") if isinstance(host, dict) else owner.get("tmpfs")
    if paths:
        yield from map(str, paths if isinstance(paths, list | dict) else [paths])
    listed = owner.get("volumes")
    short = [
        dict(zip(("source", "target"), each.split(":"), strict=False))
        for each in (listed if isinstance(listed, list) else ())
        if isinstance(each, str)
    ]
    for mount in mappings([listed, short, owner.get("Mounts")]):
        source = mount.get("source") or mount.get("Source")
        is_tmpfs = "tmpfs" in (mount.get("type"), mount.get("Type"))
        if is_tmpfs or source in volumes or is_in_memory(source):
            yield str(mount.get("target") or mount.get("Destination"))
