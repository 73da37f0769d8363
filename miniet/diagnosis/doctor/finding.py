"""`Finding`: the result of a rule; `Step`: one action of its remedy."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum, StrEnum

from miniet.common.commands import ShellCommand


class Severity(IntEnum):
    """How urgent a finding is, the most urgent first."""

    STOPPED = 0
    """The server rejects requests, or may return wrong data."""
    SOON = 1
    """The server will soon reject requests, or would after one more failure."""
    COSTS = 2
    """The server holds more memory or disk than it needs."""
    PASSES = 3
    """The server holds excess memory, but frees it after a few minutes without load."""


class Confidence(StrEnum):
    """How firmly the evidence supports a finding."""

    CERTAIN = "certain"
    LIKELY = "likely"
    POSSIBLE = "possible"


class How(StrEnum):
    """How a step is carried out."""

    RUN = "run"
    """Run a command in a shell on any machine that can reach the server."""
    RUN_AT_SERVER = "run-at-server"
    """Run a command in a shell on the machine with the server or its data."""
    START_WITH = "start-with"
    """Start the server with these flags or this environment variable."""
    BY_HAND = "by-hand"
    """Do something that no command does, such as change a client."""


@dataclass(frozen=True, slots=True)
class Step:
    """One action of a remedy. A finding lists its steps in execution order."""

    how: How
    text: str
    """The command or the flags to paste, or a sentence for a manual step."""
    arguments: tuple[str, ...] = ()
    """`text` as an argument list; empty if it needs a shell or is not a command."""
    member: str = ""
    """The member that the step acts on; empty for the examined one or the cluster."""
    precondition: str = ""
    """Text that precedes the step, such as a condition to check first."""
    side_effect: str = ""
    place: str = ""
    """For a setting, the sentence that introduces it: `In /etc/etcd.yaml, set:`."""
    restarts: bool = False
    """Whether the step starts a member, which then replays its WAL. This is always true
    for new settings."""
    defragments: bool = False
    demands_limit: bool = False
    """Whether the text or the precondition states a minimum memory limit."""
    limit_request: str = ""
    """The sentence in `text` or `precondition` that tells the user to raise the memory
    limit before applying the fixes; empty if there is none."""
    lacks_limit: bool = False
    """Whether the step advises a higher memory limit but states no size. It is replaced
    once the size is known."""
    retention_s: float | None = None
    """The history retention that the step sets, if it sets one."""
    warns_of_quota: bool = False
    """Whether the step responds to history that, at the peak write rate, does not fit
    the quota."""

    def __post_init__(self) -> None:
        if self.how is How.START_WITH:
            object.__setattr__(self, "restarts", True)


def run(
    command: ShellCommand | str,
    *,
    member: str = "",
    precondition: str = "",
    side_effect: str = "",
) -> Step:
    """Return a step for a shell. A `str` must be constant: it is not quoted."""
    arguments = () if isinstance(command, str) else command.arguments
    return Step(How.RUN, str(command), arguments, member, precondition, side_effect)


def run_at_server(command: ShellCommand | str, **details: str) -> Step:
    """Like `run`, for a shell on the server's host."""
    return replace(run(command, **details), how=How.RUN_AT_SERVER)


def by_hand(
    sentence: str, *, restarts: bool = False, defragments: bool = False
) -> Step:
    """Return a manual step, which has no command."""
    return Step(How.BY_HAND, sentence, restarts=restarts, defragments=defragments)


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One problem, and how to solve it."""

    kind: str
    """Stable name, for programs: `raft-log`."""
    severity: Severity = Severity.COSTS
    title: str
    """The problem as a sentence."""
    evidence: Sequence[str]
    """Sentences with the supporting values."""
    at_stake_bytes: int | None = None
    """The size of the problem, usually the reclaimable bytes; None if it has no
    size."""
    basis: str = ""
    """What `at_stake_bytes` counts, and how it is known."""
    steps: Sequence[Step]
    """The remedy."""
    price: str = ""
    """Sentences on the cost of the steps, and on when they take effect."""
    estimated: Sequence[str] = ()
    """The basis of each estimated value."""
    confidence: Confidence = Confidence.CERTAIN
    resident_bytes: int = 0
    """The cause's effect on RSS at its peak, by which findings are ranked."""
    flags: Mapping[str, int] = field(default_factory=dict, hash=False)
    """The raft log flags that `steps` set, by name."""
    condition: str = ""
    """A qualifier for `at_stake_bytes`, such as `if all keys are deleted`."""

    @property
    def title_confidence(self) -> Confidence:
        """The confidence of the title alone.

        A merely possible OOM kill is titled as a restart, which is certain.
        """
        is_restart = (self.kind, self.confidence) == ("oom-kill", Confidence.POSSIBLE)
        return Confidence.CERTAIN if is_restart else self.confidence

    @property
    def warns_of_quota(self) -> bool:
        """Whether the finding warns that history may fill the quota."""
        return any(step.warns_of_quota for step in self.steps)

    @property
    def retention_s(self) -> float | None:
        """The history retention that the steps set, if they set one."""
        return next(filter(None, (step.retention_s for step in self.steps)), None)

    @property
    def command(self) -> str:
        """The commands and settings of all steps, one per line."""
        return "\n".join(s.text for s in self.steps if s.how is not How.BY_HAND)
