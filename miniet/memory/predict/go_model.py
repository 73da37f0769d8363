"""`GoModel`: predict an etcd's memory, step by step through the process's life."""

import re
from collections.abc import Iterator, Mapping, Sequence

from miniet.memory.components import GoComponent
from miniet.memory.counts import Counts
from miniet.memory.go_numbers import go_integer
from miniet.memory.predict.heap_pages import HeapPages
from miniet.memory.predict.history import History
from miniet.memory.predict.live_heap import around, exactly, live_heap
from miniet.memory.predict.mapped_pages import MappedPages
from miniet.memory.predict.prediction import NOTHING, Band, Prediction
from miniet.memory.predict.process import (
    burst,
    churn,
    dropped,
    heap_in_use,
    outside_heap,
    settled_bytes,
    stacks,
)
from miniet.memory.predict.profiles import Profile

PROFILE_NOISE = 0.15
"""Relative sampling error of a component's size in a heap profile. The value is that
for a component of 20 MiB, and is used for all sizes."""
_POWERS = {None: 0, "K": 10, "M": 20, "G": 30, "T": 40}
WIDTH_MAX = 2.4
"""Maximum ratio of high to low in an RSS band. A wider band would be uninformative."""


class GoModel:
    """Model of one etcd process. Call `step` with each set of counts, in time order.

    ::

        model = GoModel(profile_of("3.4"))
        model.step(loaded)
        model.step(compacted)
        model.step(compacted, idle_s=60)

    With a single step, the model assumes the simplest history that leads to the counts:
    one load and one compaction. Memory: a few numbers.
    """

    def __init__(
        self,
        profile: Profile,
        flags: Mapping[str, str] | None = None,
        *,
        peer_count: int = 0,
    ) -> None:
        """Model a process that has just started.

        Args:
            flags: its flags and environment variables, as in a `Capture`. A setting
                that is missing, or that Go would reject, gets its default.
            peer_count: number of other members in its cluster.
        """
        flags = flags or {}
        self._profile = profile
        self._peer_count = peer_count
        snapshot_count = go_integer(flags.get("snapshot-count", ""))
        self._rule = profile.release.truncation(snapshot_count or None)
        settings = flags.get("GODEBUG", "").split(",")
        debug = dict(setting.partition("=")[::2] for setting in settings)
        keeps = profile.go.keeps_freed_pages
        if (madvdontneed := go_integer(debug.get("madvdontneed", ""))) is not None:
            keeps = madvdontneed == 0
        go_limit_bytes = parse_go_limit(flags.get("GOMEMLIMIT", ""))
        self._history = History(profile)
        self._heap = HeapPages(
            modeled_gogc(flags),
            keeps_freed=keeps,
            kept_share=profile.go.kept_share,
            limit_bytes=go_limit_bytes if profile.go.has_memory_limit else None,
        )
        self._mapped = MappedPages(profile.release.file_step_bytes)
        self._before = Counts()
        self._is_restarted = False
        self._rested_s = 0.0

    def restart(self) -> None:
        """Model a restart on existing data; the next `step` is the first after it."""
        self._history = History(self._profile)
        self._heap.restart()
        self._mapped.restart()
        self._before = Counts()
        self._is_restarted = True
        self._rested_s = 0.0

    def collect(self) -> None:
        """Force a garbage collection, as a heap profile with gc=1 does."""
        self._heap.collect()

    def page_out(self) -> None:
        """Model the kernel evicting the resident pages of the backend's file."""
        self._mapped.page_out()

    def step(
        self,
        counts: Counts,
        *,
        idle_s: float = 0.0,
        measured: Mapping[str, int] | None = None,
        known: Mapping[str, Band] | None = None,
        mapped_bytes: int | None = None,
        unknown: Sequence[str] = (),
        is_defragmented: bool = False,
    ) -> Prediction:
        """Advance the model to `counts`, and predict the process's memory.

        Args:
            counts: the current counts.
            idle_s: idle seconds immediately before these counts.
            measured: live bytes of components from a heap profile. They replace the
                predictions from the counts.
            known: ranges that replace the predictions of some components.
            mapped_bytes: resident bytes of the backend's file, if they are known.
            unknown: components whose counts are unknown. Their predictions and all
                totals are lower bounds.
            is_defragmented: whether the backend was defragmented since startup. Only
                the first step needs it; later steps detect the new file.
        """
        before = self._before
        is_restarted = self._is_restarted
        work = churn(counts, before, is_restarted=is_restarted)
        self._rested_s = idle_s + (0.0 if work.likely else self._rested_s)
        self._history.see(counts, is_restarted=is_restarted, rested_s=self._rested_s)
        components = live_heap(
            counts, self._profile, self._history, peer_count=self._peer_count
        )
        for key, size in (measured or {}).items():
            components[key] = around(size, PROFILE_NOISE)
        components.update(known or {})
        live = sum(components.values(), NOTHING)
        heap = self._heap.step(
            live,
            dropped=NOTHING if is_restarted else dropped(counts, before, self._rule),
            burst=burst(counts, before, self._profile, is_restarted=is_restarted),
            churn=work,
            settled_bytes=settled_bytes(counts, before, self._rule, work),
            stacks=stacks(counts, self._profile),
            idle_s=idle_s,
        )
        is_first = is_restarted or not before.backend_opened_bytes
        is_new = counts.backend_opened_bytes != before.backend_opened_bytes
        mapped = self._mapped.step(
            counts,
            is_opened=is_first,
            is_defragmented=is_defragmented if is_first else is_new,
        )
        if mapped_bytes is not None:
            mapped = exactly(mapped_bytes)
        self._before, self._is_restarted = counts, False
        return Prediction(
            profile=self._profile.name,
            components=components,
            live_heap=live,
            heap_in_use=heap_in_use(live, heap),
            mapped=mapped,
            resident=_narrow(
                heap
                + outside_heap(counts, heap, self._profile, peer_count=self._peer_count)
                + mapped
            ),
            unknown=tuple(unknown),
            notes=tuple(self._notes(unknown)),
        )

    def _notes(self, unknown: Sequence[str]) -> Iterator[str]:
        if unknown:
            names = ", ".join(GoComponent(key).label for key in unknown)
            yield (
                f"No data is available for {names}, so the predicted live heap and "
                "RSS are lower bounds."
            )
        if self._profile.note:
            yield self._profile.note


def parse_gogc(text: str) -> int | None:
    """Parse GOGC; return 100 if it is unset or invalid, and None if it is off.

    Go's metrics report `off` as -1 in an unsigned integer. GOGC is a 32-bit number, so
    a larger value also means off.
    """
    number = go_integer(text)
    if number is None:
        return None if text == "off" else 100
    return number if 0 <= number < 1 << 31 else None


def modeled_gogc(flags: Mapping[str, str]) -> int:
    """Return the GOGC in a capture's `flags`, or 100 if it is off.

    Without garbage collection the heap has no bound, so there is nothing to model.
    """
    gogc = parse_gogc(flags.get("GOGC", ""))
    return 100 if gogc is None else gogc


def parse_go_limit(text: str) -> int | None:
    """Parse GOMEMLIMIT, such as `800MiB` or `1073741824`; None if `off` or invalid."""
    found = re.fullmatch(r"(\d+)(?:B|([KMGT])iB)?", text, re.ASCII)
    return None if found is None else int(found[1]) << _POWERS[found[2]]


def _narrow(band: Band) -> Band:
    if band.high <= WIDTH_MAX * band.low:
        return band
    half = WIDTH_MAX**0.5
    low = max(band.low, min(band.likely / half, band.high / WIDTH_MAX))
    return Band(round(low), max(round(low), band.likely), round(low * WIDTH_MAX))
