"""Cheap checks that rule out most files of a support bundle without parsing them.

False positives are allowed. A new format needs a marker here, or its files are skipped
in folders and archives.
"""

import re

from miniet.diagnosis.evidence.logfiles.digest import CALLERS, TEXT_LEVEL

_HEAD_CHARACTERS = 4096
_HEAD_SIGNS = (
    "heap profile: ", "flat%", '"resultType"', '"miniet ', "miniet host", "DB SIZE",
    "ALARM", '"DBSize"',
    '"alarms"', "# TYPE ", "go_memstats_", "process_resident_",
)  # fmt: skip
"""Strings near the start of a file that identify a supported format, even if the file
never mentions etcd."""
_OUTAGES = ("NOSPACE", "CORRUPT", "SystemOOM")
_SIGNS = (
    "alarm:", "Alarm(s)", "space exceeded",
    "ETCD_", '"dbSize"', "-client-urls", "snapshot-c", "quota-backend",
    "auto-compaction",
)  # fmt: skip
_SIMPLE_STATUS = re.compile(r", 3\.\d+\.\d+, ")
# These patterns start with a literal, for which `re` has a fast search.
_K3S = re.compile(r"k3s(?:(?:-server)?\)|\.service)")
_LOG = re.compile(
    r"etcd(?:server/|main/|http/|server(?:pb)?\.|server: (?:no space|corrupt|mvcc)|"
    r"\[\d|[\w@.-]{0,60}(?:\.service|\) total|\), UID)|"
    r"(?<=\| etcd)|(?<=component=etcd)|(?<=\(etcd)\))"
)
_SYSLOG_TAG = re.compile(r"(?m)^.{0,24}\d\d:\d\d:\d\d\S* \S+ etcd: ")
_DOCUMENT = re.compile(
    r"etcd(?:_(?:server|debugging|mvcc|network|disk)_|:v?3\.|:[ \r]*\n|"
    r"[\w@-]{0,60}\.service|"
    r"\S{0,99} +0/1 +OOMKilled|(?<![\w-]etcd)(?:\.exe)?\s+(?:--?[a-z]|\\))"
)
_CONTAINER = re.compile(r"etcd(?<![\w-]etcd)(?:[\"'@,}\]]|:\w|[ \r]*\n)")
_OF_CONTAINERS = ("image", "Image", "HostConfig", "containers")


def may_be_log(text: str) -> bool:
    """Return whether a text may contain etcd's log lines, or an OOM kill of etcd."""
    return (
        has_own_lines(text[:_HEAD_CHARACTERS])
        or any(outage in text for outage in _OUTAGES)
        or bool(_LOG.search(text) or _K3S.search(text))
        or (" etcd: " in text and bool(_SYSLOG_TAG.search(text)))
    )


def starts_like_document(text: str) -> bool:
    """Return whether a text starts like a scrape, profile, export or status table."""
    head = text[:_HEAD_CHARACTERS]
    return any(sign in head for sign in _HEAD_SIGNS) or bool(
        _SIMPLE_STATUS.search(head)
    )


def may_be_document(text: str) -> bool:
    """Return whether a text may be evidence of any kind other than a log."""
    return (
        starts_like_document(text)
        or any(sign in text for sign in _SIGNS)
        or bool(_DOCUMENT.search(text))
        or (bool(_CONTAINER.search(text)) and any(s in text for s in _OF_CONTAINERS))
    )


def is_audit_log(text: str) -> bool:
    """Detect the audit log of Kubernetes, which quotes pods and their settings."""
    return '"auditID"' in text[:_HEAD_CHARACTERS]


def has_own_lines(text: str) -> bool:
    """Return whether a text has lines in one of etcd's own log formats."""
    has_caller = ".go:" in text and any(caller in text for caller in CALLERS)
    return has_caller or (" | " in text and bool(TEXT_LEVEL.search(text)))
