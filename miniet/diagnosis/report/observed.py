"""The page of `miniet observe`, which joins a cluster as a learner.

It shows the observed member's memory ledger, then the data replicated to the learner.
"""

from dataclasses import replace

from miniet.common.units import duration, number, size
from miniet.diagnosis.doctor.ledger import Ledger
from miniet.diagnosis.doctor.parts import Part
from miniet.diagnosis.report.doctor_page import ledger_chart
from miniet.diagnosis.report.document import Block, Document, Heading, Paragraph
from miniet.diagnosis.report.held import held_sheet
from miniet.diagnosis.report.prefixes import keys_page
from miniet.memory.capture import Capture
from miniet.memory.predict.prediction import Prediction
from miniet.memory.prefix_table import PrefixTable


def observed_page(
    first: Capture,
    capture: Capture,
    prediction: Prediction,
    keys: PrefixTable | None = None,
    *,
    where: str,
    ledger: Ledger | None = None,
) -> Document:
    """Return the page for one refresh of `miniet observe`.

    Args:
        first: the learner's first capture; write rates are averaged since then.
        capture: the learner's current capture.
        prediction: ignored; `ledger` has replaced it.
        keys: usage by key prefix; None if not counted yet.
        where: the observed member's endpoint, as the user gave it.
        ledger: the observed member's memory breakdown; None if it could not be read.
            The learner's own breakdown cannot replace it, because the learner has no
            clients and lacks the older raft entries.
    """
    blocks: list[Block] = [Paragraph(_headline(ledger))]
    if ledger is not None and ledger.entries:
        blocks.append(ledger_chart(ledger))
    if capture.time_s > first.time_s:
        blocks.append(Paragraph(_write_rate(first, capture)))
    if keys is not None:
        page = keys_page(keys, title="", profile=capture.profile)
        blocks += [Heading("Usage by key prefix"), *page.blocks]
    blocks += [
        Heading("Data replicated to the learner"),
        held_sheet(replace(capture, process=None)),
        Paragraph(
            "The learner has no clients, and its raft log may lack entries from before "
            "it joined."
        ),
    ]
    return Document(f"Memory of {where}, etcd {capture.profile}", blocks)


def _headline(ledger: Ledger | None) -> str:
    for entry in ledger.entries if ledger else ():
        if entry.part is Part.UNEXPLAINED:
            return (
                f"{size(entry.size_bytes)} of the member's memory is unexplained; run "
                "`miniet doctor` for details."
            )
        if entry.part.is_live:
            label = entry.part.label
            return f"Largest live component: {label}, {size(entry.size_bytes)}."
    return "The member's memory usage could not be read; `miniet doctor` shows why."


def _write_rate(first: Capture, capture: Capture) -> str:
    seconds = capture.time_s - first.time_s
    entries = capture.counts.raft_last_index - first.counts.raft_last_index
    put_bytes = capture.counts.put_bytes_total - first.counts.put_bytes_total
    return (
        f"Write throughput over {duration(seconds)}: {number(entries / seconds)} raft "
        f"entries/s, {size(put_bytes / seconds)}/s of keys and values."
    )
