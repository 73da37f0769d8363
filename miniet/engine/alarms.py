"""`Alarms`: the active alarms as a set of (member, kind), stored in the backend."""

from collections.abc import Iterable
from typing import Final

from miniet.common.protowire import fields, signed64, varint
from miniet.common.schema import ALARM_BUCKET
from miniet.engine.ports import EngineBackend
from miniet.engine.requests import AlarmAction, AlarmRequest, AlarmType
from miniet.errors import DataError

_NAMES: Final = {int(kind): kind.name for kind in AlarmType}
_ENFORCED: Final = frozenset((int(AlarmType.NOSPACE), int(AlarmType.CORRUPT)))


class AlarmSet:
    """Tracks which alarms are raised; each is a member ID and a type such as NOSPACE.

    is_newly_raised: whether the last change of NOSPACE or CORRUPT since `reset` raised
        an alarm; see `Release.authorizes_during_alarms`. etcd does not store it.

    Memory: a pair of ints per alarm; there are only a few alarms.
    """

    def __init__(self) -> None:
        self._active: dict[tuple[int, int], None] = {}  # in the order of activation
        # The types of the active alarms, such as NOSPACE. Every write checks them, so
        # they are cached, and updated whenever `_active` changes.
        self._kinds: frozenset[int] = frozenset()
        self.is_newly_raised = False

    def reset(self, keys: Iterable[bytes | memoryview]) -> None:
        """Replace the alarms with those in the keys of the alarm bucket.

        Raises:
            DataError: a key is not an alarm.
        """
        try:
            self._active = {decode_alarm(key): None for key in keys}
        except ValueError as error:
            raise DataError(f"cannot read the stored alarms: {error}") from error
        self._kinds = frozenset(kind for _, kind in self._active)
        self.is_newly_raised = False

    def apply(self, request: AlarmRequest) -> list[tuple[int, int]]:
        """Apply an alarm request; return the alarms that it asked for or changed.

        As in etcd, the member need not exist. Activating or deactivating kind NONE does
        nothing.
        """
        if request.action == AlarmAction.GET:
            return self.matching(request.alarm)
        if request.alarm == AlarmType.NONE:
            return []
        changed = self._change(request, (request.member_id, request.alarm))
        before, self._kinds = self._kinds, frozenset(kind for _, kind in self._active)
        if self._kinds != before and request.alarm in _ENFORCED:
            self.is_newly_raised = self._kinds > before
        return changed

    def _change(
        self, request: AlarmRequest, alarm: tuple[int, int]
    ) -> list[tuple[int, int]]:
        if request.action == AlarmAction.ACTIVATE:
            self._active[alarm] = None
            return [alarm]
        if request.action == AlarmAction.DEACTIVATE and alarm in self._active:
            del self._active[alarm]
            return [alarm]
        return []

    def matching(self, kind: int) -> list[tuple[int, int]]:
        """Return the active alarms of this kind, or all active alarms for NONE."""
        return [alarm for alarm in self._active if kind in (AlarmType.NONE, alarm[1])]

    @property
    def is_any_up(self) -> bool:
        """Whether a NOSPACE or CORRUPT alarm is active."""
        return not self._kinds.isdisjoint(_ENFORCED)

    def is_up(self, kind: AlarmType) -> bool:
        """Return whether any member has an active alarm of this kind."""
        return kind in self._kinds


class Alarms(AlarmSet):
    """An `AlarmSet` that saves each change in the backend, so it survives a restart."""

    def __init__(self, backend: EngineBackend) -> None:
        super().__init__()
        self._backend = backend
        self.nospace_total = 0  # NOSPACE alarms raised since startup

    def restore(self) -> None:
        """Load the alarms from the backend, at startup or after a leader's snapshot.

        Raises:
            DataError: a key in the bucket is not an alarm.
        """
        self.reset(key for key, _ in self._backend.batch_tx.range(ALARM_BUCKET, b""))

    def _change(
        self, request: AlarmRequest, alarm: tuple[int, int]
    ) -> list[tuple[int, int]]:
        count = len(self._active)
        changed = super()._change(request, alarm)
        if len(self._active) > count:
            if request.alarm == AlarmType.NOSPACE:
                self.nospace_total += 1
            self._backend.batch_tx.put(ALARM_BUCKET, _encode(alarm), b"")
        elif len(self._active) < count:
            self._backend.batch_tx.delete(ALARM_BUCKET, _encode(alarm))
        return changed


def alarm_name(kind: int) -> str:
    """Return etcd's name for a kind of alarm, or its number if it has no name."""
    return _NAMES.get(kind, str(kind))


def _encode(alarm: tuple[int, int]) -> bytes:
    """Encode `etcdserverpb.AlarmMember` {memberID = 1, alarm = 2}; leave zeros out."""
    member_id, kind = alarm
    head = b"\x08" + varint(member_id) if member_id else b""
    return head + (b"\x10" + varint(kind) if kind else b"")


def decode_alarm(key: bytes | memoryview) -> tuple[int, int]:
    """Decode a key of the bucket as (member id, kind).

    Raises:
        ValueError: `key` is not an alarm.
    """
    values = dict(fields(key))
    member_id, kind = values.get(1, 0), values.get(2, 0)
    if not isinstance(member_id, int) or not isinstance(kind, int):
        raise ValueError(f"invalid alarm record: {bytes(key)!r}")
    # Enums are signed in protobuf, and unknown numbers are kept.
    return member_id, signed64(kind)
