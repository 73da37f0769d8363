"""`collect`: reads the sources that a user passes into one `Evidence` per member.

A file may be at most 32 GiB, a scrape or profile 32 MiB, and a settings file 2 MiB. A
unit or script may have 100,000 lines, 250 commands and 250 variables, which may expand
to 64 KiB. Archives may be nested 4 deep. Their compression ratio is limited to 200,
beyond 32 MiB for one text file or 512 MiB in total. Reading stops after 250,000 files,
and fails beyond 1,000 scrapes, captures or other pieces of evidence.

- Goroutine profiles, hidden files and the endpoint of a gRPC proxy are not read.
- A heap profile of over twice the process's peak is skipped.
- cAdvisor's metrics come only from Prometheus, and were tested only on generated data.
- `2G` is 2 GiB for Docker and systemd, but 2 * 10**9 bytes for Kubernetes.
- Log times without a zone are UTC, and a missing year comes from other evidence.
- OOM kills in plain `dmesg` output have no date.
- A data directory lacks an alarm that was raised in the last 100 ms before a kill.
- A data directory in an archive is copied to `TMPDIR`, and needs its `member/wal`.
"""

import os
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import PurePath
from typing import Any

from miniet.client import ClientError
from miniet.client.endpoint import is_path, split_endpoints
from miniet.diagnosis.evidence.deployment import with_cluster_context
from miniet.diagnosis.evidence.disk.files import name_of, read_path
from miniet.diagnosis.evidence.endpoint.live import read_endpoint
from miniet.diagnosis.evidence.errors import EvidenceError
from miniet.diagnosis.evidence.history.prometheus import Prometheus, read_prometheus
from miniet.diagnosis.evidence.members import describe, group_by_member
from miniet.diagnosis.evidence.merge import merge
from miniet.diagnosis.evidence.model import Evidence
from miniet.diagnosis.evidence.options import Options
from miniet.diagnosis.evidence.peers import with_peers, with_revisions

Source = str | os.PathLike[str] | Prometheus

SKIPPED_ENDPOINT = "Skipped an endpoint"
"""Prefix of the note about an endpoint that the user passed but that could not be
read."""


def collect(*sources: Source, **options: Any) -> Evidence:
    """Read everything about one member.

    Args:
        sources: endpoints, metrics URLs, files, folders, or `-` for stdin. Of a
            comma-separated list of endpoints, the first that responds is read.
        options: the fields of `Options`, such as `credentials` and `pid`.
    Raises:
        EvidenceError: a file cannot be used, or the sources describe several members.
        ClientError: an endpoint does not respond, or rejects the credentials.
        DataError: a database is damaged beyond reading.
    """
    settings = Options(**options)
    first, *others = _members(
        _read(sources, settings, is_one_enough=True), sources, settings
    )
    if others:
        members = ", ".join(map(describe, (first, *others)))
        raise EvidenceError(
            f"the sources describe different members: {members}; pass the sources of "
            "one member, or compare the members with `miniet doctor --cluster`"
        )
    return first


def collect_members(
    *sources: Source, cluster: bool = False, **options: Any
) -> list[Evidence]:
    """Like `collect`, but return one result per member and read every listed endpoint.

    Args:
        cluster: also read the other members at their advertised client URLs. Those
            that cannot be reached are named in the first result's `notes`.
    """
    settings = Options(**options)
    parts = _read(sources, settings, is_one_enough=False)
    notes = _add_peers(parts, replace(settings, pid=None)) if cluster else []
    first, *others = _members(parts, sources, settings)
    return [first.with_notes(*notes), *others]


def _is_file(source: Source) -> bool:
    return not isinstance(source, Prometheus) and is_path(source)


def _members(
    parts: Sequence[Evidence], sources: Sequence[Source], options: Options
) -> Iterator[Evidence]:
    paths = [os.fspath(s) for s in sources if not isinstance(s, Prometheus)]
    bundles = tuple(name_of(path) for path in paths if is_path(path))
    names = {origin.name for part in parts for origin in part.origins[:1]}
    named = {name for name in names if name in bundles or not _is_in(name, bundles)}
    members = list(map(merge, group_by_member(parts, named)))
    for member in (with_cluster_context(each, members) for each in members):
        limit = options.memory_limit_bytes or member.configuration.memory_limit_bytes
        configuration = replace(member.configuration, memory_limit_bytes=limit)
        completed = with_peers(replace(member, configuration=configuration), members)
        yield with_revisions(completed, members)


def _is_in(name: str, bundles: Sequence[str]) -> bool:
    return any(PurePath(name).is_relative_to(bundle) for bundle in bundles)


def _read(
    sources: Sequence[Source], options: Options, *, is_one_enough: bool
) -> list[Evidence]:
    if not sources:
        raise EvidenceError("nothing to read; pass an endpoint, a file or a folder")
    parts = []
    # Files go first, so that a mistyped name fails before a server does any work.
    for source in sorted(dict.fromkeys(sources), key=_is_file, reverse=True):
        if isinstance(source, Prometheus):
            parts += read_prometheus(source, options.on_progress)
        elif is_path(source):
            parts += read_path(os.fspath(source), options)
        else:
            parts += _read_endpoints(str(source), options, is_one_enough=is_one_enough)
    return parts


def _read_endpoints(
    text: str, options: Options, *, is_one_enough: bool
) -> list[Evidence]:
    parts, errors = [], []
    for endpoint in split_endpoints(text):
        try:
            parts.append(read_endpoint(endpoint, options))
        except ClientError as error:
            errors.append(error)
        if parts and is_one_enough:
            break
    if not parts:
        raise ClientError("; ".join(map(str, errors)), errors[0].code) from errors[0]
    parts[0] = parts[0].with_notes(*(f"{SKIPPED_ENDPOINT}: {each}." for each in errors))
    return parts


def _add_peers(parts: list[Evidence], options: Options) -> list[str]:
    """Read the other members that the live members list, and append them to `parts`.

    Return a note for each member that could not be read.
    """
    notes = []
    done = {part.identity.member_id for part in parts if part.endpoint}
    for part in [part for part in parts if part.endpoint]:
        given = options.credentials.endpoint(part.endpoint)
        for member in part.capture.health.members if part.capture.health else ():
            if member.member_id in done:
                continue
            done.add(member.member_id)
            # Use only a verified URL: an advertised one such as localhost may reach
            # another server from this machine.
            url = member.verified_endpoint
            if not url:
                notes.append(
                    f"Member {member.label} was not read at its client URLs. If it is "
                    "running, pass its endpoint to include it."
                )
                continue
            credentials = options.credentials.for_advertised(url, given)
            try:
                parts.append(
                    read_endpoint(url, replace(options, credentials=credentials))
                )
            except ClientError as error:
                notes.append(f"Member {member.label} was not read: {error}.")
    return notes
