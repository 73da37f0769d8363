"""Turns one etcd's settings into evidence, with a note for each unreadable one."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from enum import Enum
from pathlib import PurePosixPath

from miniet.common.system import is_in_memory
from miniet.common.units import MIB
from miniet.diagnosis.evidence.configuration import configuration_of, is_valid
from miniet.diagnosis.evidence.model import Evidence, Identity, Kind
from miniet.probe.flags import GO_VARIABLES, TUNING, Settings

_PROGRAM = re.compile(r"(?:^|[/\\])etcd(?:\.exe)?$")
IMAGE = re.compile(r"(?:^|[/-])etcd(?:-a\w+64)?(?:$|@|:v?(3\.\d+(?:\.\d+)?)?)")
NO_MEMBER = re.compile(r"\b(?:grpc-proxy|gateway) +start\b")
_PLACEHOLDER = re.compile(r"[$%{]")
"""A value such as $(POD_NAME), %H or {{ count }} is filled in at startup."""
_REPORTED = TUNING | {"max-request-bytes", "config-file", *GO_VARIABLES}
_UNLIMITED = ("", "0", "-1", "infinity", str(2**64 - 1))
_LIMIT_BYTES = range(4 * MIB, 1 << 50)
"""The range of plausible memory limits. A limit outside it is a mistake, such as
`512m`, which is half a byte in Kubernetes."""


class Sizes(Enum):
    """The syntax of a memory limit in each tool, as a regular expression.

    The groups are the number, a binary unit prefix, and `si` for a decimal prefix.
    """

    DOCKER = r"(?i)(\d+(?:\.\d+)?) ?([kmgt]?)i?b?"
    SYSTEMD = r"(\d+(?:\.\d+)?) ?(?:([KMGT])|B)?"
    KUBERNETES = r"\+?(\d*\.?\d+(?:[eE]\+?\d\d?)?)(?:([KMGT])i|(?P<si>[mkMGT]))?"

    def parse(self, text: str) -> int | None:
        """Return the size in bytes; None if the tool would reject the text."""
        found = re.fullmatch(self.value, text[:40], re.ASCII)
        if found is None:
            return None
        if prefix := found.groupdict().get("si"):
            return round(float(found[1]) * 1000.0 ** ("m kMGT".index(prefix) - 1))
        power = " KMGT".index((found[2] or " ").upper())
        return round(float(found[1]) * (1 << 10 * power))


def is_program(word: str) -> bool:
    """Return whether a word of a command line is the path of etcd."""
    return bool(_PROGRAM.search(word))


def read_flags(words: Sequence[str], variables: Mapping[str, str]) -> Settings:
    """Read a command line that may be only a part of the configuration."""
    return replace(Settings.read(words, variables, lambda _: None), is_whole=False)


def settings_part(
    name: str,
    settings: Settings,
    variables: Mapping[str, str] | None = None,
    *,
    image: str = "",
    unread: Iterable[str] = (),
) -> Evidence:
    """Return a file's settings as evidence. Unread ones are unknown, not defaults.

    Args:
        variables: the environment, for Go's variables.
        unread: keys of the file that refer to settings which are stored elsewhere.
    """
    runtime = {k: v for k, v in (variables or {}).items() if k in GO_VARIABLES and v}
    unknown = [
        key
        for key, value in {**settings.values, **runtime}.items()
        if _PLACEHOLDER.search(value) or not is_valid(key, value)
    ]
    unknown += settings.invalid
    notes = [f"{name}: the settings from {key} were not read." for key in unread]
    settings = replace(
        settings,
        values={k: v for k, v in settings.values.items() if k not in unknown},
        is_whole=settings.is_whole and not notes and TUNING.isdisjoint(unknown),
    )
    notes += (
        f"{name}: {key} was not read, because its value is invalid or is filled in "
        "at startup."
        for key in unknown
        if key in _REPORTED
    )
    runtime = {key: value for key, value in runtime.items() if key not in unknown}
    found = IMAGE.search(image)
    directories = (settings.values.get(flag, "") for flag in ("data-dir", "wal-dir"))
    return replace(
        Evidence.part(Kind.SETTINGS, name),
        identity=Identity(
            name=settings.values.get("name", ""),
            version=(found and found[1]) or "",
            client_urls=tuple(settings.urls("advertise-client-urls")),
        ),
        configuration=replace(
            configuration_of(settings, name, runtime),
            has_memory_volume=any(map(is_in_memory, directories)),
        ),
        notes=tuple(notes),
    )


def with_mounts(part: Evidence, paths: Iterable[str]) -> Evidence:
    """Set `has_memory_volume` if one of the memory-backed mounts holds the data.

    If the data directory is unknown, any mount in `paths` is assumed to hold it.
    """
    settings = part.configuration.settings
    mounts = {PurePosixPath(path.partition(":")[0]) for path in paths}
    data, wal = (
        PurePosixPath(settings[flag].value if flag in settings else "")
        for flag in ("data-dir", "wal-dir")
    )
    if data.is_absolute():
        mounts &= {wal, *wal.parents, *(data / "member/wal/file").parents}
    configuration = replace(part.configuration, has_memory_volume=True)
    return replace(part, configuration=configuration) if mounts else part


def with_limit(part: Evidence, text: str, sizes: Sizes) -> Evidence:
    """Add the memory limit of a container or unit."""
    name, size = part.origins[0].name, sizes.parse(text) or 0
    if size not in _LIMIT_BYTES and text not in _UNLIMITED:
        part = part.with_notes(
            f"{name}: the memory limit {text!r} was not read, because it is not a "
            "usable size in this format. Pass the limit with --memory-limit."
        )
    limit = size if size in _LIMIT_BYTES else None
    configuration = replace(part.configuration, manifest=name, memory_limit_bytes=limit)
    return replace(part, configuration=configuration)
