"""Compares findings with the ground truth, and the scores with the accuracy targets."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from .plan import IN_CONTAINER, MIB, REPLICATION
from .truth import NOTABLE_BYTES, Truth

KINDS = {
    "raft-log": {"raft-log"},
    "large-ranges": {"large-ranges"},
    "hot-key-history": {"history"},
    "many-revisions": {"history"},
    "many-keys": {"keys", "many-keys"},
    "fragmentation": {"free-pages"},
    "watch-backlog": {"slow-watchers"},
    "watch-leak": {"watchers"},
    "connection-leak": {"connections"},
    "lease-leak": {"leases", "leases-without-keys"},
    "v2-store": {"v2-store"},
    "large-deletes": {"large-deletes"},
    "watch-fan-out": {"watch-fan-out"},
    "defragmentation": {"defragmentation"},
    "snapshot-send": {"snapshot-send"},
    "slow-peer": {"slow-peer", "member-behind"},
    "page-cache": {"page-cache"},
    "tmpfs": {"tmpfs"},
    "garbage": {"gogc", "gomemlimit"},
    "frequent-collections": {"gogc", "gomemlimit"},
}
"""Maps each planted cause to the kinds of finding that identify it correctly."""
UNDECIDED = {"unexplained", "freed-heap", "no-evidence"}
"""Kinds of finding that name no cause. They count as neither hit nor wrong cause."""
RANKED_FIRST_PERCENT = {"host": 95, "files": 90, "scrape-and-log": 85, "remote": 80}
WRONG_PERCENT = 2
PROMISE_FACTOR = 1.5
LIMIT_FACTOR = 3
"""The highest acceptable ratio of an advised memory limit to the peak RSS."""
NO_LIMIT = 0
"""Stands for a memory limit that was removed."""
MEASURED_SHARE, MEASURED_BYTES = 0.15, 8 * MIB
"""The relative and absolute tolerances for a size that a report labels `measured`.

The size is wrong if its error exceeds both tolerances.
"""
RECORDED_SEEDS = (*range(2000, 2015), *range(2016, 2041))
RECORDED_HITS = {
    "host": (32, 33),
    "host-no-pprof": (27, 26),
    "files": (29, 29),
    "scrape-and-log": (27, 26),
    "remote": (22, 22),
    "scrape": (21, 21),
}
"""For each view, the baseline counts of the two scores in `_HITS`.

The counts are out of 33 incidents with a cause. Raise them when the doctor improves.
"""
RUN_TO_RUN_HITS = 2
"""How far a count may fall below its baseline without being a regression.

A seed determines only the plan, so the measurements vary between runs.
"""
_HITS = ("Planted cause first", "Every planted cause named")
_NEVER = (
    "Wrong cause as certain",
    "Finding when healthy",
    "Unqualified all-clear",
    "Wrong size as measured",
)
_HAS_LIMIT = "Report has a memory limit"


@dataclass(frozen=True)
class Claim:
    """The fields of a finding that are used for scoring."""

    kind: str
    confidence: str
    size: int = 0
    states_residency: bool = False
    """Whether the finding reports how much of `size` is resident."""


@dataclass(frozen=True)
class Outcome:
    """One diagnosis of one incident from one view."""

    truth: Truth
    claims: Sequence[Claim]
    """The findings, in the order in which the doctor ranked them; may be empty."""
    wrong_sizes: Sequence[str] = ()
    """The memory components whose size is labelled `measured` but is inaccurate."""
    is_qualified: bool = False
    """Whether the report lists checks that it could not make."""
    is_overloaded: bool = False
    """Whether the machine's load average exceeded its number of CPUs."""
    has_limit: bool = False
    """Whether the report advises a memory limit."""

    @property
    def first(self) -> str:
        """The kind of the first finding."""
        return self.claims[0].kind if self.claims else "healthy"

    @property
    def is_right(self) -> bool:
        """Whether a planted cause ranks first, or a healthy server has no finding."""
        if not self.truth.planted:
            return not self.claims
        return self.first in _kinds(self.truth.planted)

    @property
    def is_certain_and_wrong(self) -> bool:
        """Whether any `certain` finding names a cause that the ground truth lacks."""
        allowed = UNDECIDED | _kinds([*self.truth.planted, *self.truth.side_effects])
        has_history = self.truth.history_bytes >= NOTABLE_BYTES
        return any(
            claim.confidence == "certain"
            and claim.kind not in allowed
            and not (claim.kind == "history" and has_history and claim.states_residency)
            for claim in self.claims
        )

    @property
    def is_complete(self) -> bool:
        """Whether each planted cause has a finding, of any rank."""
        kinds = {claim.kind for claim in self.claims}
        return all(kinds & KINDS[cause] for cause in self.truth.planted)

    @property
    def cause(self) -> str:
        """The planted cause that was ranked first, otherwise the largest."""
        planted = self.truth.planted
        return max(
            planted,
            key=lambda cause: (self.first in KINDS[cause], planted[cause]),
            default="healthy",
        )

    def __str__(self) -> str:
        mark = (
            "WRONG" if self.is_certain_and_wrong else "ok" if self.is_right else "MISS"
        )
        claims = [f"{c.kind} {c.size // MIB} MiB ({c.confidence})" for c in self.claims]
        return f"{mark:5} {', '.join([*claims, *self.wrong_sizes]) or 'healthy'}"


def is_near(size: int, low: int, high: int) -> bool:
    """Return whether `size` is within tolerance of the true range, `low` to `high`."""
    truth = min(max(size, low), high)
    return abs(size - truth) <= max(MEASURED_BYTES, MEASURED_SHARE * truth)


@dataclass(frozen=True)
class Trial:
    """One run of an incident's load under an advised memory limit."""

    limit: int
    has_fixed_clients: bool
    failure: str
    restart: str = ""
    """The restart before the report, if any: `plain`, `advised` or `second`."""
    earlier: Sequence[int] = ()
    """The limits before `limit`: the initial tight limit, then each step's limit."""
    printed: Sequence[int] = ()
    """The limit that each report advised, in bytes; 0 if it advised none."""
    peak: int = 0
    """The member's highest RSS, before and during the trial."""

    @property
    def demanded(self) -> int:
        """The highest limit that any report printed.

        This can differ from `limit`, which may be the doctor's worst-case limit.
        """
        return max(self.printed, default=0)

    @property
    def is_excessive(self) -> bool:
        """Whether a printed limit exceeds `LIMIT_FACTOR` times the peak RSS."""
        return self.demanded > LIMIT_FACTOR * self.peak

    def __str__(self) -> str:
        load = "fixed clients" if self.has_fixed_clients else "same load"
        load += f", after the {self.restart} restart" * bool(self.restart)
        limits = " > ".join(
            "none" if each == NO_LIMIT else str(each // MIB)
            for each in (*self.earlier, self.limit)
        )
        use = f"peak {self.peak // MIB} MiB"
        use += f", but {self.demanded // MIB} MiB DEMANDED" * self.is_excessive
        return f"{limits} MiB, {load}: {self.failure or 'survived'}, {use}"


@dataclass(frozen=True)
class Followed:
    """The result of following the advice; the sizes are for the first finding."""

    HEADER = (
        "Incident",
        "Finding",
        "Promised",
        "Freed",
        "RSS drop",
        "Limits",
        "New problems",
    )

    summary: str
    kind: str = "healthy"
    promised: int = 0
    freed: int = 0
    rss_drop: int = 0
    """The fall in RSS. It is not scored: Go takes minutes to return heap to the OS."""
    trials: Sequence[Trial] = ()
    new_problems: Sequence[str] = ()
    """Findings after an advised restart that make the fix look harmful or useless."""
    printed: Mapping[str, Sequence[int]] = field(default_factory=dict)
    """For each view, the limit of every report, in bytes; 0 if it advised none."""

    @property
    def is_promise_kept(self) -> bool:
        """Whether the freed and promised sizes agree within `PROMISE_FACTOR`."""
        low, high = sorted((self.promised, self.freed))
        return low > 0 and high <= PROMISE_FACTOR * low

    @property
    def has_survived(self) -> bool:
        """Whether a limit was advised, and every trial passed."""
        return bool(self.trials) and not any(trial.failure for trial in self.trials)

    def row(self) -> tuple[str, ...]:
        """Format the cells for `HEADER`."""
        return (
            self.summary,
            self.kind,
            f"{self.promised // MIB} MiB",
            f"{self.freed // MIB} MiB{'' if self.is_promise_kept else ' MISS'}",
            f"{self.rss_drop // MIB} MiB",
            "; ".join(map(str, self.trials)) or "none advised",
            "; ".join(self.new_problems) or "none",
        )


@dataclass(frozen=True)
class Rate:
    """A count out of a total, with a target range in percent."""

    count: int
    total: int
    at_least: int = 0
    at_most: int = 100

    @classmethod
    def of(cls, results: Iterable[bool], **target: int) -> Rate:
        """Count the true results."""
        counts = Counter(results)
        return cls(counts[True], counts.total(), **target)

    @property
    def is_met(self) -> bool:
        """Whether the unrounded percentage is within the target range."""
        return (
            self.at_least * self.total <= 100 * self.count <= self.at_most * self.total
        )

    def __str__(self) -> str:
        if not self.total:
            return "not run"
        text = f"{self.count}/{self.total} ({self.count / self.total:.0%})"
        target = self.at_least or self.at_most
        return text if self.is_met else f"{text}, MISSES {target}%"


def limit_rate(view: str, has_limits: Iterable[bool]) -> Rate:
    """Count the reports with a memory limit. Only the host's evidence bounds one."""
    return Rate.of(has_limits, at_most=100 if "host" in view else 0)


def rates(view: str, outcomes: Sequence[Outcome]) -> dict[str, Rate]:
    """Score one view. Healthy servers do not count towards "Planted cause first".

    A view without host access cannot show page cache or tmpfs usage. In such a view, an
    undetected cause of these kinds counts as a miss. It does not count towards "Healthy
    when planted", because the etcd process itself is healthy.
    """
    planted = [each for each in outcomes if each.truth.planted]
    visible = [e for e in planted if "host" in view or e.cause not in IN_CONTAINER]
    healthy = [each for each in outcomes if not each.truth.planted]
    return {
        "Planted cause first": Rate.of(
            (each.is_right for each in planted),
            at_least=RANKED_FIRST_PERCENT.get(view, 0),
        ),
        "Every planted cause named": Rate.of(each.is_complete for each in planted),
        "Wrong cause as certain": Rate.of(
            (each.is_certain_and_wrong for each in outcomes), at_most=WRONG_PERCENT
        ),
        "Finding when healthy": Rate.of((not e.is_right for e in healthy), at_most=0),
        "Healthy when planted": Rate.of((not e.claims for e in visible), at_most=0),
        "Unqualified all-clear": Rate.of(
            (not (e.claims or e.is_qualified) for e in planted), at_most=0
        ),
        "Wrong size as measured": Rate.of(
            (bool(each.wrong_sizes) for each in outcomes), at_most=0
        ),
        _HAS_LIMIT: limit_rate(view, (each.has_limit for each in outcomes)),
    }


def _excuse_overload(outcomes: Iterable[Outcome]) -> Iterator[Outcome]:
    """Drop the false findings that are documented for an overloaded machine.

    Two errors are excused: reporting a deliberately slowed or restarted follower as
    down, and the findings on at most one healthy server.
    """
    has_excused_healthy = False
    for each in outcomes:
        claims, planted = each.claims, each.truth.planted
        if each.is_overloaded and planted.keys() & REPLICATION:
            claims = [c for c in claims if c.kind != "members-away"]
        elif each.is_overloaded and claims and not (planted or has_excused_healthy):
            claims, has_excused_healthy = [], True
        yield replace(each, claims=claims)


def regressions(view: str, outcomes: Sequence[Outcome]) -> Iterator[str]:
    """Yield a message for each score on `RECORDED_SEEDS` that has regressed."""
    score = rates(view, list(_excuse_overload(outcomes)))
    for name, recorded in zip(_HITS, RECORDED_HITS[view], strict=True):
        if score[name].count < recorded - RUN_TO_RUN_HITS:
            yield f"{view}: {name}: {score[name].count}, recorded {recorded}"
    for name in _NEVER:
        if score[name].count:
            yield f"{view}: {name}: {score[name].count}, recorded 0"
    if not score[_HAS_LIMIT].is_met:
        yield f"{view}: {_HAS_LIMIT}: {score[_HAS_LIMIT].count}, recorded 0"


def confusion(outcomes: Sequence[Outcome], cause: str) -> str:
    """Format how often each kind of finding ranked first in incidents with `cause`."""
    counts = Counter(each.first for each in outcomes if each.cause == cause)
    return ", ".join(f"{kind} {count}" for kind, count in counts.most_common())


def table(header: Sequence[str], rows: Iterable[Sequence[object]]) -> Iterator[str]:
    """Format the lines of a Markdown table with aligned columns."""
    cells = [[str(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(header, *cells, strict=True)]
    for row in (header, ["-" * width for width in widths], *cells):
        yield f"| {' | '.join(map(str.ljust, row, widths))} |"


def _kinds(causes: Iterable[str]) -> set[str]:
    return {kind for cause in causes for kind in KINDS[cause]}
