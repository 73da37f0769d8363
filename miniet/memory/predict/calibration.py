"""The model's constants, from etcd's sources or fitted to measured processes.

*source*: the constant follows from the sources of etcd or Go. *fit*: it was fitted to
the data in `benchmarks/data/`: etcd 3.4.23, 3.5.1, 3.5.33, 3.6.14 and 3.7.1, November
and December 2026, Linux x86-64, 2 cores. A constant with two values has them for
releases without and with `returns_write_buffers`.

Each fit was first found on all runs, then checked on the fitted half alone
(`benchmarks/prediction.py --fit`): its error there is within 0.3 points of the least
possible. The widths of the RSS bands were chosen on all runs. The benchmark prints the
errors of the fitted half and of the judged half separately.
"""

KIB = 1024
MIB = 1024 * KIB

# Live heap ------------------------------------------------------------------------

WAL_BYTES = 1_187_840
"""Source: the encoder's buffer of 1 MiB and a page writer of 132 KiB."""
FIXED_BYTES = 3_100 * KIB
"""Fit: live heap of an empty server without its WAL buffers; with them it is 4.1 MiB.
Residual 2 % over 224 runs."""
TREE_SHARE = (19 / 16, 25 / 16, 36 / 16)
"""Fit and source: size of the B-tree over size of its items, for keys that arrive in
random, mixed and ascending order (nodes half full)."""
CONNECTION_BYTES = (104_750, 39_800)
"""Fit: a connection: HTTP/2 state, a read buffer of 32 KiB, and a write buffer of
64 KiB unless the release gives it back (`Release.returns_write_buffers`); residual 1 %
(median)."""
STREAM_BYTES = 1_700
"""Fit: a watch stream without the channel of its responses; residual 1.5 %."""
HTTP_STREAM_BYTES = (3_600, 5_100)
"""Fit: the HTTP/2 stream of a watch stream; residual 1.5 %."""
KEY_WATCHER_BYTES = 294
"""Fit: a watcher of a key that others watch too; residual 2 %."""
WATCHED_KEY_BYTES = 171
"""Fit: additional memory for the first watcher of a key; residual 2 %."""
RANGE_WATCHER_BYTES = 593
"""Fit: a watcher of a range that no other watches, with its interval; residual 1 %."""
SWISS_MAP_ENTRY_BYTES = 33
"""Fit: additional memory for each map entry of a watcher since Go 1.24."""
CLOSED_BYTES = 1_250
"""Fit: memory that a closed connection or stream keeps: three goroutine descriptors."""
CANCELED_WATCHER_BYTES = 50
"""Fit: memory that a canceled watcher keeps, in maps that never shrink."""
FREE_PAGE_BYTES = 25
"""Fit: bbolt's free list and page map per free page; measured were 18 to 36 bytes."""
SEND_QUOTA_BYTES = 66 * KIB
"""Source: bytes that grpc encodes ahead for a stream whose client does not read."""
BLOCKED_RESPONSES = 4.0
"""Fit: encoded responses, with their copies, that a blocked stream holds if a response
is larger than `SEND_QUOTA_BYTES`."""
EVENT_COPIES = 1.3
"""Fit: copies of an event that several watchers wait for after they read history: 1 if
they read it in the same pass, up to 2.2 if not."""
PEER_BYTES = 5_900_000
"""Source: four channels of 4,096 messages per peer, with their buffers."""

# Heap in use and resident ---------------------------------------------------------

HEAP_MIN_BYTES = 4 * MIB
"""Source: no collection starts while the heap is below this x GOGC / 100."""
SPAN_SHARE = (1.0, 1.08, 1.6)
"""Fit: heap in use over live heap right after a collection."""
SPAN_BYTES = 1_300 * KIB
"""Fit: heap in use beyond `SPAN_SHARE` in an empty server."""
LOADED_SHARE = (0.78, 1.00, 1.25)
"""Fit: resident heap under load over the collector's goal, live x (1 + GOGC / 100)."""
LOADED_BYTES = 40 * MIB
"""Fit: most that small objects, spread over their spans, need beyond `LOADED_SHARE`."""
BURST_SHARE = (0.85, 1.15)
"""Fit: share of a burst that stays resident after it, low and likely. At the highest,
the heap has grown to the collector's goal for live heap and burst."""
QUIET_SHARE = (1.0, 1.16, 1.35)
"""Fit: resident heap over live heap after minutes of rest, when freed pages have been
given back."""
RUNTIME_SHARE = 0.034
"""Fit: size of the runtime's tables per byte of heap."""
RUNTIME_BYTES = (0.4 * MIB, 2.4 * MIB, 7.7 * MIB)
"""Fit: resident pages of Go's runtime in an empty server, without the program's."""
UNTOUCHED_BYTES = 1_600 * KIB
"""Fit: part of an empty server's live heap that was never written to, and so is not
resident: WAL buffers."""
UNTOUCHED_CONNECTION_BYTES = (64 * KIB, 32 * KIB)
"""Fit: part of a connection's buffers that was never written to, if it is quiet."""
STACK_BYTES = 700 * KIB
"""Fit: stacks of an empty server."""
CONNECTION_STACK_BYTES = (14_000, 9_800)
STREAM_STACK_BYTES = (17_500, 25_600)
"""Fit: stacks of the three goroutines of a connection or a stream; residual 8 %."""
FORCED_COLLECTION_S = 120.0
"""Source: the runtime forces a collection if the last one was this long ago."""
GIVEN_BACK_S = 300.0
"""Fit: rest after which Go has given freed pages back."""
COLLECTED_REST_S = 30.0
"""Fit: the same rest if a collection was forced from outside right before."""
SCAVENGED_COLLECTIONS = 16
"""Fit: number of collections under load until only `Go.kept_share` of the freed pages
is resident."""

# Allocations between collections --------------------------------------------------

PUT_COPIES = 7.0
"""Source: copies of a value that a put makes (HTTP/2 frames, message, request, entry,
WAL record, applied request, stored key-value). One or two of them are kept."""
CALL_BYTES = 4_000
"""Source: small objects allocated to handle one call and to apply its entry."""
WATCH_CALL_BYTES = 1_000
"""Fit: garbage from making a watcher."""
CONNECT_BYTES = 20_000
"""Fit: garbage from making a connection."""
NEW_WATCHER_BYTES = 250
"""Fit: memory per new watcher that is live while watchers are made, and freed soon
after."""
SEGMENT_BYTES = 64 * MIB
"""Source: size of a WAL segment."""
READ_COPIES = 2.0
"""Source: copies of a value that a range makes: it decodes the value, then encodes it
into the response."""

# Pages of the backend's file that are mapped in ------------------------------------

BATCH_S = 0.1
"""Source: time between two commits of the backend."""
BATCH_OPERATIONS = 10_000
"""Source: number of operations after which the backend commits before `BATCH_S`."""
REQUEST_S = 0.000_06
"""Fit: time for one request while many are in flight, without its puts."""
PUT_S = 0.000_01
"""Fit: time for one put of a request, without writing its bytes."""
WRITE_BYTES_PER_S = 120 * MIB
"""Fit: write speed for puts of large values."""
MEAN_BATCH_SHARE = 0.45
"""Fit: size of the mean batch over that of a batch under full load."""
FAULT_BYTES = 64 * KIB
"""Source: size of the pages that Linux maps in around a page that is touched."""


def puts_per_batch(put_bytes: float, per_txn: int = 1) -> float:
    """Estimate how many puts one commit of the backend has under full load."""
    put_s = REQUEST_S / per_txn + PUT_S + put_bytes / WRITE_BYTES_PER_S
    return max(1.0, min(BATCH_OPERATIONS, BATCH_S / put_s))
