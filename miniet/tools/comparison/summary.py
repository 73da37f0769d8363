"""`Summary`: the sentences below the table. `explanations` has their wording."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from miniet.common.units import MIB
from miniet.memory.structures import ON_HEAP
from miniet.releases import Release, Truncation
from miniet.tools.comparison import explanations
from miniet.tools.comparison.explanations import Activity, Cause
from miniet.tools.comparison.result import GARBAGE, MAPPED, OTHER, TEMPORARY, Stage

_SENTENCES_MAX = 4
_DIFFERENCE_FACTOR = 1.5
_SUBJECTS = {
    **{name: f"The {name}" for name in (*ON_HEAP, MAPPED)},
    **{name: name.capitalize() for name in (OTHER, GARBAGE)},
    TEMPORARY: "Temporary objects",
}


@dataclass(frozen=True, slots=True)
class Summary:
    """Explains the row that grew most, and one more row.

    empty: etcd's sizes before the experiment; empty if no etcd ran.
    activities: one for each stage.
    """

    release: Release
    truncation: Truncation
    stages: Sequence[Stage]
    empty: Mapping[str, int]
    activities: Sequence[Activity]

    def text(self, notes: Sequence[str]) -> str:
        """Return at most four sentences, which end with `notes`."""
        notes = [*notes, *self._unmeasured()]
        room = max(0, _SENTENCES_MAX - len(notes))
        if in_heap := self._difference(ON_HEAP):
            sentences = [*self._causes(min(room, max(2, room - 1))), *in_heap]
        else:
            sentences = [*self._causes(room), *self._difference(("backend", MAPPED))]
        return " ".join([*sentences[:room], *notes])

    def _causes(self, room: int) -> list[str]:
        """Return up to `room` sentences, which name the row that grew most."""
        if any(stage.etcd and GARBAGE not in stage.etcd.sizes for stage in self.stages):
            return []  # an unknown row may have grown most
        top = max(_SUBJECTS, key=self._growth)
        if self._growth(top) < MIB:
            return ["Nothing grew by 1 MiB or more."]
        sentences = self._explain(top, "grew most,")
        least_bytes = max(MIB, self._growth(top) / 10)
        others = [n for n in _SUBJECTS if n != top and self._growth(n) >= least_bytes]
        if top != "raft log" and self._log_at_restarts()[0]:
            others = ["raft log"]
        if not others:
            return sentences
        second = max(others, key=self._relevance)
        more = self._explain(second, "grew")
        if len(more) < room and self._matters_more(second, top):
            return [*more, *sentences][:room]
        return [*sentences, *more][:room]

    def _matters_more(self, name: str, top: str) -> bool:
        """Return whether to explain a row before `top`, the row that grew most."""
        if top == GARBAGE and not self._garbage_cause():
            return True  # ordinary garbage is only a result of the other row's growth
        # Prefer memory that is still held at the end to a peak that was freed. This row
        # must end higher than `top`, by over three quarters of the growth of `top`.
        return self._remaining(name) > self._remaining(top) + self._growth(top) * 3 / 4

    def _row(self, name: str) -> list[int]:
        """Return a row's bytes before the experiment, and after each stage."""
        row = [self.empty.get(name, 0)]
        for stage, activity in zip(self.stages, self.activities, strict=True):
            if stage.etcd:
                row.append(stage.etcd.sizes.get(name, 0))
            elif node := stage.node:
                in_ranges = node.temporary_bytes * (activity.cause == "ranges")
                sizes = node.sizes | node.sizes.etcd | {TEMPORARY: in_ranges}
                row.append(sizes.get(name, 0))
        return row

    def _growth(self, name: str) -> int:
        row = self._row(name)
        return max(row) - row[0]

    def _remaining(self, name: str) -> int:
        row = self._row(name)
        return row[-1] - row[0]

    def _relevance(self, name: str) -> float:
        """Rank a row by its growth. The first stage often only loads the data."""
        row = self._row(name)
        later = max(row[1:]) - row[1]
        # Prefer a heap structure, because a write also grows the mapped backend.
        weight = 1.25 if name in ON_HEAP else 1
        return weight * (self._growth(name) / 2 + self._remaining(name) + later)

    def _is_much(self, name: str, size_bytes: int) -> bool:
        return size_bytes >= max(MIB, self._growth(name) / 4)

    def _log_at_restarts(self) -> tuple[bool, bool]:
        """Return whether a restart enlarged the raft log, and whether one kept it."""
        row, grew, was_kept = self._row("raft log"), False, False
        for number, activity in enumerate(self.activities):
            reloaded_bytes = min(row[number + 1], activity.reloaded_bytes)
            # A restart can add only entries that a truncation had dropped.
            if activity.raft_index > self.truncation.catchup_entries:
                grew |= self._is_much("raft log", reloaded_bytes - row[number])
            was_kept |= self._is_much("raft log", reloaded_bytes)
        return grew, was_kept

    def _garbage_cause(self) -> Cause:
        """Return the kind of request that added the most garbage in one stage.

        Stages after the peak, and those with only ordinary writes and watches, are
        skipped. The result is "" if no stage remains.
        """
        row, found = self._row(GARBAGE), []
        until_peak = self.activities[: row.index(max(row))]
        for number, activity in enumerate(until_peak):
            # After a restart, all garbage is new.
            rise = row[number + 1] - row[0 if activity.has_restart else number]
            log_bytes = self._row("raft log")[number + 1]
            if activity.cause == "restart" and not self._is_much(GARBAGE, log_bytes):
                continue  # the WAL was small; rebuilding the keyIndex left the garbage
            if activity.cause and self._is_much(GARBAGE, rise):
                found.append((rise, activity.cause))
        return max(found)[1] if found else ""

    def _explain(self, name: str, verb: str) -> list[str]:
        release, rule = self.release, self.truncation
        if name == "raft log":
            grew, was_kept = self._log_at_restarts()
            parts = explanations.raft_log(
                release, rule, grew_in_restart=grew, was_reloaded=was_kept
            )
        elif name == GARBAGE:
            parts = explanations.garbage(release, rule, self._garbage_cause())
        elif name == MAPPED:
            peak = max(range(len(self.stages)), key=self._row(MAPPED)[1:].__getitem__)
            parts = explanations.mapped_backend(
                self._row(MAPPED)[peak + 1],
                self._row("backend")[peak + 1],
                self.activities[-1].free_bytes,
            )
        else:
            parts = explanations.FIXED[name]
        (reason, remedy), row = parts, self._row(name)
        sizes = f"to {max(row) / MIB:,.0f} MiB"
        if row[0] >= MIB:
            sizes += f" (an empty etcd has {row[0] / MIB:,.0f})"
        return [*filter(None, [f"{_SUBJECTS[name]} {verb} {sizes}: {reason}.", remedy])]

    def _difference(self, names: Iterable[str]) -> list[str]:
        """Return a sentence on the one of these rows in which the node differs most."""
        found = []
        for stage in self.stages:
            if not (stage.node and stage.etcd):
                continue
            node, etcd = stage.node.sizes, stage.etcd.sizes
            for name in node.keys() & etcd.keys() & {*names}:
                low, high = sorted((node[name], etcd[name]))
                if high > max(_DIFFERENCE_FACTOR * low, low + stage.etcd.noise_bytes):
                    sizes = (
                        f"{node[name] / MIB:.1f} MiB instead of {etcd[name] / MIB:.1f}"
                    )
                    where = f'in the {name} after "{stage.name:.30}" ({sizes})'
                    found.append((high - low, where))
        if not found:
            return []
        return [f"The toy node differs from etcd {max(found)[1]}; trust etcd's rows."]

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
