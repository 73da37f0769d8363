"""Operations in flight: what they cost, how to recognize them, and their remedies.

Structures such as the key index hold memory at rest. An operation holds it only for a
moment, but Go's statistics describe the last garbage collection, and freed heap stays
in RSS for minutes. So the ledger, the search for a spike's cause and the findings all
check `OPERATIONS` before they blame a structure.
"""

from miniet.diagnosis.doctor.operations.maintenance import DEFRAGMENTATION
from miniet.diagnosis.doctor.operations.replication import SLOW_PEER, SNAPSHOT_SEND
from miniet.diagnosis.doctor.operations.responses import (
    DELETES,
    FAN_OUT,
    RANGES,
    UNREAD,
)

OPERATIONS = {
    operation.part: operation
    for operation in (
        UNREAD,
        DELETES,
        RANGES,
        FAN_OUT,
        SNAPSHOT_SEND,
        SLOW_PEER,
        DEFRAGMENTATION,
    )
}
"""The operations that use Go's heap. If the evidence is equal, an earlier one is the
likelier cause. A backup is not listed, because it uses only the page cache."""
