"""`Publication`: proposes this member's attributes and the cluster version.

A member serves clients only after it has applied its own attributes. By then, it has
also applied every entry that was committed before its startup.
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

    is_done: whether they have been applied since startup.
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
        """As a new leader, propose the attributes only if they have changed.

        A member normally proposes them also to find out when it has caught up with the
        log. A leader need not, because it has applied all earlier entries when its term
        begins.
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
        """Propose this member's attributes, unless they are applied or in flight."""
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
        """As leader, propose any change of the cluster version or downgrade state.

        Args:
            others: each other member's version; empty if it did not respond.
        """
        self._versions.hear(others)
        in_v2_form = self._versions.writes_v2_facts
        for request in self._versions.due_requests(others):
            if isinstance(request, ClusterVersionSetRequest):
                self._proposals.propose_fact(request, in_v2_form=in_v2_form)
            else:
                self._proposals.propose_own(request)

    def replaced(self) -> None:
        """Propose this member's attributes again after installing a snapshot.

        The leader's snapshot may already include the earlier proposal's entry. This
        member would then never apply that entry, and would wait 7 s for the proposal to
        time out.
        """
        self._is_proposed = False
        self.step()

    def _applied(self, outcome: ApplyResult | RequestError) -> None:
        self._is_proposed = False
        if not isinstance(outcome, RequestError):
            self.is_done = True
