"""The collector script for nodes without Python, and the parser of its `host.txt`.

`host.txt` holds copies of host files. After the line `miniet host copy 1`, each section
starts with `==> KIND NAME`, and each of its lines with `|`. The kinds are:

    fact   pid, node, time or started
    file   the text of a file
    words  a file of NUL-separated words, one on each line
    link   the target of a symbolic link
    links  some targets of the links in a directory
    sizes  `ls -lnsk` of a directory
"""

import errno
import os
import re
from dataclasses import replace
from importlib.resources import files
from pathlib import PurePosixPath

from miniet.client.errors import ClientError
from miniet.diagnosis.evidence.configuration import configuration_of
from miniet.diagnosis.evidence.logfiles import digest
from miniet.diagnosis.evidence.logfiles.slow_requests import REQUEST_FIELDS
from miniet.diagnosis.evidence.model import Context, Evidence, Identity, Kind
from miniet.diagnosis.evidence.node.host import read_facts
from miniet.memory.process import parse_process
from miniet.probe.etcd_process import POD_VARIABLE, EtcdProcess
from miniet.probe.flags import GO_VARIABLES, KEPT
from miniet.server.settings.flag import KEYS_IN_FILE

_FORMAT, _VERSION = "miniet host copy ", "1"


def collector_script() -> str:
    """Return the script, filled in with the settings and log fields to copy."""
    script = files(__package__).joinpath("collector.sh").read_text()
    lists = {
        "FLAGS": sorted({*KEPT, *KEYS_IN_FILE.values(), "config-file"}),
        "VARIABLES": [*GO_VARIABLES, POD_VARIABLE],
        "MESSAGES": digest.MESSAGES,
        "TEXT_MESSAGES": [digest.TEXT_EVENT.pattern, digest.TEXT_STARTUP.pattern],
        "REJECTIONS": digest.REJECTIONS,
        "LOG_FIELDS": [*digest.FIELDS, *sorted(KEPT - {"auth-token"})],
        "REQUEST_FIELDS": REQUEST_FIELDS,
    }
    for name, patterns in lists.items():
        script = script.replace(f"@{name}@", _for_awk("|".join(patterns)))
    return script


def _for_awk(pattern: str) -> str:
    """Convert a log pattern from Python's regex syntax to POSIX syntax, for awk."""
    pattern = re.sub(r"\(\?P<\w+>\)|\?P<\w+>|\?:", "", pattern).replace("/", r"\/")
    for python, posix in ((r"\d", "[0-9]"), (r"\w", "[a-z0-9]"), (r"\S", "[^ ]")):
        pattern = pattern.replace(python, posix)
    return pattern


def parse_host_copy(text: str, name: str) -> list[Evidence]:
    """Parse `host.txt` with the readers for a live host; return [] for other text.

    Raises:
        ValueError: the copy is incomplete, or has a newer format.
    """
    first, _, rest = text.lstrip().partition("\n")
    if not first.startswith(_FORMAT):
        return []
    if first.removeprefix(_FORMAT).strip() != _VERSION:
        raise ValueError("unsupported version of the collector; upgrade miniet")
    try:
        return [_part(_CopiedNode(rest), name)]
    except (OSError, ClientError, ValueError, LookupError) as error:
        raise ValueError(
            f"the copy of the host is incomplete ({error}); run the collector again"
        ) from error


def _part(node: _CopiedNode, name: str) -> Evidence:
    process = EtcdProcess.read(int(node.fact("pid")), node)
    settings, variables = process.settings(), process.variables or {}
    memory = parse_process(
        lambda file: node.read(process.folder / file), process.backend_path
    )
    part = Evidence.part(Kind.PROCESS, name, float(node.fact("time")))
    return replace(
        part,
        capture=replace(part.capture, process=memory),
        identity=Identity(
            name=settings.values.get("name", ""),
            client_urls=tuple(settings.urls("advertise-client-urls")),
            node=node.fact("node"),
        ),
        configuration=configuration_of(settings, name, variables),
        process=read_facts(process, settings.client_ports, float(node.fact("started"))),
        context=Context(
            embedded_in=settings.embedded_in, in_pod=POD_VARIABLE in variables
        ),
    )


class _CopiedNode:
    """Implements `HostFiles` with only the files that the collector copied."""

    def __init__(self, text: str) -> None:
        self._sections: dict[tuple[str, str], list[str]] = {}
        lines: list[str] = []
        for line in text.split("\n"):
            if line.startswith("==> "):
                kind, _, name = line[4:].strip().partition(" ")
                lines = self._sections[kind, str(PurePosixPath(name))] = []
            elif line.startswith("|"):
                lines.append(line[1:].rstrip())

    def _lines(self, kind: str, name: object) -> list[str]:
        if (kind, str(name)) not in self._sections:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(name))
        return self._sections[kind, str(name)]

    def fact(self, name: str) -> str:
        return self._lines("fact", name)[0]

    def read(self, path: PurePosixPath) -> str:
        if ("words", str(path)) in self._sections:
            return "\0".join(self._lines("words", path))
        return "".join(f"{line}\n" for line in self._lines("file", path))

    def link(self, path: PurePosixPath) -> str:
        return "".join(self._lines("link", path))

    def links(self, directory: PurePosixPath) -> list[str]:
        return self._lines("links", directory)

    def allocated_bytes(self, directory: PurePosixPath) -> int:
        sizes = (line.split()[0] for line in self._lines("sizes", directory))
        return sum(int(size) << 10 for size in sizes if size.isdecimal())
