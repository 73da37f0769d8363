"""`expensive-range`: how much memory do 1 to 8 concurrent reads of 100 MiB use?

etcd needs twice the size of a response while building it: the decoded key-value pairs
and the encoded response. keys_only also reads all values, then drops them. With a
limit, only the returned pairs use memory; count_only uses none.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from miniet.common.units import MIB, size
from miniet.report.chart import Series
from miniet.tools.lab.charts import PREDICTED, bar_charts
from miniet.tools.lab.figures import (
    counts_of,
    has_stage,
    leaders,
    peak_growth,
    stage_of,
)
from miniet.tools.lab.labels import stage_label
from miniet.tools.lab.machine import GIB, Need, stored_bytes
from miniet.tools.lab.run import Stage, Variant, captures_of
from miniet.tools.lab.runner import Findings, Lab
from miniet.tools.lab.subject import Subject
from miniet.tools.lab.tables import in_mib, table
from miniet.tools.lab.target import Setup

NAME = "expensive-range"
QUESTION = "How much memory do concurrent range requests use?"
DISTURBS = ""
MEMBERS = 1

KEYS = 100
VALUE_BYTES = MIB
AT_ONCE = (1, 2, 4, 8)
LIMIT = 10
CLIENTS = 4
"""The number of concurrent clients for ranges with keys_only, limit or count_only."""
GO_TIMES = 2.0
"""The peak growth of Go's heap, divided by the size of the responses.

It is 2.00 in etcd 3.4.23 and 3.5.1, measured with 1 to 8 clients.
"""

_LOADED = "loaded"
_BEFORE = "restarted"
_CHEAPER: Mapping[str, Mapping[str, Any]] = {
    "keys_only": {"keys_only": True},
    f"limit {LIMIT}": {"limit": LIMIT},
    "count_only": {"count_only": True},
}


def need(scale: float) -> Need:
    """Budget for the log, the backend, and 8 responses in both server and clients."""
    return Need(
        memory_bytes=round(0.3 * GIB + 2.7 * GIB * scale),
        disk_bytes=round(0.3 * GIB + 0.3 * GIB * scale),
        backend_bytes=stored_bytes(KEYS * scale, VALUE_BYTES),
    )


def run(lab: Lab) -> None:
    # A scale below 1 shrinks the values but keeps the number of keys, so that a range
    # with `limit` still returns only a small share of the keys.
    keys = lab.scaled(KEYS, at_least=KEYS)
    value_bytes = min(VALUE_BYTES, lab.scaled(VALUE_BYTES))
    reply = keys * value_bytes
    for subject in lab.subjects([Setup("requests")]):
        pairs = ((subject.key(f"big-{n:04d}"), bytes(value_bytes)) for n in range(keys))
        subject.sample()  # Capture the idle server as the baseline.
        subject.put_all(pairs, total=keys, in_flight=4)
        subject.stage(_LOADED)
        for name, count, options in _questions():
            if lab.is_own_server:
                # Restart, because memory that earlier ranges left in the heap would
                # hide the new peak.
                subject.restart()
                if count == AT_ONCE[0]:
                    subject.stage(_BEFORE, known=_known(reply), collect=True)
                # Collect the startup's garbage, so that it does not count as growth.
                else:
                    subject.read(collect=True)
            _ask(subject, count, options)
            subject.stage(name, known=_known(reply, 0 if options else count))


def _questions() -> Iterator[tuple[str, int, Mapping[str, Any]]]:
    """Yield the name of a stage, its number of clients, and their range options."""
    for count in AT_ONCE:
        yield _whole(count), count, {}
    for name, options in _CHEAPER.items():
        yield f"{CLIENTS} at once, {name}", CLIENTS, options


def _known(reply: int, at_once: int = 0) -> dict[str, int]:
    """Return the sizes that etcd does not report, computed from the workload.

    Args:
        reply: the size in bytes of a response with all keys.
        at_once: the number of concurrent range requests; 0 for none.
    """
    return {
        "raft_payload_bytes": reply,
        "range_response_bytes_max": reply if at_once else 0,
        "response_in_flight_bytes_max": at_once * reply,
    }


def _ask(subject: Subject, count: int, options: Mapping[str, Any]) -> None:
    """Reset the peak RSS, then have `count` clients read the range concurrently."""
    first, end = subject.key("big-"), subject.key("big.")
    clients = [subject.connect() for _ in range(count)]
    for client in clients:
        client.range(first, limit=1, count_only=True)  # opens the connection
    subject.read(new_peak=True)
    futures = [client.begin_range(first, end, **options) for client in clients]
    for client, future in zip(clients, futures, strict=True):
        client.result(future)


def explain(variants: Sequence[Variant]) -> Findings:
    """Compare the peaks with the size of the response."""
    (variant,) = leaders(variants)
    base = _base(variant).capture
    response = _response_bytes(variant)
    stages = [stage_of(variant, name) for name, _, _ in _questions()]
    names = [stage_label(stage.name) for stage in stages]
    peaks = tuple(peak_growth(base, stage.capture) for stage in stages)
    predicted = tuple(
        None if options else round(GO_TIMES * count * response)
        for _, count, options in _questions()
    )
    read = in_mib(_read_bytes(variant, stage) for stage in stages)
    results = table(
        f"Memory usage of range requests in MiB, for {size(response)} of values",
        {
            "requests": names,
            "peak RSS growth, measured": in_mib(peaks),
            "peak RSS growth, predicted": in_mib(predicted),
            **({} if None in read else {"values read, measured": read}),
        },
        "Responses that are sent quickly do not all overlap. Up to etcd 3.6, keys_only "
        "still reads every value.",
    )
    charts = bar_charts(
        f"Peak RSS growth during concurrent range requests over {size(response)}",
        names,
        [
            Series(f"{base.product}, measured", peaks, part="ranges"),
            Series(PREDICTED, predicted, is_predicted=True),
        ],
    )
    answer = _answer(peaks[len(AT_ONCE) - 1], response)
    return Findings(verdict=[answer], tables=[results], charts=charts)


def _response_bytes(variant: Variant) -> int:
    """Return the size of a response with all keys, in bytes.

    This is the number of bytes that the workload has put. An old etcd has no metric for
    that, so fall back to the size of the largest response.
    """
    before, loaded = captures_of(variant)[0].counts, counts_of(variant, _LOADED)
    written = loaded.put_bytes_total - before.put_bytes_total
    return written or counts_of(variant, _whole(1)).range_response_bytes_max


def _answer(peak: int | None, response: int) -> str:
    """Compare the peak at the highest concurrency with the size of the responses."""
    clients = AT_ONCE[-1]
    if peak is None:
        seen = "Measuring peak RSS needs the server's process on Linux; see --pid."
    else:
        seen = (
            f"With {clients} clients, RSS rose by {peak / (clients * response):.1f} "
            "times the size of their responses (measured)."
        )
    return (
        f"Each range request holds its whole response until it is sent. {seen} For "
        f"etcd, {GO_TIMES:.0f} times is predicted: it holds both the decoded key-value "
        "pairs and the encoded response."
    )


def _whole(count: int) -> str:
    return f"{count} at once"


def _base(variant: Variant) -> Stage:
    """Return the stage whose memory is the baseline for the ranges' peaks."""
    return stage_of(variant, _BEFORE if has_stage(variant, _BEFORE) else _LOADED)


def _read_bytes(variant: Variant, stage: Stage) -> int | None:
    """Return the bytes that a stage read from the backend; None for a real etcd."""
    after = stage.capture
    if "backend_read_bytes" in after.unseen:
        return None
    *_, before = (each for each in captures_of(variant) if each.time_s < after.time_s)
    return after.counts.backend_read_bytes - before.counts.backend_read_bytes
