"""`Publication`: puts this member's name and the cluster's versions into the log.

A member serves clients only then: its proposal was applied here, so it has applied all
that was committed before its start.
"""

from collections.abc import Collection

from miniet.engine.membership import Member, Membership
from miniet.engine.proposals import Proposals
from miniet.engine.requests import ClusterVersionSetRequest, MemberAttributesSetRequest
from miniet.engine.results import ApplyResult
from miniet.engine.versions import Versions
from miniet.errors import RequestError


class Publication:
    """Proposes the attributes of this member until they are applied.

    is_done: whether they were applied since the start.
    """

    def __init__(
        self,
        member: Member,
        membership: Membership,
        versions: Versions,
        proposals: Proposals,
    ) -> None:
        self._member = member
        self._membership = membership
        self._versions = versions
        self._proposals = proposals
        self._is_proposed = False
        self.is_done = False

    def lead(self) -> None:
        """Publish as leader whose term has begun: only what is not known yet.

        All entries from before the start are applied then.
        """
        own = self._member
        known = self._membership.get(own.member_id)
        if known is not None and (known.name, known.client_urls) == (
            own.name,
            own.client_urls,
        ):
            self.is_done = True
        else:
            self.step()

    def step(self) -> None:
        """Propose the attributes, unless they are applied or on their way."""
        if self.is_done or self._is_proposed or self._versions.awaits_peers:
            return
        self._is_proposed = True
        own = self._member
        self._proposals.propose_fact(
            MemberAttributesSetRequest(own.member_id, own.name, own.client_urls),
            self._applied,
            in_v2_form=self._versions.writes_v2_facts,
        )

    def step_versions(self, others: Collection[str]) -> None:
        """Propose the versions that fit all members, as leader.

        Args:
            others: version of each other member; empty: it did not answer.
        """
        self._versions.hear(others)
        in_v2_form = self._versions.writes_v2_facts
        for request in self._versions.due_requests(others):
            if isinstance(request, ClusterVersionSetRequest):
                self._proposals.propose_fact(request, in_v2_form=in_v2_form)
            else:
                self._proposals.propose_own(request)

    def replaced(self) -> None:
        """Propose again after a leader's snapshot.

        The snapshot may have the entry of the first proposal, which then is never
        applied here: it would time out after 7 s.
        """
        self._is_proposed = False
        self.step()

    def _applied(self, outcome: ApplyResult | RequestError) -> None:
        self._is_proposed = False
        if not isinstance(outcome, RequestError):
            self.is_done = True
