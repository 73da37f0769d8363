"""The ends of the members' logs, for the report of a failed test."""

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from miniet.common.terminal import escape
from miniet.embedded.cluster.cluster import Cluster
from miniet.embedded.cluster.member import Member
from miniet.embedded.cluster.real_etcd import RealEtcd

_LINES_MAX = 20
_LINE_CHARACTERS_MAX = 400
_READ_BYTES_MAX = 1 << 17


def log_ends(values: Iterable[object]) -> Iterator[tuple[str, str]]:
    """Yield a title and the last log lines for each member of these fixture values."""
    members: list[Member] = []
    for value in values:
        if isinstance(value, Cluster | RealEtcd):
            members += value.members
        elif isinstance(value, Member):
            members.append(value)
    for member in dict.fromkeys(members):
        with suppress(OSError):  # a cluster that has stopped removes its files
            state = member.state.partition(":")[0]
            title = f"End of the log of {member.name} ({member.endpoint}, {state})"
            yield title, _last_lines(member.log_path)


def _last_lines(path: Path) -> str:
    with path.open("rb") as log:
        log.seek(max(0, log.seek(0, os.SEEK_END) - _READ_BYTES_MAX))
        lines = log.read().decode(errors="replace").splitlines()[-_LINES_MAX:]
    return "\n".join(escape(line[:_LINE_CHARACTERS_MAX]) for line in lines)
