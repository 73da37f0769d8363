"""Write a page about the memory limit that a member needs, with settings to paste."""

from collections.abc import Iterator, Sequence

from miniet.memory.components import GoComponent
from miniet.predict import MemoryLimit
from miniet.predict.limit import Situation
from miniet.releases import release_of
from miniet.report.document import Block, Command, Document, Paragraph
from miniet.report.sheet import Column, Scale, Sheet
from miniet.units import MIB, counted, size

STREAMED = ", or by RangeStream"
_NAMES = {
    Situation.LOAD: "under its load",
    Situation.RESTART: "at a restart, when it reads its log back",
    Situation.DEFRAGMENTATION: "at a defragmentation",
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
        f"It needs a container memory limit of {least}{limit.limit_bytes // MIB} MiB"
        f"{with_it}. Most is needed {what}."
    )


def releases_sheet(limits: Sequence[MemoryLimit]) -> Sheet:
    """Return a table of the memory that a member needs under several releases."""
    scale = Scale.of(limit.limit_bytes for limit in limits).whole()
    rows = []
    for limit in limits:
        live = {need.situation: need.live_bytes for need in limit.needs}
        cells = (live[Situation.RESTART], live[Situation.LOAD], limit.limit_bytes)
        rows.append([f"etcd {limit.profile}", *map(scale.cell, cells)])
    return Sheet(
        title=f"Memory that these files need, {scale.unit}",
        columns=[
            Column(name="under", is_text=True),
            Column(name="at a start", group="live in Go"),
            Column(name="running", group="live in Go"),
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
        title=f"What the kernel cannot take back, {scale.unit}",
        columns=[Column(name="when", is_text=True), Column(name="live in Go")],
        rows=[
            [_name(need.situation, listing_clients), scale.cell(need.live_bytes)]
            for need in limit.needs
        ],
    )


def _name(situation: Situation, listing_clients: int) -> str:
    if situation is Situation.LISTING:
        clients = counted(listing_clients, "client")
        verb = "lists" if listing_clients == 1 else "list"
        return f"when {clients} {verb} everything at once"
    return _NAMES[situation]


def _remarks(limit: MemoryLimit) -> Iterator[str]:
    if limit.compacting_saved_bytes:
        yield (
            f"{size(limit.compacting_saved_bytes)} less if you always compact before "
            "you defragment."
        )
    if limit.paging_saved_bytes:
        streams = release_of(limit.profile).streams_ranges
        yield (
            f"{size(limit.paging_saved_bytes)} less if the clients read their lists in "
            f"pages, with a limit of some hundred keys{STREAMED if streams else ''}."
        )
    for saving in limit.savings:
        flags = " ".join(f"--{name}={value}" for name, value in saving.flags.items())
        yield (
            f"{size(saving.saved_bytes)} less with {flags}, once new entries have "
            "pushed the old ones out of the log. A follower that falls further behind "
            "is sent the whole database."
        )
    if limit.go_limit_bytes is not None:
        yield (
            f"Without GOMEMLIMIT the limit must be {size(limit.without_go_limit_bytes)}"
            ": Go then lets its heap double before it collects garbage."
        )
    yield (
        f"The backend's file ({size(limit.file_bytes)}) is read through the page "
        "cache. That counts in a container, too, but the kernel takes it back before "
        "it kills. Where little is left for it, starts, defragmentations and large "
        "reads wait for the disk: a limit larger by the size of the file avoids that."
    )
    if limit.longest_log is not None:
        yield (
            "The raft log is still growing: if its next entries are as large as the "
            f"present ones, it comes to {size(limit.longest_log.live_bytes)} live "
            "under its load. Ask again then."
        )
    if limit.unknown:
        names = ", ".join(GoComponent(key).label for key in limit.unknown)
        yield f"Not known, and not in these figures: {names}."
