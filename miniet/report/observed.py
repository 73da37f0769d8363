"""Write what a cluster's traffic makes a member hold, seen by a learner of it."""

from dataclasses import replace

from miniet.memory.capture import Capture
from miniet.memory.prefix_table import PrefixTable
from miniet.predict.prediction import Prediction
from miniet.report.costs import component_sheet, process_of_go_sheet
from miniet.report.doctor_page import most_held
from miniet.report.document import Block, Document, Heading, Paragraph
from miniet.report.held import held_sheet
from miniet.report.prefixes import keys_page
from miniet.units import counted, duration, number, size


def observed_page(
    first: Capture,
    capture: Capture,
    prediction: Prediction,
    keys: PrefixTable | None = None,
    *,
    where: str,
) -> Document:
    """Return a page on the member that a cluster's traffic makes.

    Args:
        first: the capture when the learner had caught up; traffic is counted from then.
        keys: what fills the member, by prefix; None: not counted yet.
        where: the endpoint, as the user gave it.
    """
    # The process is miniet's, but the question is about a Go etcd with its contents.
    contents = replace(capture, process=None, product=f"etcd {capture.profile}")
    blocks: list[Block] = [
        Paragraph(most_held(contents, prediction)),
        Paragraph(_traffic(first, capture)),
        held_sheet(contents),
        component_sheet(contents, prediction),
    ]
    if keys is not None:
        page = keys_page(keys, title="", profile=capture.profile)
        blocks += [Heading("Which keys it is"), *page.blocks]
    blocks.append(process_of_go_sheet(contents, prediction))
    return Document(f"A member of {where}, etcd {capture.profile}", blocks)


def _traffic(first: Capture, capture: Capture) -> str:
    """Say how much came since `first`, and what the raft log does not have."""
    seconds = capture.time_s - first.time_s
    entries = capture.counts.raft_last_index - first.counts.raft_last_index
    put_bytes = capture.counts.put_bytes_total - first.counts.put_bytes_total
    came = (
        f"In {duration(seconds)} came {counted(entries, 'log entry', 'log entries')} "
        f"with {size(put_bytes)} of keys and values: "
        f"{number(round(entries / seconds))} and {size(put_bytes / seconds)} a second. "
        if seconds > 0
        else ""
    )
    return (
        f"{came}The raft log has only what came since the learner joined; the other "
        "members also keep older entries."
    )
