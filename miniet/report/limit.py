"""Write a page about the memory limit that a member needs, with settings to paste."""

from collections.abc import Iterator, Sequence

from miniet.memory.components import GoComponent
from miniet.predict import MemoryLimit
from miniet.predict.limit import Situation
from miniet.releases import release_of
from miniet.report.document import Block, Command, Document, Paragraph
from miniet.report.sheet import Column, Scale, Sheet
from miniet.units import MIB, counted, rough_size, size

STREAMED = " or use RangeStream"
_NAMES = {
    Situation.LOAD: "under normal load",
    Situation.RESTART: "during WAL replay at startup",
    Situation.DEFRAGMENTATION: "during defragmentation",
    Situation.SPIKE: "during a spike like the one observed",
}


def limit_page(title: str, limit: MemoryLimit, *, listing_clients: int) -> Document:
    """Return a page with the limit, the settings to paste, and the reasons."""
    blocks: list[Block] = [
        Paragraph(limit_verdict(limit, listing_clients=listing_clients)),
        Command(settings(limit)),
        _needs(limit, listing_clients),
        *map(Paragraph, _remarks(limit)),
    ]
    return Document(title, blocks)


def limit_verdict(limit: MemoryLimit, *, listing_clients: int) -> str:
    """Say which limit the member needs, and which situation decides it."""
    what = _name(limit.largest.situation, listing_clients)
    go = limit.go_limit_bytes
    with_it = "" if go is None else f", with GOMEMLIMIT={go // MIB}MiB"
    least = "at least " if limit.unknown else ""
    return (
        "The member needs a container memory limit of "
        f"{least}{limit.limit_bytes // MIB} MiB{with_it}. Usage peaks {what}."
    )


def releases_sheet(limits: Sequence[MemoryLimit]) -> Sheet:
    """Return a table of the memory that a member needs under several releases."""
    scale = Scale.of(limit.limit_bytes for limit in limits).whole()
    rows = []
    for limit in limits:
        live = {need.situation: need.live_bytes for need in limit.needs}
        cells = map(scale.estimate, (live[Situation.RESTART], live[Situation.LOAD]))
        rows.append([f"etcd {limit.profile}", *cells, scale.cell(limit.limit_bytes)])
    return Sheet(
        title=f"Memory needed to serve this data, {scale.unit}",
        columns=[
            Column(name="release", is_text=True),
            Column(name="startup", group="live memory"),
            Column(name="running", group="live memory"),
            Column(name="container limit"),
        ],
        rows=rows,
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
    scale = Scale.of(need.live_bytes for need in limit.needs)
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
    return _NAMES[situation]


def _remarks(limit: MemoryLimit) -> Iterator[str]:
    if limit.compacting_saved_bytes:
        yield (
            f"The member needs about {rough_size(limit.compacting_saved_bytes)} less "
            "if you always compact before you defragment."
        )
    if limit.paging_saved_bytes:
        streams = release_of(limit.profile).streams_ranges
        yield (
            f"The member needs about {rough_size(limit.paging_saved_bytes)} less if "
            "clients paginate lists (a few hundred keys per "
            f"page){STREAMED if streams else ''}."
        )
    for saving in limit.savings:
        flags = " ".join(f"--{name}={value}" for name, value in saving.flags.items())
        yield (
            f"The member needs about {rough_size(saving.saved_bytes)} less with "
            f"{flags}, once new writes have truncated the raft log. A follower that "
            "lags by more entries than the log keeps is sent the whole database."
        )
    if limit.go_limit_bytes is not None:
        yield (
            "Without GOMEMLIMIT, the container limit must be "
            f"{limit.without_go_limit_bytes // MIB} MiB, because Go then lets its "
            "heap double before it collects garbage."
        )
    yield (
        f"The database file ({size(limit.file_bytes)}) uses the page cache, which "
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
    if limit.unknown:
        names = ", ".join(GoComponent(key).label for key in limit.unknown)
        yield (
            "The limit does not cover these components, for which no data is "
            f"available: {names}."
        )
