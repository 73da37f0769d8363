"""Finds members whose files are on a volume in memory, and so count as their usage."""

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
    """Return the parts of `parse_manifest`, each with its container's volumes."""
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
            # The second form is for an owner that is a Compose service.
            own = parse_manifest([owner, {"services": {"": owner}}], name)
            parts = [with_mounts(p, paths) if p in own else p for p in parts]
    return parts


def _field(volume: Mapping[str, Any], kind: str, name: str) -> object:
    return volume[kind].get(name) if isinstance(volume.get(kind), dict) else None


def _memory_mounts(owner: Mapping[str, Any], volumes: list[str]) -> Iterator[str]:
    """Yield those of a pod, a Compose service or a container in `docker inspect`.

    Args:
        volumes: the names of a Compose file's volumes in memory.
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
