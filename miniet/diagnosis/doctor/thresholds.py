"""The doctor's reporting thresholds, each with the reason for its value.

A constant that only one estimate uses is defined in that estimate's module. For
constants of etcd and Go, see `predict.calibration`.
"""

from miniet.common.units import KIB, MIB

NAMES_SHOWN = 3
"""The maximum number of keys, clients or requests that one sentence lists."""

# When a part of the ledger is reported as a finding

FLOOR_BYTES = 4 * MIB
"""The live heap of an empty etcd. Nobody changes a flag to save less than this."""
LIVE_BYTES_MIN = 28 * MIB
"""The RSS of an empty etcd. A smaller part of the ledger is never a finding."""
RESIDENT_SHARE_MIN = 0.15
"""A part of the ledger that accounts for a smaller share of RSS is not a finding."""
LOG_BYTES_MIN = 48 * MIB
"""A smaller raft log is normal: kubeadm's 15,000 entries of 3 KiB take this much."""
HEALTHY_LOG_BYTES = 256 * MIB
"""A raft log that is repeatedly truncated before it reaches this size is normal:
100,000 entries of 2.5 KiB take about this much."""
FILLING_SHARE = 0.1
"""A raft log that is predicted to outgrow the memory limit becomes a finding once it
takes this share of the limit. Before that it gets only a note, because there is still
time to see whether the writes continue. A burst of writes during an installation stays
below this share."""
CONTINUING_SHARE = 0.5
"""A burst has ended once the mean size of the newest 100 entries falls below this share
of the recent mean. A large write that recurs within 100 entries counts as a continuing
load."""
HOT_SHARE = 0.3
"""The report names a key or prefix that accounts for this share of the raft log."""
LARGE_VALUE_BYTES = 100 * KIB
"""A value this large gets a note. It equals about 50 typical Kubernetes objects."""
POSSIBLE_WEIGHT = 0.6
"""Findings are ranked by size. If a finding's confidence is only "possible", its size
is an upper bound, so the ranking multiplies it by this factor."""

# The database

WASTE_BYTES_MIN = 32 * MIB
"""Old revisions or free pages below this size are not worth a defragmentation, which
blocks the member."""
WASTE_SHARE = 0.5
"""Report history or free pages only if they take this share of the database. etcd's own
fragmentation alert fires at the same share."""
QUOTA_SHARE = 0.8
"""Report a backend at this share of its quota. etcd's own quota alert fires at 95 %,
which leaves no time to compact."""
ROOMY_SHARE = 0.64
"""A remedy must bring the backend below this share of its quota, to leave it room."""

# Heap that is not attributed to any part of the ledger

NOISE_BYTES = 32 * MIB
"""Unattributed heap below this size may be an error of the model or of sampling."""
NOISE_SHARE = 0.15
"""Unattributed memory below this share of the heap may be an estimation error. When
the live heap was estimated from Go's heap goal, it was off by up to 13 %."""
SUSPECT_SHARE = 0.5
"""A part of the ledger is suspected of causing unexplained heap or a spike only if it
could account for this share of it."""
CLOSE_FACTOR = 4
"""Decides whether to attribute unexplained heap to its only possible cause, without
direct evidence. The most that the cause could hold must be within this multiple of the
unexplained heap. A looser match may be chance."""
UNEXPLAINED_BYTES_MIN = 40 * MIB
"""Unexplained memory with no suspected cause is reported only from this size. The value
exceeds `NOISE_BYTES`, so that an estimation error alone is never a finding."""
UNEXPLAINED_SHARE = 0.2
"""Unexplained memory with no suspected cause is reported only from this share of the
total. The value exceeds `NOISE_SHARE`, so that an estimation error alone is never a
finding."""

# Spikes and growth

SPIKE_BYTES_MIN = 48 * MIB
"""The smallest heap spike to report. Ordinary startups and bursts of small writes stay
below this."""
IDLE_SHARE = 0.25
"""Report garbage and freed heap from a spike only if they reach this share of RSS."""
PAST_SPIKE_BYTES_MIN = 256 * MIB
"""Report a spike whose memory Go has returned to the OS only from this size. It matters
only if it could reach a memory limit."""
RISE_BYTES_MIN = 64 * MIB
"""The smallest rise to report. On a healthy member, garbage changes RSS by less than
this between two samples."""
PEAK_RATIO = 1.5
"""RSS must reach this multiple of its usual value to count as a peak. Under steady
load, garbage collection changes RSS by a smaller factor."""
GROWTH_RATIO = 1.2
"""Memory must rise by this factor to count as growth. It is below `PEAK_RATIO`, because
growth must also persist, which separates it from noise."""
GROWTH_S_MIN = 60
"""A rise that lasts less than this is a spike, not growth, even if it is steady."""
SUDDEN_S = 900
"""A rise within this time is a spike: an operator cannot react to an alert in time."""
SOON_S = 7 * 86400
"""A problem that is forecast within a week cannot wait for the next maintenance
window."""
EXTRAPOLATION_MAX = 20
"""Extrapolate a trend to at most this multiple of the observed period."""
CAUSE_SHARE = 0.35
"""A cause must explain at least this share of a memory rise. Both the cause's live
bytes and the garbage that Go allows for them count."""
UNUSUAL_FACTOR = 3
"""Ordinary traffic stays below this multiple of its mean since startup."""
RECENT_S = 600
"""An operation that runs at least this often may well have been in the heap at the last
garbage collection, which Go runs at least every two minutes."""

# Signs of operations

LARGE_RESPONSE_BYTES = 4 * MIB
"""A larger response has many keys: a single value is limited to 1.5 MiB by default."""
LARGE_MEAN_BYTES = 64 * KIB
"""Most calls return one key, so a mean this high implies some large responses."""
STUCK_RANGES = 4
"""This many concurrent Range calls suggest large reads. Small reads take a millisecond,
so a scrape seldom sees this many in progress."""
BACKLOG_EVENTS = 100
"""This many pending watch events indicate a client that does not read. A stream's
channel holds 128 responses, and a client that is merely busy leaves only a few."""
QUEUED_RESPONSES = 500
"""This many encoded responses in the heap indicate clients that do not read them,
because only a few calls run concurrently."""
BATCHED_SHARE = 0.1
"""Assume that watchers had to catch up only if this share of events was sent in
batches. Transactions and expiring leases also produce some batches."""
FAN_OUT_MIN = 10
"""The watch events per write that count as fan-out. Fewer are normal: Kubernetes has
one event for each API server."""

# Limits

LIMIT_SHARE = 0.85
"""If usage is above this share of a limit, one ordinary burst can reach the limit."""
CACHE_BYTES_MIN = 128 * MIB
"""Report page cache outside RSS only from this size, which is that of two WAL files.
Less is expected, because etcd is always writing one WAL file."""
JUST_RESTARTED_S = 3600
"""A restart counts as recent for this many seconds. It leaves the WAL in the page cache
and resets the metrics, and neither effect should cause a finding."""
PINNED_BYTES_MIN = 256 * MIB
"""Report data files on tmpfs or in locked pages only from this size. Less is expected:
even an empty member has two preallocated WAL files."""
CACHE_RATIO = 2
"""If the working set is this multiple of RSS, `kubectl top` is misleading."""
GOGC_MIN = 25
"""Below this, Go collects over four times as often as by default."""
