"""Finds members whose files are on a volume in memory, and so count as their usage."""

from collections.abc import Iterator, Mapping
from typing import Any

from miniet.evidence.formats.manifests import parse_manifest
from miniet.evidence.formats.settings import with_mounts
from miniet.evidence.model import Evidence
from miniet.evidence.text import mappings


def parse_with_volumes(
    document: Any, name: str, *, is_named: bool = False
) -> list[Evidence]:
    """Return the parts of `parse_manifest`, each with its container's volumes."""
    parts = parse_manifest(document, name, is_named=is_named)
    for owner in mappings(document) if parts else ():
        if paths := list(_memory_mounts(owner)):
            # The second form is for an owner that is a Compose service.
            own = parse_manifest([owner, {"services": {"": owner}}], name)
            parts = [with_mounts(p, paths) if p in own else p for p in parts]
    return parts


def _memory_mounts(owner: Mapping[str, Any]) -> Iterator[str]:
    """Yield those of a pod, a Compose service or a container in `docker inspect`."""
    spec, host = owner.get("spec"), owner.get("HostConfig")
    if isinstance(spec, dict):
        names = [
            volume.get("name")
            for volume in mappings(spec.get("volumes"))
            if any(
                v.get("medium") == "Memory" for v in mappings(volume.get("emptyDir"))
            )
        ]
        for mount in mappings(spec.get("containers")):
            if "mountPath" in mount and mount.get("name") in names:
                yield str(mount["mountPath"])
    paths = host.get("Tmpfs") if isinstance(host, dict) else owner.get("tmpfs")
    if paths:
        yield from map(str, paths if isinstance(paths, list | dict) else [paths])
    for mount in mappings([owner.get("volumes"), owner.get("Mounts")]):
        if "tmpfs" in (mount.get("type"), mount.get("Type")):
            yield str(mount.get("target") or mount.get("Destination"))
