"""Write a page about the memory limit that a member needs, with settings to paste."""

from collections.abc import Iterable, Iterator
from dataclasses import replace

from miniet.common.units import MIB, counted, rough_size, size
from miniet.diagnosis.doctor.limit import limit_text
from miniet.memory.predict import MemoryLimit
from miniet.memory.predict.limit import CACHE_BYTES, STEP_BYTES, Saving, Situation, Term
from miniet.memory.predict.raft_log import SNAPSHOT_COUNT
from miniet.releases import release_of
from miniet.report.document import Block, Command, Document, Paragraph
from miniet.report.sheet import Column, Scale, Sheet

STREAMED = " or use RangeStream"
_TERMS = {
    Term.STATE: "keyIndex, leases, clients and buffers",
    Term.RAFT_LOG: "raft log",
    Term.GARBAGE: "room for Go garbage",
    Term.PROGRAM: "program",
    Term.CACHE: "minimum page cache",
    Term.PINNED: "files on tmpfs and locked pages",
    Term.PEAK: "reserve for peak RSS and the doctor's fixes",
}
_SMALLER_OPERATION = {
    Situation.RESTART: "lower --snapshot-count or write smaller values",
    Situation.DEFRAGMENTATION: "compact before you defragment",
    Situation.LISTING: "paginate all lists",
    Situation.SPIKE: "fix the cause of the spike",
    Situation.SNAPSHOT_SEND: "write less",
}
_SMALLER_TERM = {
    Term.STATE: "keep fewer keys, revisions, leases, watches or connections",
    Term.RAFT_LOG: "write smaller values",
    Term.PINNED: "keep the data directory on disk, without --memory-mlock",
}
_REDUCIBLE_SHARE = 0.2
"""The report suggests reducing one term of the memory limit, such as the raft log, only
if that term is at least this share of the limit.

A small limit consists mostly of fixed costs, so no change is worth suggesting.
"""
_PEAK_SHARE = 0.15
"""The report blames an operation, such as defragmentation, for the memory peak only if
the operation adds at least this share of the live memory at the peak."""


def limit_page(
    title: str,
    limit: MemoryLimit,
    *,
    listing_clients: int,
    observed: MemoryLimit | None = None,
) -> Document:
    """Return a page with the limit, the settings to paste, and the reasons.

    Args:
        observed: the limit for the workload so far, if `limit` is the worst case.
    """
    blocks: list[Block] = [
        Paragraph(
            limit_verdict(limit, listing_clients=listing_clients, observed=observed)
        ),
        Command(settings(limit)),
        terms_sheet(limit, observed),
        _needs(limit, listing_clients),
        *map(Paragraph, filter(None, (largest_term(limit), *_remarks(limit)))),
    ]
    return Document(title, blocks)


def terms_sheet(
    limit: MemoryLimit, observed: MemoryLimit | None = None, name: str = "observed"
) -> Sheet:
    """Return a table of a limit's terms; `name` heads the column for `observed`."""
    columns = {"limit": limit}
    if observed and observed.limit_bytes < limit.limit_bytes:
        columns = {name: observed, "worst case": limit}
    scale = _scale([limit.limit_bytes]).whole()
    rows: dict[tuple[Term, str], dict[str, int]] = {}
    for term in Term:
        for column, each in columns.items():
            if 2 * each.terms.get(term, 0) >= scale.bytes:
                row = rows.setdefault((term, _term_label(each, term)), {})
                row[column] = each.terms[term]
    cells = [
        [label, *(scale.cell(row.get(column, 0)) for column in columns)]
        for (_, label), row in rows.items()
    ]
    totals = (scale.cell(each.limit_bytes) for each in columns.values())
    return Sheet(
        title=f"Terms of the limit, {scale.unit}",
        columns=[Column(name="term", is_text=True), *(Column(name=n) for n in columns)],
        rows=[*cells, ["total", *totals]],
        has_total=True,
    )


def largest_term(limit: MemoryLimit, *, fixed_by: str = "") -> str:
    """Name the largest reducible cost in a memory limit, and how to reduce it.

    The text is empty if that cost is too small to matter.

    Args:
        fixed_by: words that complete the advice "apply ..." if the cost is due to the
            raft log, such as `the fix for finding 1` or a list of flags. That advice
            replaces the sentence that states the reduced limit.
    """
    reducible = (*_SMALLER_TERM, Term.OPERATION)
    term = max(reducible, key=lambda each: limit.terms.get(each, 0))
    held = limit.terms.get(term, 0)
    if held < max(CACHE_BYTES, _REDUCIBLE_SHARE * limit.limit_bytes):
        return ""
    situation, detail = limit.largest.situation, ""
    change = _SMALLER_TERM.get(term) or _SMALLER_OPERATION[situation]
    if term is Term.RAFT_LOG:
        each = rough_size(held / max(1, limit.log_entry_count))
        detail = f": {counted(limit.log_entry_count, 'entry', 'entries')} of {each}"
    text = f"The largest term is the {_term_label(limit, term)}{detail}."
    is_log = term is Term.RAFT_LOG or (
        term is Term.OPERATION and situation is Situation.RESTART
    )
    if is_log and limit.savings and fixed_by:
        change = f"apply {fixed_by}"
    elif is_log and limit.savings:
        return f"{text} {_saving(limit, limit.savings[0])}"
    text = f"{text} To reduce it, {change}."
    if term is Term.OPERATION:
        *_, second, first = sorted(limit.needs, key=lambda need: need.live_bytes)
        if 2 * (first.live_bytes - second.live_bytes) < held:
            text += (
                " That alone saves little, because the member needs nearly as much "
                f"{second.situation.label}."
            )
    return text


def _scale(sizes: Iterable[int]) -> Scale:
    """Return a scale without thousands separators, to match the text and settings."""
    return replace(Scale.of(sizes), separator="")


def _term_label(limit: MemoryLimit, term: Term) -> str:
    if term is Term.OPERATION:
        return f"extra memory {limit.largest.situation.label}"
    return _TERMS[term]


def _lowered(limit: MemoryLimit, saved_bytes: int) -> str:
    """Format a memory limit and its GOMEMLIMIT, both reduced by `saved_bytes`.

    The report prints the reduced limit so that readers need not subtract. A large
    saving is rounded, and its rounding error can exceed the limit that remains.
    """
    go_limit = limit.go_limit_bytes and limit.go_limit_bytes - saved_bytes
    return limit_text(limit.limit_bytes - saved_bytes, go_limit)


def flags_text(saving: Saving) -> str:
    """Return the flags as on a command line."""
    return " ".join(f"--{name}={value}" for name, value in saving.flags.items())


def _saving(limit: MemoryLimit, saving: Saving) -> str:
    flags = flags_text(saving)
    if saving.saved_bytes:
        text = (
            f"With {flags}, once new writes have truncated the raft log, the limit can "
            f"be {_lowered(limit, saving.saved_bytes)}."
        )
    else:
        text = (
            f"With {flags}, new writes shorten the raft log. Calculate the limit again "
            "after that."
        )
    if not limit.has_peers and len(saving.flags.keys() - {SNAPSHOT_COUNT}) > 0:
        text += " A cluster needs more catch-up entries than this single member."
    return text


def limit_verdict(
    limit: MemoryLimit,
    *,
    listing_clients: int,
    observed: MemoryLimit | None = None,
    is_worst_case: bool = False,
) -> str:
    """State the limit that the member needs, and when its usage peaks."""
    peak = f" Usage peaks {_name(limit.largest.situation, listing_clients)}."
    if limit.terms.get(Term.OPERATION, 0) < _PEAK_SHARE * limit.largest.live_bytes:
        peak = ""
    subject = "In the worst case, the member" if is_worst_case else "The member"
    if observed and observed.limit_bytes < limit.limit_bytes:
        is_filling = observed.log_entry_count < limit.log_entry_count
        subject = (
            "The workload observed so far needs "
            f"{limit_text(observed.limit_bytes, observed.go_limit_bytes)}"
            f"{', but the raft log is not full yet' * is_filling}. In the worst case, "
            "the member"
        )
    return (
        f"{subject} needs a container memory limit of "
        f"{limit_text(limit.limit_bytes, limit.go_limit_bytes)}.{peak}"
    )


def settings(limit: MemoryLimit) -> str:
    """Return the limit as part of a Kubernetes container, in YAML."""
    memory = f"{limit.limit_bytes // MIB}Mi"
    lines = [
        "resources:",
        f"  requests: {{memory: {memory}}}",
        f"  limits: {{memory: {memory}}}",
    ]
    if limit.go_limit_bytes is not None:
        value = f"{limit.go_limit_bytes // MIB}MiB"
        lines += ["env:", f"- {{name: GOMEMLIMIT, value: {value}}}"]
    return "\n".join(lines)


def _needs(limit: MemoryLimit, listing_clients: int) -> Sheet:
    scale = _scale(need.live_bytes for need in limit.needs)
    return Sheet(
        title=f"Peak memory that the kernel cannot reclaim, {scale.unit}",
        columns=[Column(name="when", is_text=True), Column(name="live memory")],
        rows=[
            [_name(need.situation, listing_clients), scale.estimate(need.live_bytes)]
            for need in limit.needs
        ],
    )


def _name(situation: Situation, listing_clients: int) -> str:
    if situation is Situation.LISTING:
        clients = counted(listing_clients, "client")
        verb = "lists" if listing_clients == 1 else "list"
        return f"when {clients} {verb} all keys"
    return situation.label


def _remarks(limit: MemoryLimit) -> Iterator[str]:
    is_notable = limit.terms.get(Term.OPERATION, 0) >= STEP_BYTES
    if is_notable and limit.largest.situation is Situation.DEFRAGMENTATION:
        yield (
            "A defragmentation also copies any history, so first run `etcdctl compact "
            "--physical`. Without that flag, etcdctl returns before the history is "
            "deleted."
        )
    if is_notable and limit.largest.situation is Situation.LISTING:
        streams = release_of(limit.profile).streams_ranges
        yield (
            "The member needs less if clients paginate lists (a few MiB per "
            f"page){STREAMED if streams else ''}."
        )
    for saving in limit.savings:
        if (text := _saving(limit, saving)) not in largest_term(limit):
            yield text
    if limit.go_limit_bytes is not None:
        yield (
            "Without GOMEMLIMIT, the container limit must be "
            f"{limit.without_go_limit_bytes // MIB} MiB and GOGC must not be off, "
            "because only GOGC then limits the garbage."
        )
    yield (
        f"The backend ({size(limit.file_bytes)}) uses the page cache, which "
        "counts toward the limit but is reclaimed before an OOM kill. With little "
        "cache, startup, defragmentation and large reads are slower; add the file "
        "size to the limit to avoid that."
    )
    if limit.longest_log is not None and limit.longest_log not in limit.needs:
        yield (
            "The raft log is still growing. Once it is full of entries of the "
            "current size, live memory will reach about "
            f"{rough_size(limit.longest_log.live_bytes)}; recalculate the limit then."
        )
