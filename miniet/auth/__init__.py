"""Authentication and role-based access to keys.

    token ──Tokens──► Identity(user, revision) ──Access──► allowed, or an error
                                                   ▲
    AuthStore: user ──► roles ──► permissions ──► KeyRanges to read, KeyRanges to write

Terms: a *permission* lets a role read or write one key, or a range of keys. The
*auth revision* counts changes to users and roles; it is unrelated to the key-value
store's revision. An *identity* is a user together with the auth revision at which the
server last validated the user's token. A write whose identity is older than the last
change is rejected when it is applied, so that all members make the same decision. The
role `root` has every permission.

Invariants: users and roles change only when a raft log entry is applied. A rejected
change has no effect. A range is allowed as a whole or not at all; results are never
filtered.

Memory: the merged key ranges of each user who has made a call since the last
change of users or roles, 56 bytes and the two keys per range; a record for each simple
token until it expires. Users and roles themselves stay in the backend, in etcd's
format, so etcd and miniet can restore them from each other's snapshots.

Differences from etcd: an unknown simple token fails immediately; etcd first waits
until the member has applied the entry whose index is in the token.

Source: etcd v3.6.14 server/auth/store.go, range_perm_cache.go, simple_token.go.
"""

from miniet.auth.access import Access
from miniet.auth.permissions import Permission
from miniet.auth.store import AuthStore
from miniet.auth.tokens import Identity, NoTokens, SimpleTokens, Tokens

__all__ = [
    "Access",
    "AuthStore",
    "Identity",
    "NoTokens",
    "Permission",
    "SimpleTokens",
    "Tokens",
]
