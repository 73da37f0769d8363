"""The model's constants, from etcd's sources or fitted to measured processes.

*Source* marks a constant that follows from the source code of etcd or Go. *Fit* marks
one that was fitted to the data in `benchmarks/data/`: etcd 3.4.23, 3.5.1, 3.5.33,
3.6.14 and 3.7.1, November and December 2026, Linux x86-64, 2 cores. A tuple of three
values is (low, likely, high). Unless noted, a tuple of two is for releases without and
with `returns_write_buffers`.

Each constant was first fitted to all runs, then checked on the training half of the
runs alone (`benchmarks/prediction.py --fit`). Its error there is within 0.3 percentage
points of the minimum. The widths of the RSS bands were chosen on all runs. The
benchmark prints the errors of the training ("fitted") half and the test ("judged") half
separately.
"""

from miniet.common.units import KIB, MIB
from miniet.releases import BATCH_OPERATIONS, BATCH_S

# Live heap ------------------------------------------------------------------------

WAL_BYTES = 1_187_840
"""Source: the WAL encoder's buffer of 1 MiB and its page writer of 132 KiB."""
FIXED_BYTES = 3_100 * KIB
"""Fit: live heap of an empty server without its WAL buffers; with them it is 4.1 MiB.
Residual 2 % over 224 runs."""
TREE_SHARE = (19 / 16, 25 / 16, 36 / 16)
"""Fit and source: ratio of the B-tree's size to the size of its items, for keys
inserted in random, mixed and ascending order. Ascending order leaves the nodes half
full."""
CONNECTION_BYTES = (104_750, 39_800)
"""Fit: bytes per connection; median residual 1 %. This covers the HTTP/2 state, a read
buffer of 32 KiB, and a write buffer of 64 KiB unless the release frees it
(`Release.returns_write_buffers`)."""
STREAM_BYTES = 1_700
"""Fit: bytes per watch stream, excluding its response channel; residual 1.5 %."""
HTTP_STREAM_BYTES = (3_600, 5_100)
"""Fit: bytes of the HTTP/2 stream that carries a watch stream; residual 1.5 %."""
KEY_WATCHER_BYTES = 294
"""Fit: bytes per watcher of a key that already has a watcher; residual 2 %."""
WATCHED_KEY_BYTES = 171
"""Fit: additional memory for the first watcher of a key; residual 2 %."""
RANGE_WATCHER_BYTES = 593
"""Fit: bytes per watcher of a range that has no other watcher, including its interval;
residual 1 %."""
SWISS_MAP_ENTRY_BYTES = 33
"""Fit: extra bytes per entry in the maps that index watchers, with the map
implementation of Go 1.24 and later."""
CLOSED_BYTES = 1_250
"""Fit: memory that a closed connection or stream keeps: three goroutine descriptors."""
CANCELED_WATCHER_BYTES = 50
"""Fit: memory that a canceled watcher keeps, in maps that never shrink."""
FREE_PAGE_BYTES = 25
"""Fit: bytes per free page in bbolt's free list and page map; measured: 18 to 36."""
SEND_QUOTA_BYTES = 66 * KIB
"""Source: bytes that gRPC encodes in advance for a stream whose client does not
read."""
BLOCKED_RESPONSES = 4.0
"""Fit: number of encoded responses, including their copies, that a blocked stream holds
if a response is larger than `SEND_QUOTA_BYTES`."""
EVENT_COPIES = 1.3
"""Fit: mean number of copies of an unsent event that several slow watchers need.
Watchers that etcd syncs in the same pass share one copy. Watchers synced in different
passes hold up to 2.2 copies."""
PEER_BYTES = 5_900_000
"""Source: bytes per peer, for four channels of 4,096 messages and their buffers."""

# Heap in use and resident ---------------------------------------------------------

HEAP_MIN_BYTES = 4 * MIB
"""Source: no garbage collection starts while the heap is below this size times GOGC /
100."""
SPAN_SHARE = (1.0, 1.08, 1.6)
"""Fit: ratio of heap in use to live heap, right after a garbage collection."""
SPAN_BYTES = 1_300 * KIB
"""Fit: heap in use in an empty server, in addition to live heap x `SPAN_SHARE`."""
LOADED_SHARE = (0.78, 1.00, 1.25)
"""Fit: ratio of the resident heap under load to the heap goal, which is live heap x (1
+ GOGC / 100)."""
LOADED_BYTES = 40 * MIB
"""Fit: the most by which the resident heap under load exceeds heap goal x
`LOADED_SHARE`, in bytes. The excess arises when small objects are spread over many
spans."""
BURST_SHARE = (0.85, 1.15)
"""Fit: bytes that stay resident per byte of a brief allocation burst, as (low, likely).
The high estimate needs no factor: it is the heap goal that Go would set if the whole
burst were live."""
QUIET_SHARE = (1.0, 1.16, 1.35)
"""Fit: ratio of resident heap to live heap after minutes of idle time, when freed pages
have been returned to the OS."""
RUNTIME_SHARE = 0.034
"""Fit: size of the runtime's tables per byte of heap."""
RUNTIME_BYTES = (0.4 * MIB, 2.4 * MIB, 7.7 * MIB)
"""Fit: resident bytes of Go's runtime in an empty server, excluding the executable."""
UNTOUCHED_BYTES = 1_600 * KIB
"""Fit: bytes of an empty server's live heap that are never written to, and so are not
resident. They are WAL buffers."""
UNTOUCHED_CONNECTION_BYTES = (64 * KIB, 32 * KIB)
"""Fit: bytes of an idle connection's buffers that are never written to."""
STACK_BYTES = 700 * KIB
"""Fit: bytes of goroutine stacks in an empty server."""
CONNECTION_STACK_BYTES = (14_000, 9_800)
STREAM_STACK_BYTES = (17_500, 25_600)
"""Fit: stack bytes of the three goroutines of a stream; residual 8 %.
`CONNECTION_STACK_BYTES`, above, holds the stack bytes of the three goroutines of a
connection."""
FORCED_COLLECTION_S = 120.0
"""Source: Go's runtime forces a garbage collection after this many seconds without
one."""
GIVEN_BACK_S = 300.0
"""Fit: idle seconds after which Go has returned freed pages to the OS."""
COLLECTED_REST_S = 30.0
"""Fit: idle seconds after which Go has returned freed pages to the OS, if a garbage
collection was forced externally just before."""
SCAVENGED_COLLECTIONS = 16
"""Fit: how slowly Go returns freed pages to the OS under load. After this many garbage
collections, the fraction `Go.kept_share` of the freed pages is still resident."""

# Allocations between collections --------------------------------------------------

PUT_COPIES = 7.0
"""Source: copies of a value that a put makes (HTTP/2 frames, message, request, entry,
WAL record, applied request, stored key-value). One or two of them are kept."""
CALL_BYTES = 4_000
"""Source: bytes of small objects allocated to handle one call and apply its entry."""
WATCH_CALL_BYTES = 1_000
"""Fit: bytes of garbage from creating a watcher."""
CONNECT_BYTES = 20_000
"""Fit: bytes of garbage from opening a connection."""
NEW_WATCHER_BYTES = 250
"""Fit: temporary bytes per new watcher. They are live while watchers are being created,
and are freed soon after."""
READ_COPIES = 2.0
"""Source: copies of a value that a range request makes. It decodes the value, then
encodes it into the response."""

# Pages of the backend's file that are mapped in ------------------------------------

REQUEST_S = 0.000_06
"""Fit: seconds per request while many are in flight, excluding the request's puts."""
PUT_S = 0.000_01
"""Fit: seconds per put within a request, excluding the time to write its bytes."""
WRITE_BYTES_PER_S = 120 * MIB
"""Fit: write speed for puts of large values."""
MEAN_BATCH_SHARE = 0.45
"""Fit: mean number of puts per backend commit, as a fraction of the number under full
load (`puts_per_batch`)."""
FAULT_BYTES = 64 * KIB
"""Source: bytes that Linux maps in around a page on a page fault."""


def puts_per_batch(put_bytes: float, per_txn: int = 1) -> float:
    """Estimate how many puts one commit of the backend has under full load."""
    put_s = REQUEST_S / per_txn + PUT_S + put_bytes / WRITE_BYTES_PER_S
    return max(1.0, min(BATCH_OPERATIONS, BATCH_S / put_s))
