"""Parses `etcdctl endpoint status` in its table, simple, fields and JSON formats.

It also reads the table of `talosctl etcd status`.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from miniet.diagnosis.evidence.model import (
    Context,
    Distribution,
    Evidence,
    Identity,
    Kind,
    MemberStatus,
)
from miniet.diagnosis.evidence.text import mappings
from miniet.memory.health import RevisionSample
from miniet.probe.health import parse_alarms

_SIZE = re.compile(r"([\d.]+) ?([kKMGT]?)(i?)B")
_NO_QUOTA = "18 EB"
"""How etcdctl prints a disabled quota: the negative number is shown as unsigned."""
_SIMPLE = re.compile(r"\S+, [0-9a-f]{1,16}, 3\.\d+\.\S+, ")
_FIELD = re.compile(r'^ *"(\w+)" : "?([^"\n]*)', re.MULTILINE)
_HEAD = ("ENDPOINT", "ID", "VERSION")
_RAFT = ("IS LEADER", "IS LEARNER", "RAFT TERM", "RAFT INDEX", "RAFT APPLIED INDEX")
_COLUMNS_33 = (*_HEAD, "DB SIZE", "IS LEADER", "RAFT TERM", "RAFT INDEX")
_COLUMNS_34 = (*_HEAD, "DB SIZE", *_RAFT)
_COLUMNS_36 = (*_HEAD, "STORAGE", "DB SIZE", "IN USE", "UNUSED", "QUOTA", *_RAFT)


def status_of(endpoint: str, response: Mapping[str, Any]) -> MemberStatus:
    """Convert a StatusResponse in JSON; numbers may be strings."""
    values = {
        name.lower().replace("_", ""): value
        for name, value in {**response.get("header", {}), **response}.items()
    }

    def number(name: str) -> int | None:
        value = str(values.get(name) or 0).removesuffix(".0")
        if not re.fullmatch("-?[0-9a-f]{1,20}", value):
            raise ValueError(f"{name} is {value[:40]!r}, not a whole number")
        # `--hex` prints IDs in hexadecimal.
        return int(value, 10 if value.lstrip("-").isdecimal() else 16) or None

    return MemberStatus(
        endpoint=endpoint,
        member_id=number("memberid"),
        cluster_id=number("clusterid"),
        version=str(values.get("version", "")),
        db_size_bytes=number("dbsize"),
        db_in_use_bytes=number("dbsizeinuse"),
        quota_bytes=number("dbsizequota"),
        revision=number("revision"),
        raft_index=number("raftindex"),
        applied_index=number("raftappliedindex"),
        is_leader=bool(number("leader")) and number("leader") == number("memberid"),
        is_learner=values.get("islearner") in (True, "true"),
        errors=_errors(str(values.get("errors", ""))),
    )


def parse_status_json(document: Any, name: str) -> list[Evidence]:
    """Find Status responses in etcdctl's JSON, or in a report that contains them."""
    rows = [
        status_of(str(outer.get("Endpoint", outer.get("endpoint", ""))), inner)
        for outer in mappings([{"": document}])
        for inner in outer.values()
        if isinstance(inner, dict) and {"header", "dbSize"} <= inner.keys()
    ]
    return _parts(rows, name)


def parse_status_text(text: str, name: str) -> list[Evidence]:
    """Return one part per member in etcdctl's text output."""
    rows = [*map(_row, _table(text)), *map(_row, _simple(text)), *_fields(text)]
    talos = Context(kubernetes="it is part of Talos", distribution=Distribution.TALOS)
    return [
        *_parts(rows, name),
        *(replace(_part(_row(row), name), context=talos) for row in _of_talos(text)),
    ]


def _table(text: str) -> Iterator[dict[str, str]]:
    columns: list[str] = []
    rows: list[dict[str, str]] = []
    for line in text.replace("│", "|").splitlines():
        cells = [cell.strip() for cell in line.split("|")[1:-1]]
        if {"ENDPOINT", "ID", "DB SIZE"} <= set(cells):
            columns = cells
        elif columns and len(cells) == len(columns):
            row = dict(zip(columns, cells, strict=True))
            if row["ID"].strip("-: "):
                rows.append(row)
            elif rows and "ERRORS" in row:  # errors wrap onto further lines
                rows[-1]["ERRORS"] += f" {row['ERRORS']}"
    yield from rows


def _of_talos(text: str) -> Iterator[dict[str, str]]:
    columns: list[str] = []
    for line in text.splitlines() if "DB SIZE" in text else ():
        cells = re.split(r"\s{2,}|\t", line.strip())
        if {"NODE", "MEMBER", "DB SIZE"} <= set(cells):
            columns = cells
            continue
        row = dict(zip(columns, cells, strict=False))
        if "LEADER" in row and re.fullmatch("[0-9a-f]{1,16}", row["MEMBER"]):
            yield row | {
                "ENDPOINT": row["NODE"],
                "ID": row["MEMBER"],
                "VERSION": row.get("PROTOCOL", ""),
                "IN USE": row.get("IN USE", "0 B").partition(" (")[0],
                "IS LEADER": str(row["LEADER"] == row["MEMBER"]),
                "IS LEARNER": row.get("LEARNER", ""),
                "ERRORS": line,
            }


def _simple(text: str) -> Iterator[dict[str, str]]:
    for line in filter(_SIMPLE.match, map(str.strip, text.splitlines())):
        cells = [cell.strip() for cell in line.split(",")]
        columns: tuple[str, ...] = _COLUMNS_36
        if _SIZE.fullmatch(cells[3]):
            columns = _COLUMNS_33 if len(cells) == len(_COLUMNS_33) else _COLUMNS_34
        yield dict(zip(columns, cells, strict=False), ERRORS=line)


def _fields(text: str) -> Iterator[MemberStatus]:
    for block in re.split(r'(?="ClusterID" : )', text)[1:]:
        values = dict(_FIELD.findall(block))
        if "DBSize" in values:
            yield status_of(values.get("Endpoint", ""), values)


def _row(cells: Mapping[str, str]) -> MemberStatus:
    def size(column: str) -> int | None:
        found = _SIZE.fullmatch(cells.get(column, "0 B"))
        if found is None:
            raise ValueError(f"{column} is {cells[column]!r}, not a size such as 45 kB")
        power = " KMGT".index(found[2].upper() or " ")
        return round(float(found[1]) * (1024 if found[3] else 1000) ** power) or None

    return MemberStatus(
        endpoint=cells["ENDPOINT"],
        member_id=int(cells["ID"], 16),
        version=cells.get("VERSION", ""),
        db_size_bytes=size("DB SIZE"),
        db_in_use_bytes=size("IN USE"),
        quota_bytes=-1 if cells.get("QUOTA") == _NO_QUOTA else size("QUOTA"),
        raft_index=int(cells.get("RAFT INDEX", 0)) or None,
        applied_index=int(cells.get("RAFT APPLIED INDEX", 0)) or None,
        is_leader=cells.get("IS LEADER", "").lower() == "true",
        is_learner=cells.get("IS LEARNER", "").lower() == "true",
        errors=_errors(cells.get("ERRORS", "")),
    )


def _errors(text: str) -> tuple[str, ...]:
    alarms = [f"memberID:{a.member_id} alarm:{a.kind}" for a in parse_alarms([text])]
    return (*alarms, *re.findall("etcdserver: no leader", text))


def _parts(rows: Sequence[MemberStatus], name: str) -> list[Evidence]:
    """Return a part for each row, with the revisions of the members of its cluster."""
    clusters: dict[int | None, dict[int | None, RevisionSample]] = {}
    for row in rows:
        if row.cluster_id and row.revision and row.raft_index and row.applied_index:
            clusters.setdefault(row.cluster_id, {})[row.member_id] = RevisionSample(
                member=f"{row.member_id or 0:x}",
                revision=row.revision,
                first_index=row.applied_index,
                last_index=row.raft_index,
                is_proven=False,
            )
    samples = {key: tuple(each.values()) for key, each in clusters.items()}
    return [
        replace(_part(row, name), revisions=samples.get(row.cluster_id, ()))
        for row in rows
    ]


def _part(status: MemberStatus, name: str) -> Evidence:
    identity = Identity(
        member_id=status.member_id,
        cluster_id=status.cluster_id,
        version=status.version,
        client_urls=(status.endpoint,) if status.endpoint else (),
    )
    return replace(Evidence.part(Kind.STATUS, name), identity=identity, status=status)
