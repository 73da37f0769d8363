"""The sentences below the table: what grew most, what bounds it, and what frees it."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from miniet.common.units import MIB
from miniet.memory import remedies
from miniet.memory.structures import ON_HEAP
from miniet.releases import Release, Truncation
from miniet.tools.comparison.result import GARBAGE, MAPPED, OTHER, TEMPORARY, Stage

_SENTENCES_MAX = 4
_DIFFERENCE_FACTOR = 1.5
_SUBJECTS = {
    OTHER: "Other live objects",
    GARBAGE: "Garbage and runtime",
    TEMPORARY: "Temporary objects",
}
_EXPLANATIONS = {
    "keyIndex": (
        "it has every key, and every revision since the last compaction "
        "(--auto-compaction-retention)",
        "Compaction frees deleted keys, but a live key keeps its array of old "
        "revisions until that array is full or etcd restarts.",
    ),
    "lease heap": (
        "it has every lease and its keys, and no flag bounds their number",
        remedies.LEASE,
    ),
    "watchers": (
        "each stream has a queue of unread events, whose bytes no flag bounds, and "
        "goroutines, which count as runtime",
        "They are freed when the client reads the events or closes the stream.",
    ),
    OTHER: (
        "they include the buffers in which the backend and the WAL keep recent writes",
        "",
    ),
    GARBAGE: (
        "requests leave copies of the values that they write or load, and by default "
        "Go collects them only when its heap has doubled (environment variable GOGC)",
        "Go reuses these pages and is slow to return them to the OS, so compare "
        "alternatives in separate experiments.",
    ),
    MAPPED: (
        "the file's pages become resident when etcd reads them, as page cache that the "
        "kernel can reclaim (--quota-backend-bytes bounds the file)",
        remedies.HISTORY,
    ),
    TEMPORARY: ("a request holds all the values that it loads", remedies.RANGE),
}
"""For each row: why it grows and what bounds it, and a sentence on what frees it."""


@dataclass(frozen=True, slots=True)
class Summary:
    """Explains the stages of an experiment.

    empty: etcd's sizes before the experiment; empty if no etcd ran.
    """

    release: Release
    truncation: Truncation
    stages: Sequence[Stage]
    empty: Mapping[str, int]

    def text(self, notes: Sequence[str]) -> str:
        """Return at most four sentences, which end with `notes`."""
        notes = [*notes, *self._unmeasured()]
        room = max(0, _SENTENCES_MAX - len(notes))
        first, second = self._causes()
        difference = self._difference()
        if len(first) + len(second) + len(difference) > room:
            second = second[:1]
        return " ".join([*[*first, *second, *difference][:room], *notes])

    def _causes(self) -> tuple[list[str], list[str]]:
        """Return the sentences on the row that grew most, and on one more row."""
        if any(stage.etcd and GARBAGE not in stage.etcd.sizes for stage in self.stages):
            return [], []  # an unknown row may have grown most
        growth = {name: self._growth(name) for name in ("raft log", *_EXPLANATIONS)}
        top = max(growth, key=growth.__getitem__)
        if growth[top] < MIB:
            return ["Nothing grew by 1 MiB or more."], []
        first = self._explain(top, "grew most")
        # Prefer a heap structure: garbage and mapped pages often only follow from it.
        others = [name for name in growth if name != top]
        next_row = max(others, key=lambda name: growth[name] * (1 + (name in ON_HEAP)))
        if top != "raft log" and self._grew_in_restart("raft log"):
            next_row = "raft log"
        elif growth[next_row] < max(MIB, growth[top] / 10):
            return first, []
        return first, self._explain(next_row, "grew")

    def _row(self, name: str) -> list[int]:
        """Return a row's bytes before the experiment, and after each stage."""
        row = [self.empty.get(name, 0)]
        for stage in self.stages:
            if stage.etcd:
                row.append(stage.etcd.sizes.get(name, 0))
            elif node := stage.node:
                sizes = node.sizes | node.sizes.etcd | {TEMPORARY: node.temporary_bytes}
                row.append(sizes.get(name, 0))
        return row

    def _growth(self, name: str) -> int:
        row = self._row(name)
        return max(row) - row[0]

    def _grew_in_restart(self, name: str) -> bool:
        """Return whether a stage with a restart added much of a row's growth."""
        row, least_bytes = self._row(name), max(MIB, self._growth(name) / 4)
        return any(
            row[number + 1] - row[number] >= least_bytes
            for number, stage in enumerate(self.stages)
            if stage.etcd and stage.etcd.allocated_bytes is None  # only after a restart
        )

    def _explain(self, name: str, verb: str) -> list[str]:
        reason, remedy = self._log() if name == "raft log" else _EXPLANATIONS[name]
        if name in ("raft log", GARBAGE) and self._grew_in_restart(name):
            reason = (
                "a restart reloads all entries since the last snapshot from the WAL, "
                f"up to {self.truncation.snapshot_count:,} (--snapshot-count)"
            ) + ", and leaves copies of them as requests do" * (name == GARBAGE)
        subject, row = _SUBJECTS.get(name, f"The {name}"), self._row(name)
        sizes = f"from {row[0] / MIB:,.0f} to {max(row) / MIB:,.0f} MiB"
        return [*filter(None, [f"{subject} {verb}, {sizes}: {reason}.", remedy])]

    def _log(self) -> tuple[str, str]:
        rule = self.truncation
        remedy = (
            f"{remedies.RAFT_LOG}; only further writes push out its oldest entries, "
            "and smaller requests keep it smaller."
        )
        if rule.interval > rule.catchup_entries and not rule.memory_snapshot_count:
            flag = "--snapshot-count"
        elif self.release.catch_up_flag:
            flag = f"--{self.release.catch_up_flag}"
        else:
            flag = f"--snapshot-count, plus a fixed {rule.catchup_entries:,}"
        return (
            f"it keeps whole requests, and is bounded at {rule.longest:,} entries of "
            f"any size ({flag})"
        ), remedy

    def _difference(self) -> list[str]:
        """Return a sentence on the structure in which the node differs most."""
        for names in (ON_HEAP, ("backend", MAPPED)):
            if found := max(self._differences(names), default=None):
                return [found[1]]
        return []

    def _differences(self, names: Iterable[str]) -> Iterator[tuple[int, str]]:
        for stage in self.stages:
            if not (stage.node and stage.etcd):
                continue
            node, etcd = stage.node.sizes, stage.etcd.sizes
            noise_bytes = stage.etcd.noise_bytes
            for name in node.keys() & etcd.keys() & {*names}:
                low, high = sorted((node[name], etcd[name]))
                if high > _DIFFERENCE_FACTOR * low and high - low >= noise_bytes:
                    yield (
                        high - low,
                        (
                            f"The node differs from etcd in the {name} "
                            f'after "{stage.name:.30}" '
                            f"({node[name] / MIB:.1f} MiB instead of "
                            f"{etcd[name] / MIB:.1f}); trust etcd's rows."
                        ),
                    )

    def _unmeasured(self) -> Iterator[str]:
        last = self.stages[-1]
        if last.etcd:
            values = {
                "etcd's RSS": last.etcd.start_rss_bytes,
                "etcd's peak RSS": last.etcd.peak_rss_bytes,
                "the mapped backend": last.etcd.resident_bytes,
            }
        else:
            yield 'To measure a real etcd, pass etcd="etcd" or a path.'
            values = {"the mapped backend": last.node.resident_bytes}
        if missing := [name for name, value in values.items() if value is None]:
            yield f"This platform cannot measure {' or '.join(missing)}."
