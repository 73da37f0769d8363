"""The sizes and shares from which the doctor reports something, each with its reason.

A factor of one estimate stands at the top of that estimate's module. For constants of
etcd and Go, see `predict.calibration`.
"""

from miniet.units import KIB, MIB

NAMES_SHOWN = 3
"""Keys, clients or requests that one sentence lists."""

# When a part is a finding

FLOOR_BYTES = 4 * MIB
"""The live heap of an empty etcd. Nobody changes a flag to save less than this."""
LIVE_BYTES_MIN = 28 * MIB
"""The RSS of an empty etcd. A smaller part is never a finding."""
RESIDENT_SHARE_MIN = 0.15
"""Nor is a part whose effect on RSS is a smaller share of the process."""
LOG_BYTES_MIN = 48 * MIB
"""A smaller raft log is normal: kubeadm's 15,000 entries of 3 KiB take this much."""
HEALTHY_LOG_BYTES = 256 * MIB
"""A raft log that is seen to cycle below this is normal: 100,000 entries of 2.5 KiB."""
FILLING_SHARE = 0.1
"""A raft log below this share of the memory limit leaves time to see whether the writes
continue, so its forecast is only a note. A burst at installation stays below it."""
CONTINUING_SHARE = 0.5
"""A burst has ended once the newest 100 entries fall below this share of the recent
mean. A large write that recurs within 100 entries keeps them above it."""
HOT_SHARE = 0.3
"""A key or prefix with this share of the raft log is worth naming as its writer."""
LARGE_VALUE_BYTES = 100 * KIB
"""About 50 typical Kubernetes objects. Such a value is worth a note."""
POSSIBLE_WEIGHT = 0.6
"""The size of a merely possible cause is an upper bound, so it ranks lower."""

# The database

WASTE_BYTES_MIN = 32 * MIB
"""Less history or fragmentation is not worth a blocking defragmentation."""
WASTE_SHARE = 0.5
"""The share of the file at which etcd's own fragmentation alert fires."""
QUOTA_SHARE = 0.8
"""etcd's own quota alert fires at 95 %, which leaves no time to compact."""
ROOMY_SHARE = 0.64
"""A remedy must bring the backend below this share of its quota, to leave it room."""

# Heap that no part claims

NOISE_BYTES = 32 * MIB
"""Less unclaimed heap may be the error of the model, or of a sampled profile."""
NOISE_SHARE = 0.15
"""The live heap derived from the collector's goal was up to 13 % off."""
SUSPECT_SHARE = 0.5
"""A part is a suspect only if it could hold this share of the memory in question."""
CLOSE_FACTOR = 4
"""A part that could hold more than this multiple of the heap fits only by chance."""
UNEXPLAINED_BYTES_MIN = 40 * MIB
"""Above `NOISE_BYTES`, so that the error of the model alone is never a finding."""
UNEXPLAINED_SHARE = 0.2
"""Above `NOISE_SHARE`, for the same reason."""

# Spikes and growth

SPIKE_BYTES_MIN = 48 * MIB
"""Ordinary startups and bursts of small writes stay below this."""
IDLE_SHARE = 0.25
"""With less of RSS left over from a spike, nobody would ask where it went."""
PAST_SPIKE_BYTES_MIN = 256 * MIB
"""A spike that Go has returned to the OS matters only if it could reach a limit."""
RISE_BYTES_MIN = 64 * MIB
"""The garbage of a healthy member moves its RSS by less between two samples."""
PEAK_RATIO = 1.5
"""Go's collections move the RSS of a member under steady load by a smaller factor."""
GROWTH_RATIO = 1.2
"""Growth must also persist, so a smaller factor is enough to tell it from noise."""
GROWTH_S_MIN = 60
"""A shorter rise is a spike, however even it is."""
SUDDEN_S = 900
"""A rise within this time is a spike: it outruns an alert and its operator."""
SOON_S = 7 * 86400
"""A forecast within a week cannot wait for the next maintenance window."""
EXTRAPOLATION_MAX = 20
"""A trend says little beyond this multiple of the period that shows it."""
CAUSE_SHARE = 0.35
"""The share of a rise that its cause must explain; garbage makes up half of it."""
UNUSUAL_FACTOR = 3
"""Ordinary traffic stays below this multiple of its mean since startup."""
RECENT_S = 600
"""Go collects every two minutes, so an operation that runs this often is likely
enough to have been in the heap at the last collection."""

# Signs of operations

LARGE_RESPONSE_BYTES = 4 * MIB
"""A larger response has many keys: a single value is limited to 1.5 MiB by default."""
LARGE_MEAN_BYTES = 64 * KIB
"""Most calls return one key, so a mean this high implies some large responses."""
STUCK_RANGES = 4
"""Small reads take a millisecond, so a scrape seldom meets this many in progress."""
BACKLOG_EVENTS = 100
"""A stream's channel holds 128 responses; a client that is only busy leaves a few."""
QUEUED_RESPONSES = 500
"""Few calls run at a time, so this many encoded responses wait for their clients."""
BATCHED_SHARE = 0.1
"""Transactions and expiring leases also put some events into shared responses."""
FAN_OUT_MIN = 10
"""Events per write. Kubernetes has one for each API server, so fewer are normal."""
BEHIND_ENTRIES = 5_000
"""The default catch-up entries. A follower that is further behind needs a snapshot."""

# Limits

LIMIT_SHARE = 0.85
"""Above this share of a limit, one ordinary burst can reach it."""
CACHE_BYTES_MIN = 128 * MIB
"""Page cache beyond RSS is reported from two WAL files on; one is always in use."""
JUST_RESTARTED_S = 3600
"""For this long after a restart, a cached WAL and reset metrics are no finding."""
PINNED_BYTES_MIN = 256 * MIB
"""An empty member has two preallocated WAL files, as whoever chose tmpfs knows."""
CACHE_RATIO = 2
"""A working set this far above RSS misleads whoever reads `kubectl top`."""
GOGC_MIN = 25
"""Below this, Go collects over four times as often as by default."""
