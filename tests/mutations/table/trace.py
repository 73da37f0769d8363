"""trace: the table of keys, the summary, and the rules of the sampler."""

from functools import partial

from tests.mutations.mutation import Mutation

_summary = partial(Mutation, tests=("tests/memory/test_hidden_causes.py",))
_table = partial(Mutation, tests=("tests/unit/trace/test_key_table.py",))
_sampler = partial(
    Mutation,
    file="miniet/trace/sampler.py",
    tests=("tests/unit/trace/test_sampler.py",),
)
_fan_out = partial(
    Mutation,
    file="miniet/trace/etcd_growth.py",
    old="_FAN_OUT_SHARE * response_bytes",
    tests=("tests/unit/trace/test_etcd_growth.py",),
)

MUTATIONS = (
    _summary(
        name="trace/summary-half",
        breaks="a cause wins by default",
        file="miniet/trace/summary.py",
        old="if 2 * largest.rows.get(row, 0) >= rises[row]:",
        new="if True:",
    ),
    _summary(
        name="trace/summary-levels",
        breaks='the line "At most" is missing',
        file="miniet/trace/summary.py",
        old="_levels(result), estimate)",
        new="estimate)",
    ),
    _summary(
        name="trace/summary-grew-most",
        breaks='a row "grew most" below a larger backend',
        file="miniet/trace/summary.py",
        old="rises[row] > rises[FILE]",
        new="True",
    ),
    _summary(
        name="trace/summary-sequential",
        breaks="sequential reads count as concurrent",
        file="miniet/trace/responses.py",
        old="_Span(read, range_total + 0,",
        new="_Span(read, 0,",
    ),
    _summary(
        name="trace/summary-unread",
        breaks="unread responses do not add up",
        file="miniet/trace/responses.py",
        old="if is_open():",
        new="if False:",
    ),
    _summary(
        name="trace/summary-prev-kv",
        breaks="etcd loads no previous values",
        file="miniet/trace/responses.py",
        old="0) * prev_kv",
        new="0) * 0",
    ),
    _summary(
        name="trace/summary-json",
        breaks="the gateway costs etcd nothing",
        file="miniet/trace/etcd_growth.py",
        old="_JSON_COPIES * self.is_json",
        new="0",
    ),
    _summary(
        name="trace/summary-failed",
        breaks="the puts of failed txns count as stored",
        file="miniet/trace/stored.py",
        old="if has_all or self._has(key, revision):",
        new="if True:",
    ),
    _summary(
        name="trace/summary-old-values",
        breaks="the older values of rewritten keys are no history",
        file="miniet/trace/stored.py",
        old="old_bytes * weight // size_bytes",
        new="0",
    ),
    _table(
        name="trace/table-any-column",
        breaks="only the written bytes earn a row",
        file="miniet/trace/key_rows.py",
        old="max(self._shares(self._sums(entries)))",
        new="self._shares(self._sums(entries))[1]",
    ),
    _table(
        name="trace/table-groups",
        breaks="a busy prefix displaces a leak from the sample",
        file="miniet/trace/stored.py",
        old="similar_keys(keys, [weights], _GROUP_COUNT)",
        new="[range(len(keys))]",
    ),
    _table(
        name="trace/table-estimate",
        breaks="a sampled figure has no ~",
        file="miniet/trace/stored.py",
        old="history, self._is_estimate)",
        new="history)",
    ),
    _table(
        name="trace/table-heavy",
        breaks="a hot key is merged into its prefix",
        file="miniet/trace/key_tally.py",
        old="_HEAVY_SHARE = 0.04",
        new="_HEAVY_SHARE = 0.9",
    ),
    _table(
        name="trace/table-bounded",
        breaks="the tally keeps every key",
        file="miniet/trace/key_tally.py",
        old="if len(self._recent) >= _RECENT_MAX:",
        new="if False:",
    ),
    _table(
        name="trace/table-repeats",
        breaks="a prefix has one row for reads and one for writes",
        file="miniet/trace/key_rows.py",
        old="not _repeats(node, child)",
        new="True",
    ),
    _table(
        name="trace/table-long-names",
        breaks="a long name loses the part that differs",
        file="miniet/trace/key_table.py",
        old="max(shared, default=0)",
        new="0",
    ),
    _summary(
        name="trace/summary-revoked",
        breaks="revoked leases count as leaked",
        file="miniet/trace/causes.py",
        old="self._end.lease_count",
        new='self._new("leases")',
    ),
    _summary(
        name="trace/summary-keyed",
        breaks="the keys of one lease count for all",
        file="miniet/trace/causes.py",
        old='self._rise("keyed_lease_count", ',
        new="self._rise(",
    ),
    _sampler(
        name="trace/sampler-caller",
        breaks="the caller's memory causes samples",
        old="if server.is_idle and not server.has_own_process:",
        new="if False:",
    ),
    _sampler(
        name="trace/sampler-arriving",
        breaks="arriving data counts for a row",
        old="known_bytes += server.arriving_bytes()",
        new="pass",
    ),
    _sampler(
        name="trace/sampler-ebb",
        breaks="a free hides the next rise",
        old="if traced_bytes < self._ebb_bytes:",
        new="if False:",
    ),
    _sampler(
        name="trace/sampler-hidden",
        breaks="the caller hides a request by freeing it",
        old="hidden_bytes = self._hidden_bytes()",
        new="hidden_bytes = 0",
    ),
    _sampler(
        name="trace/sampler-views",
        breaks="freed events hide the views of a scan",
        old="if _WATCH in holders and Component.BACKEND in holders:",
        new="if False:",
    ),
    _sampler(
        name="trace/sampler-resize",
        breaks="a resized hash table is missed",
        old="if errors[c] and c not in holders:",
        new="if False:",
    ),
    _sampler(
        name="trace/sampler-own-process",
        breaks="an uncounted rise is in no row",
        old="sizes[holders[0]] += rise_bytes",
        new="pass",
    ),
    _sampler(
        name="trace/sampler-copied",
        breaks="copied values are in no row",
        old="offsets[_SERVER] += copied_bytes",
        new="pass",
    ),
    _sampler(
        name="trace/sampler-fall",
        breaks="a large free gets no sample",
        old="self._low_bytes = traced_bytes - _SPIKE_BYTES",
        new="self._low_bytes = -1",
    ),
    _sampler(
        name="trace/sampler-unsent",
        breaks="unsent responses count as freed",
        old="kept[_SERVER] = max(unsent_bytes, 0)",
        new="pass",
    ),
    _sampler(
        name="trace/sampler-idle",
        breaks="temporary objects outlive their requests",
        old="min(offsets[c], self._idle_offsets[c] + kept[c])",
        new="offsets[c]",
    ),
    _sampler(
        name="trace/sampler-streamed",
        breaks="events in a connection count for the caller",
        old="or server.streamed_total() != self._streamed_total",
        new="",
    ),
    _sampler(
        name="trace/sampler-stale",
        breaks="a tick never measures",
        old="(is_stale or peak",
        new="(peak",
    ),
    _sampler(
        name="trace/sampler-recent",
        breaks="each event gets a sample",
        old="self._recent |= events - {DEFRAGMENTATION, RESPONSE}",
        new="pass",
    ),
    _sampler(
        name="trace/sampler-remapped",
        breaks="the old file counts after a defragmentation",
        old="if DEFRAGMENTATION in events:  #",
        new="if False:  #",
    ),
    _fan_out(
        name="trace/fan-out-low",
        breaks="the estimate for a watch fan-out is ten times too low",
        new="_FAN_OUT_SHARE / 10 * response_bytes",
    ),
    _fan_out(
        name="trace/fan-out-high",
        breaks="the estimate for a watch fan-out is ten times too high",
        new="_FAN_OUT_SHARE * 10 * response_bytes",
    ),
)
