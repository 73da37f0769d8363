"""Parses the alarms that `etcdctl`, `talosctl` and `/health` print."""

import re
from dataclasses import replace
from typing import Any

from miniet.diagnosis.evidence.model import Evidence, Identity, Kind
from miniet.memory.health import Alarm

_KINDS = {"1": "NOSPACE", "2": "CORRUPT", "NOSPACE": "NOSPACE", "CORRUPT": "CORRUPT"}
_LISTED = re.compile(r"(?m)^ *(?:memberID:(\d{1,20}) +)?alarm:(NOSPACE|CORRUPT) *$")
_OF_TALOS = re.compile(r"(?m)^ *\S+ {2,}([0-9a-f]{1,16}) {2,}(NOSPACE|CORRUPT) *$")
_OF_HEALTH = re.compile(r"Active Alarm\(s\):((?: +(?:NOSPACE|CORRUPT))+)")
_OF_PAGE = re.compile(r"ALARM (NOSPACE|CORRUPT)")
_REJECTED_WRITE = re.compile(
    r"(?m)^ *Error: +etcdserver: mvcc: database space exceeded"
)


def parse_alarm_text(text: str, name: str) -> list[Evidence]:
    """Read `alarm list`, `endpoint health`, or the error of a rejected write."""
    found = [(int(member or 0), kind) for member, kind in _LISTED.findall(text)]
    found += [(int(member, 16), kind) for member, kind in _OF_TALOS.findall(text)]
    if not found:
        found = [(0, kind) for kind in " ".join(_OF_HEALTH.findall(text)).split()]
        found += [(0, "NOSPACE")] if _REJECTED_WRITE.search(text) else []
    return _parts(found, name)


def parse_alarm_json(document: Any, name: str) -> list[Evidence]:
    """Read `etcdctl alarm list -w json`, or the response of `/health`."""
    if not isinstance(document, dict):
        return []
    if document.get("health") == "false":
        kinds = _OF_PAGE.findall(str(document.get("reason")))
        return _parts([(0, kind) for kind in kinds], name)
    if not isinstance(document.get("alarms"), list):
        return []
    found = [
        (int(each.get("memberID", 0)), _KINDS[str(each["alarm"])])
        for each in document["alarms"]
        if isinstance(each, dict) and str(each.get("alarm")) in _KINDS
    ]
    header = document.get("header")
    cluster = str(header.get("cluster_id")) if isinstance(header, dict) else ""
    return _parts(found, name, int(cluster) if cluster.isdecimal() else None)


def _parts(
    found: list[tuple[int, str]], name: str, cluster_id: int | None = None
) -> list[Evidence]:
    alarms = tuple(Alarm(kind=kind, member_id=n) for n, kind in dict.fromkeys(found))
    part = Evidence.part(Kind.ALARMS, name)
    identity = Identity(cluster_id=cluster_id)
    return [replace(part, identity=identity, alarms=alarms)] if alarms else []
