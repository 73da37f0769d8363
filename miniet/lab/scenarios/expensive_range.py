"""`expensive-range`: how much memory do 1 to 8 concurrent reads of 100 MiB use?

etcd needs twice the size of a response while building it: the decoded key-value pairs
and the encoded response. keys_only also reads all values, then drops them. With a
limit, only the returned pairs use memory; count_only uses none.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from miniet.lab.charts import PREDICTED, bar_charts
from miniet.lab.figures import counts_of, has_stage, peak_growth, stage_of
from miniet.lab.machine import GIB, Need
from miniet.lab.runner import Findings, Lab
from miniet.lab.subject import Subject
from miniet.lab.target import Setup
from miniet.report.labels import stage_label
from miniet.report.run import Chart, Series, Stage, Table, Variant
from miniet.units import MIB, counted, rough_size, size

NAME = "expensive-range"
QUESTION = (
    "How much memory do concurrent range requests use, "
    "and what do keys_only, limit and count_only save?"
)
DISTURBS = ""
MEMBERS = 1

KEYS = 100
VALUE_BYTES = MIB
AT_ONCE = (1, 2, 4, 8)
LIMIT = 10
CLIENTS = 4
"""Clients at once for ranges with keys_only, limit or count_only."""
GO_TIMES = 2.0
"""Growth of Go's heap at its peak, over the size of the replies: 2.00 in etcd 3.4.23
and 3.5.1, measured with 1 to 8 clients."""
GO_KEYS_ONLY_MIB = 212
"""Growth of the heap of etcd 3.4.23 at its peak, measured with 4 clients at once that
read 100 keys of 1 MiB with keys_only; 350 in 3.5.1."""
GO_WHOLE_MIB = 803
"""The same growth with whole replies; 805 in 3.5.1."""

_LOADED = "loaded"
_BEFORE = "restarted"
_CHEAPER: Mapping[str, Mapping[str, Any]] = {
    "keys_only": {"keys_only": True},
    f"limit {LIMIT}": {"limit": LIMIT},
    "count_only": {"count_only": True},
}


def need(scale: float) -> Need:
    """Allow for log and backend, and for 8 replies at the server and at the clients."""
    return Need(
        memory_bytes=round(0.3 * GIB + 2.7 * GIB * scale),
        disk_bytes=round(0.3 * GIB + 0.3 * GIB * scale),
    )


def run(lab: Lab) -> None:
    # A small scale shrinks the values, so that the limit still selects few of the keys.
    keys = lab.scaled(KEYS, at_least=KEYS)
    value_bytes = min(VALUE_BYTES, lab.scaled(VALUE_BYTES))
    reply = keys * value_bytes
    for subject in lab.subjects([Setup("requests")]):
        pairs = ((subject.key(f"big-{n:04d}"), bytes(value_bytes)) for n in range(keys))
        subject.sample()  # the idle server
        subject.put_all(pairs, total=keys, in_flight=4)
        subject.stage(_LOADED)
        for name, count, options in _questions():
            if lab.is_own_server:
                # Memory that the last ranges left in the heap would hide the new peak.
                subject.restart()
                if count == AT_ONCE[0]:
                    subject.stage(_BEFORE, known=_known(reply), collect=True)
                else:  # the startup's garbage must not count as growth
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
    """Return the counts that follow from the load, which a real etcd does not show."""
    return {
        "raft_payload_bytes": reply,
        "range_response_bytes_max": reply if at_once else 0,
        "response_in_flight_bytes_max": at_once * reply,
    }


def _ask(subject: Subject, count: int, options: Mapping[str, Any]) -> None:
    """Let `count` clients read the range at once, after the peak was reset."""
    first, end = subject.key("big-"), subject.key("big.")
    clients = [subject.connect() for _ in range(count)]
    for client in clients:
        client.range(first, limit=1, count_only=True)  # opens the connection
    subject.read(new_peak=True)
    futures = [client.begin_range(first, end, **options) for client in clients]
    for client, future in zip(clients, futures, strict=True):
        client.result(future)


def explain(variants: Sequence[Variant]) -> Findings:
    """Compare the peaks with the size of the reply."""
    (variant,) = variants
    return Findings(
        verdict=[*_growth(variant), *_cheaper(variant)],
        tables=[_peaks(variant)],
        charts=_chart(variant),
    )


def _chart(variant: Variant) -> list[Chart]:
    base = _base(variant)
    reply = counts_of(variant, _LOADED).put_bytes_total
    names, peaks, in_etcd = [], [], []
    for name, count, options in _questions():
        names.append(stage_label(name))
        peaks.append(_above(base, stage_of(variant, name)))
        is_predicted = not options and base.capture.go is None
        in_etcd.append(round(GO_TIMES * count * reply) if is_predicted else None)
    return bar_charts(
        f"Peak RSS growth during concurrent range requests over {size(reply)}",
        names,
        [
            Series(f"{base.capture.product}, measured", tuple(peaks), part="ranges"),
            Series(PREDICTED, tuple(in_etcd), is_predicted=True),
        ],
    )


def _growth(variant: Variant) -> Iterator[str]:
    """Say how much the replies added to the peak, and how much Go would need."""
    base = _base(variant)
    reply = counts_of(variant, _LOADED).put_bytes_total
    peaks = [(n, _above(base, stage_of(variant, _whole(n)))) for n in AT_ONCE]
    seen = [(count, peak) for count, peak in peaks if peak is not None]
    if len(seen) > 1:
        (few, alone), (most, together) = seen[0], seen[-1]
        each = (together - alone) / (most - few)
        yield (
            f"With a {size(reply)} response, the peak RSS of {base.capture.product} "
            f"rises by {size(alone)} for {counted(few, 'client')} and by "
            f"{size(together)} for {most} concurrent clients. Each additional client "
            f"costs {size(each)}, {each / reply:.1f} times the response size."
        )
    if base.capture.go is None:
        most = AT_ONCE[-1]
        yield (
            f"etcd needs {GO_TIMES:.0f} times the response size, because it holds "
            "both the decoded key-value pairs and the encoded response: about "
            f"{rough_size(GO_TIMES * most * reply)} for {counted(most, 'client')}."
        )


def _cheaper(variant: Variant) -> Iterator[str]:
    """Say what keys_only, limit and count_only save, by the peak and the bytes read."""
    base = _base(variant)
    whole = _above(base, stage_of(variant, _whole(CLIENTS)))
    for stage in variant.stages:
        name = stage.name.removeprefix(f"{CLIENTS} at once, ")
        if name not in _CHEAPER:
            continue
        peak = _above(base, stage)
        words = []
        if peak is not None and whole:
            words.append(
                f"raises peak RSS by {size(peak)} ({peak / whole:.0%} of the increase "
                "for full responses)"
            )
        read = _read_bytes(stage)
        if read is not None:
            words.append(f"reads {size(read / CLIENTS)} of values for each client")
        if words:
            yield (
                f"With {counted(CLIENTS, 'concurrent client')}, a range request with "
                f"{name} {' and '.join(words)}."
            )
    if base.capture.go is None:
        yield from _keys_only_in_go(variant)


def _keys_only_in_go(variant: Variant) -> Iterator[str]:
    """Say what keys_only costs Go, if the server has read every value."""
    whole = _read_bytes(stage_of(variant, _whole(CLIENTS)))
    read = _read_bytes(stage_of(variant, f"{CLIENTS} at once, keys_only"))
    if whole and read and read > 0.9 * whole:
        yield (
            "keys_only shrinks the response but still reads every value. miniet skips "
            "values in place, whereas etcd copies them first: with "
            f"{counted(CLIENTS, 'client')} and a 100 MiB range, the heap of etcd "
            f"3.4.23 grew by {GO_KEYS_ONLY_MIB} MiB, "
            f"{GO_KEYS_ONLY_MIB / GO_WHOLE_MIB:.0%} of its growth for full responses."
        )


def _peaks(variant: Variant) -> Table:
    base = _base(variant)
    rows: list[tuple[str | int | float, ...]] = []
    for stage in variant.stages:
        if stage.name in (_LOADED, _BEFORE):
            continue
        peak, read = _above(base, stage), _read_bytes(stage)
        rows.append(
            (
                stage_label(stage.name),
                "-" if peak is None else round(peak / MIB),
                "-" if read is None else round(read / MIB),
                round(stage.capture.counts.response_in_flight_bytes_max / MIB),
            )
        )
    return Table(
        title="Memory usage of range requests",
        columns=("requests", "RSS growth, MiB", "values read, MiB", "in flight, MiB"),
        rows=tuple(rows),
        note="RSS growth: peak RSS minus the RSS before the requests. In flight: peak "
        "total size of concurrent responses.",
    )


def _whole(count: int) -> str:
    return f"{count} at once"


def _base(variant: Variant) -> Stage:
    """Return the stage that peaks are compared with."""
    return stage_of(variant, _BEFORE if has_stage(variant, _BEFORE) else _LOADED)


def _above(base: Stage, stage: Stage) -> int | None:
    """Return how far RSS rose above that of the base stage; None if not known."""
    return peak_growth(base.capture, stage.capture)


def _read_bytes(stage: Stage) -> int | None:
    """Return how many bytes were read from the backend; None if not known."""
    capture = stage.capture
    unseen = "backend_read_bytes" in capture.unseen
    return None if unseen else capture.counts.backend_read_bytes
