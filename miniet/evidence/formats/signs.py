"""Cheap tests that rule out most files of a bundle without parsing them.

A test may accept a text that no parser reads. A new format needs a sign here.
"""

import re

from miniet.evidence.logfiles.digest import CALLERS, TEXT_LEVEL

_HEAD_CHARACTERS = 4096
_HEAD_SIGNS = (
    "heap profile: ", "flat%", '"resultType"', '"miniet ', "miniet host", "DB SIZE",
    '"DBSize"', '"alarms"', "# TYPE ", "go_memstats_", "process_resident_",
)  # fmt: skip
"""Formats that need not mention etcd show their kind at the start."""
_ALARMS = ("NOSPACE", "CORRUPT")
_SIGNS = (
    "ETCD_", '"dbSize"', "-client-urls", "snapshot-c", "quota-backend",
    "auto-compaction",
)  # fmt: skip
_SIMPLE_STATUS = re.compile(r", 3\.\d+\.\d+, ")
# These patterns start with a literal, for which `re` has a fast search.
_K3S = re.compile(r"k3s(?:(?:-server)?\)|\.service)")
_OF_LOG = (
    r"server/|main/|http/|server(?:pb)?\.|server: (?:no space|corrupt|mvcc)|\[\d|: \{|"
    r"[\w@.-]{0,60}(?:\.service|\) total|\), UID)|(?<=\| etcd)|(?<=component=etcd)|"
    r"(?<= etcd): |(?<=\(etcd)\)"
)
_OF_DOCUMENT = (
    r"_(?:server|debugging|mvcc|network|disk)_|:v?3\.|\S{0,99} +0/1 +OOMKilled|"
    r"(?<![\w-]etcd)(?:[\"':@,}\]]|(?:\.exe)?\s+(?:--?[a-z]|\\)|[ \r]*\n)"
)
_LOG = re.compile(f"etcd(?:{_OF_LOG})")
_DOCUMENT = re.compile(f"etcd(?:{_OF_DOCUMENT})")


def may_be_log(text: str) -> bool:
    """Return whether a text may hold lines of etcd, or of its OOM kill."""
    return (
        _starts_like_log(text[:_HEAD_CHARACTERS])
        or any(alarm in text for alarm in _ALARMS)
        or bool(_LOG.search(text) or _K3S.search(text))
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
    )


def _starts_like_log(head: str) -> bool:
    has_caller = ".go:" in head and any(caller in head for caller in CALLERS)
    return has_caller or (" | " in head and bool(TEXT_LEVEL.search(head)))
