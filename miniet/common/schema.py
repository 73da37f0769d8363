"""Names in the backend's file: etcd's ten buckets and the well-known keys in them.

| bucket | key | value |
|---|---|---|
| `key` | revision, 17 bytes; a tombstone 18 | encoded `KeyValue` |
| `meta` | `consistent_index` | raft index, 8 bytes big-endian |
| | `scheduledCompactRev`, `finishedCompactRev` | revision, 17 bytes |
| | `term`, from etcd 3.5 on | raft term, 8 bytes big-endian |
| | `confState`, from etcd 3.5 on | JSON |
| | `storageVersion`, from etcd 3.6 on | text, as `3.6.0` |
| `lease` | lease id, 8 bytes big-endian | encoded lease record |
| `alarm` | encoded `AlarmMember` | empty |
| `members` | member id, hex without padding | JSON |
| `members_removed` | member id, hex without padding | `removed` |
| `cluster` | `clusterVersion` | text, as `3.4.0` |
| | `downgrade`, after a Downgrade call | JSON |
| `auth` | `authEnabled` | one byte, 0 or 1 |
| | `authRevision` | 8 bytes big-endian, 1 at first |
| `authUsers`, `authRoles` | name; see `name_key` | encoded user or role |

The backend does not interpret these keys, with one exception: `hash` leaves out the
consistent index, the term and the storage version, because they may differ between
members.

Source: etcd v3.4.9 mvcc/kvstore.go, etcdserver/api/membership/store.go,
lease/lessor.go, auth/store.go.
"""

from hashlib import sha256
from typing import Final

ALARM_BUCKET: Final = b"alarm"
AUTH_BUCKET: Final = b"auth"
AUTH_ROLES_BUCKET: Final = b"authRoles"
AUTH_USERS_BUCKET: Final = b"authUsers"
CLUSTER_BUCKET: Final = b"cluster"
KEY_BUCKET: Final = b"key"
LEASE_BUCKET: Final = b"lease"
MEMBERS_BUCKET: Final = b"members"
MEMBERS_REMOVED_BUCKET: Final = b"members_removed"
META_BUCKET: Final = b"meta"

BUCKETS: Final = (
    ALARM_BUCKET,
    AUTH_BUCKET,
    AUTH_ROLES_BUCKET,
    AUTH_USERS_BUCKET,
    CLUSTER_BUCKET,
    KEY_BUCKET,
    LEASE_BUCKET,
    MEMBERS_BUCKET,
    MEMBERS_REMOVED_BUCKET,
    META_BUCKET,
)
"""All buckets, in byte order of their names; every file has exactly these."""

CONSISTENT_INDEX_KEY: Final = b"consistent_index"
"""In `META_BUCKET`: index of the last raft entry that was applied to the file."""

TERM_KEY: Final = b"term"
"""In `META_BUCKET`: term of the last applied entry; written by etcd 3.5 and later."""

CONF_STATE_KEY: Final = b"confState"
"""In `META_BUCKET`: `{"voters":[1],"auto_leave":false}`, from etcd 3.5 on."""

SCHEDULED_COMPACT_KEY: Final = b"scheduledCompactRev"
"""In `META_BUCKET`: revision of the last compaction that was accepted."""

FINISHED_COMPACT_KEY: Final = b"finishedCompactRev"
"""In `META_BUCKET`: revision of the last compaction that has deleted its records."""

STORAGE_VERSION_KEY: Final = b"storageVersion"
"""In `META_BUCKET`: the storage schema's version, such as `3.6.0`; written by etcd 3.6
and later."""

CLUSTER_VERSION_KEY: Final = b"clusterVersion"
"""In `CLUSTER_BUCKET`: the cluster version, such as `3.4.0`."""

DOWNGRADE_KEY: Final = b"downgrade"
"""In `CLUSTER_BUCKET`: `{"target-version":"3.5.0","enabled":true}`."""

AUTH_REVISION_KEY: Final = b"authRevision"
"""In `AUTH_BUCKET`: etcd refuses to start from a file without this key."""

AUTH_ENABLED_KEY: Final = b"authEnabled"
"""In `AUTH_BUCKET`; if it is missing, authentication is off."""

KEY_BYTES_MAX: Final = 511
"""Maximum key length in any bucket, which is LMDB's limit.

Only the names of users and roles can exceed it. The server generates all other keys,
and they are short.
"""


NAME_BYTES_MAX: Final = 32_768
"""Longest user or role name: bbolt's key limit."""

_NAME_PREFIX_BYTES: Final = KEY_BYTES_MAX - 33


def name_key(name: bytes) -> bytes:
    """Return the backend key of a user or role.

    A name too long for LMDB is stored under its first 478 bytes, the byte 0xff (which
    UTF-8 never contains) and its SHA-256. The value always holds the full name.
    """
    if len(name) <= KEY_BYTES_MAX:
        return name
    return name[:_NAME_PREFIX_BYTES] + b"\xff" + sha256(name).digest()


def is_shortened(key: bytes) -> bool:
    """Return whether `name_key` derived this key from a longer name."""
    return len(key) == KEY_BYTES_MAX and key[_NAME_PREFIX_BYTES] == 0xFF
