"""Reads alarms, members and the release from the small buckets of a backend."""

from collections.abc import Iterator, Mapping

from miniet.backend import TreeFile
from miniet.common.schema import (
    ALARM_BUCKET,
    CLUSTER_BUCKET,
    CLUSTER_VERSION_KEY,
    MEMBERS_BUCKET,
    STORAGE_VERSION_KEY,
)
from miniet.engine.alarms import decode_alarm
from miniet.engine.membership import Member as StoredMember
from miniet.engine.requests import AlarmType
from miniet.memory.health import Alarm, Health, Member
from miniet.releases import release_of


def read_health(file: TreeFile, member_id: int | None) -> Health:
    """Return the alarms and members.

    Args:
        member_id: id of the member that the file belongs to; None if unknown.
    """
    members = tuple(_members(file))
    if member_id is None and len(members) == 1:
        member_id = members[0].member_id
    return Health(
        alarms=tuple(_alarms(file)),
        member_id=member_id,
        has_leader=None,
        members=members,
    )


def read_release(file: TreeFile, meta: Mapping[bytes, bytes]) -> str | None:
    """Return the minor release that the cluster has agreed on; None if it is missing.

    The file does not name the patch release.
    """
    version = meta.get(STORAGE_VERSION_KEY) or dict(file.pairs(CLUSTER_BUCKET)).get(
        CLUSTER_VERSION_KEY, b""
    )
    try:
        return release_of(version.decode()).line
    except ValueError:
        return None


def _alarms(file: TreeFile) -> Iterator[Alarm]:
    for key, _ in file.pairs(ALARM_BUCKET):
        try:
            member_id, kind = decode_alarm(key)
            yield Alarm(kind=AlarmType(kind).name, member_id=member_id)
        except ValueError as error:
            file.report(f"alarm: {error}")


def _members(file: TreeFile) -> Iterator[Member]:
    for _, document in file.pairs(MEMBERS_BUCKET):
        try:
            member = StoredMember.from_json(document)
        except ValueError as error:
            file.report(f"member: {error}")
            continue
        yield Member(
            member_id=member.member_id,
            name=member.name,
            endpoint=next(iter(member.client_urls), ""),
            peer_urls=member.peer_urls,
            is_learner=member.is_learner,
        )
