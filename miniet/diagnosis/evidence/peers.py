"""Completes a member's evidence with the evidence of its peers."""

from collections.abc import Sequence
from dataclasses import replace

from miniet.diagnosis.evidence.model import Evidence
from miniet.memory.health import RevisionSample


def with_peers(member: Evidence, members: Sequence[Evidence]) -> Evidence:
    """Return `member` with two gaps filled from the other members' evidence.

    Its name is taken from a peer's member list, because a learner may reject the member
    list request and so cannot report its own name.

    A peer that seemed unreachable is marked if it responded at another endpoint. Behind
    a port forward, a member responds only at the endpoint that the user passed.
    """
    who, health = member.identity, member.capture.health
    if not member.endpoint or health is None:
        return member
    peers = [
        each
        for each in members
        if each.endpoint and who.cluster_id in (None, each.identity.cluster_id)
    ]
    names = {
        listed.member_id: listed.name
        for each in peers
        if each.capture.health
        for listed in each.capture.health.members
    }
    read = {each.identity.member_id for each in peers if each.status}
    marked = tuple(
        replace(each, is_read_elsewhere=each.member_id in read)
        if each.is_silent
        else each
        for each in health.members
    )
    return replace(
        member,
        identity=replace(who, name=who.name or names.get(who.member_id or 0, "")),
        capture=replace(member.capture, health=replace(health, members=marked)),
    )


def with_revisions(member: Evidence, members: Sequence[Evidence]) -> Evidence:
    """Add the revisions that were sampled through any endpoint of a member's cluster.

    All members then agree on whether their data has diverged.
    """
    who, samples = member.identity, list[RevisionSample]()
    for each in members:
        health = each.capture.health
        listed = health.members if health and each.endpoint else ()
        is_peer = who.member_id in {peer.member_id for peer in listed}
        if is_peer and who.cluster_id in (None, each.identity.cluster_id):
            samples += (sample for peer in listed for sample in peer.revisions)
    return replace(member, revisions=tuple(dict.fromkeys(samples)) or member.revisions)
