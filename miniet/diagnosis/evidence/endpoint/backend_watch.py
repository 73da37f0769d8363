"""`BackendWatch`: decides how long a member can afford to keep a snapshot open.

While etcd sends a snapshot, it keeps a read transaction open on its backend. This can
harm the member in two ways:

- bbolt reuses no page that the snapshot can see. So writes use up the free pages and
  then grow the backend, until the member raises NOSPACE for the whole cluster.
- A defragmentation, or a write that enlarges the memory map, waits for the transaction
  to end, and blocks all reads and writes meanwhile.
"""

import time
from math import ceil

from miniet.client import ClientError, EtcdClient
from miniet.common.commands import command
from miniet.common.units import MIB, size
from miniet.memory.etcd_sizes import RECORD_BYTES
from miniet.probe.health import parse_alarms
from miniet.probe.pages import Pages
from miniet.releases import BATCH_S, MAX_REQUEST_BYTES

GROWTH_BYTES = 64 * MIB
"""The most that the backend may grow if no quota is at risk: the quota is disabled, or
NOSPACE is already raised."""
ROOMY_BYTES = 256 * MIB
"""With less room in the quota, the write rate is measured before the download."""
MEASURE_S = 1.0
ROOM_S = 8
"""The room must hold the writes of this many seconds. Half of it is left when the
download is cancelled, which can take a second. Meanwhile, a rewritten and compacted
value takes about four times its size, because bbolt copies its neighbors too."""
_PUT_BYTES = "etcd_debugging_mvcc_total_put_size_in_bytes"
_GIB = 1024 * MIB


class BackendWatch:
    """Follows a member's backend through `client`, which must not carry the snapshot.

    Args:
        quota_bytes: negative if the quota is disabled.
        has_no_space: whether a NOSPACE alarm is raised.

    start: the member's status before the snapshot.
    """

    def __init__(
        self, client: EtcdClient, quota_bytes: int, has_no_space: bool
    ) -> None:
        self._client, self._address = client, client.endpoint.address
        self._quota_bytes = quota_bytes
        self._is_at_risk = quota_bytes > 0 and not has_no_space
        self.start = start = client.status()
        if self._is_at_risk:
            self._size_max = max(start.dbSize, (start.dbSize + quota_bytes) // 2)
            # Writes fill the free pages before they grow the file. So also limit the
            # size in use, which warns earlier if a file near the quota is mostly free.
            in_use = start.dbSizeInUse
            self._in_use_max = max(in_use, (in_use + quota_bytes) // 2)
        else:
            room = _map_bytes(start.dbSize, quota_bytes) - start.dbSize
            self._size_max = start.dbSize + min(GROWTH_BYTES, room // 2)
            self._in_use_max = self._size_max

    def refusal(self, pages: Pages) -> str:
        """Return the reason not to start the download, or "" if it may start.

        Cancelling a download takes time. So refuse if the member's writes could use up
        its remaining quota in that time.
        """
        room = max(self._quota_bytes - self.start.dbSize, 0)
        if not self._is_at_risk or room >= ROOMY_BYTES:
            return ""
        if ROOM_S * (rate := self._written_bytes_per_s(pages)) <= room:
            return ""
        return (
            f"{self._address} has only {size(room)} left of its "
            f"{size(self._quota_bytes)} quota, and writes about {size(rate)} per "
            "second, so a snapshot could raise NOSPACE"
        )

    def _written_bytes_per_s(self, pages: Pages) -> float:
        before = pages.scrape().get(_PUT_BYTES)
        began_s, first = time.monotonic(), self._client.status().raftIndex
        time.sleep(MEASURE_S)
        after = pages.scrape().get(_PUT_BYTES)
        entries = max(self._client.status().raftIndex - first, 0)
        written: float = entries * MAX_REQUEST_BYTES
        if before is not None and after is not None and before <= after:
            written = min(written, after - before + entries * RECORD_BYTES)
        return written / (time.monotonic() - began_s)

    def problem(self) -> str:
        """Return why the download must end; empty if it may continue."""
        try:
            now = self._client.status()  # it reads the backend, and blocks with it
        except ClientError as error:
            return str(error)
        if now.header.member_id != self.start.header.member_id:
            return f"{self._address} now leads to another member"
        if now.dbSize <= self._size_max and now.dbSizeInUse <= self._in_use_max:
            return ""
        limit = (
            f"half of the room left in its {size(self._quota_bytes)} quota"
            if self._is_at_risk
            else f"{size(self._size_max - self.start.dbSize)} of new space"
        )
        return (
            f"writes to {self._address} have used {limit}, because etcd reuses a "
            "snapshot's pages only after sending it"
        )

    def aftermath(self) -> str:
        """Describe the backend's growth and any new NOSPACE alarm; may be empty."""
        time.sleep(3 * BATCH_S)  # pages become free two commits after the snapshot ends
        try:
            now = self._client.status()
        except ClientError:
            return ""
        changes = []
        if now.dbSize > self.start.dbSize:
            changes.append(
                f"the backend grew from {size(self.start.dbSize)} to "
                f"{size(now.dbSize)}, and etcd will reuse that space"
            )
        alarms = {alarm.kind for alarm in parse_alarms(now.errors)}
        if self._is_at_risk and "NOSPACE" in alarms:
            doctor = command("miniet", "doctor", str(self._client.endpoint))
            changes.append(f"NOSPACE is now raised, and `{doctor}` shows the fix")
        return "; ".join(changes)


def _map_bytes(backend_bytes: int, quota_bytes: int) -> int:
    """Return the least size that etcd's memory map of a backend can have."""
    wanted = max(backend_bytes + 1, quota_bytes + quota_bytes // 10)
    if quota_bytes < 0:
        wanted = max(wanted, 10 * _GIB)
    # bbolt doubles the map up to 1 GiB, and then adds 1 GiB at a time.
    return min(1 << (wanted - 1).bit_length(), ceil(wanted / _GIB) * _GIB)
