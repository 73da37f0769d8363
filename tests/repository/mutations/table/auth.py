"""auth: key ranges, who may do what, tokens, users and roles; and where it is asked."""

from functools import partial

from tests.repository.mutations.mutation import Mutation

_UNIT = "tests/unit/auth/"
_WHO_MAY = "tests/conformance/api/test_who_may.py"

_permissions = partial(
    Mutation,
    file="miniet/auth/permissions.py",
    tests=(_UNIT + "test_permissions.py",),
)
_access = partial(
    Mutation, file="miniet/auth/access.py", tests=(_UNIT + "test_access.py",)
)
_store = partial(
    Mutation, file="miniet/auth/store.py", tests=(_UNIT + "test_store.py",)
)
_tokens = partial(
    Mutation, file="miniet/auth/tokens.py", tests=(_UNIT + "test_tokens.py",)
)
_authorization = partial(
    Mutation,
    file="miniet/engine/authorization.py",
    tests=("tests/unit/engine/test_authorization.py", _WHO_MAY),
)

_CHECK = "            access.check_{}(identity, operation.key{})\n"
_RANGE = ", operation.range_end"

MUTATIONS = (
    _permissions(
        name="auth/part-of-range",
        breaks="a range is allowed whose end is beyond the permission",
        old="key < last and end <= last",
        new="key < last",
    ),
    _permissions(
        name="auth/open-end",
        breaks="all keys from one on are allowed by a permission that ends",
        old="(end is not None and key < last",
        new="(end is None or key < last",
    ),
    _permissions(
        name="auth/gap",
        breaks="two permissions allow the keys between them",
        old="begin <= last:\n",
        new="begin <= last + b'b':\n",
    ),
    _permissions(
        name="auth/single-key",
        breaks="the permission for one key is for all that begin with it",
        old='range_end or key + b"\\x00"',
        new='range_end or key + b"\\xff"',
    ),
    _access(
        name="auth/write-by-read",
        breaks="who may read may write",
        old="writable = (PermissionType.WRITE,",
        new="writable = (PermissionType.READ, PermissionType.WRITE,",
    ),
    _access(
        name="auth/read-by-write",
        breaks="who may write may read",
        old="readable = (PermissionType.READ,",
        new="readable = (PermissionType.READ, PermissionType.WRITE,",
    ),
    _access(
        name="auth/old-identity",
        breaks="a write passes with permissions from before a change",
        old="if identity.revision < self._store.revision:",
        new="if identity.revision < self._store.revision - 1:",
    ),
    _access(
        name="auth/stale-rights",
        breaks="a revoked permission stays in force",
        old="            self._rights.clear()\n        rights =",
        new="        rights =",
    ),
    _access(
        name="auth/anybody-is-root",
        breaks="every user may do what only root may",
        old="            if role not in rights.roles and not rights.is_root:\n",
        new="            if not rights.roles:\n",
    ),
    _store(
        name="auth/lock-out-root",
        breaks="the last user who may manage can be deleted",
        old="self._refuse_locking_out(name == ROOT)\n        self._user",
        new="self._user",
    ),
    _store(
        name="auth/deleted-role-stays",
        breaks="users keep a role that is deleted, and get its successor's permissions",
        old="                user.roles.remove(name)\n                self._save_user",
        new="                self._save_user",
    ),
    _store(
        name="auth/password-keeps-tokens",
        breaks="who stole a token keeps it after the password changed",
        old="        self._save_user(user)\n        self._log_out(name)\n",
        new="        self._save_user(user)\n",
    ),
    _store(
        name="auth/revision-stands",
        breaks="a change of users does not count",
        old="self._save_revision(self.revision + 1)",
        new="self._save_revision(self.revision)",
    ),
    _store(
        name="auth/enable-without-root",
        breaks="authentication can be switched on with nobody to manage it",
        old="if ROOT not in root.roles:",
        new="if not root:",
    ),
    _tokens(
        name="auth/token-lives-on",
        breaks="a token never expires",
        old="        if expires_s <= now_s:\n            return None\n",
        new="",
    ),
    _tokens(
        name="auth/use-does-not-renew",
        breaks="a token in use expires",
        old="        self._tokens[token] = (user, now_s + self._ttl_s)\n",
        new="        self._tokens[token] = (user, expires_s)\n",
    ),
    _authorization(
        name="engine/put-reads-previous",
        breaks="prev_kv of a put shows a key that the user may not read",
        old="            if operation.prev_kv:\n" + "    " + _CHECK.format("read", ""),
        new="",
    ),
    _authorization(
        name="engine/put-on-foreign-lease",
        breaks="a key can be tied to a lease that its user may not revoke",
        old="                self.check_lease_writes(identity, operation.lease)\n",
        new="                pass\n",
    ),
    _authorization(
        name="engine/delete-reads-previous",
        breaks="prev_kv of a delete shows keys that the user may not read",
        old="            if operation.prev_kv:\n"
        + "    "
        + _CHECK.format("read", _RANGE),
        new="",
    ),
    _authorization(
        name="engine/compare-unread",
        breaks="a comparison tells what the value of an unreadable key is",
        old="access.check_read(identity, compare.key, compare.range_end)",
        new="pass",
    ),
    _authorization(
        name="engine/other-branch",
        breaks="the branch of a txn that does not run is not checked",
        old="for op in (*txn.success, *txn.failure):",
        new="for op in txn.success:",
    ),
    _authorization(
        name="engine/revoke-foreign-lease",
        breaks="keys can be deleted by way of their lease",
        old="            self.check_lease_writes(identity, request.lease_id)\n",
        new="            pass\n",
    ),
    Mutation(
        name="server/range-unchecked",
        breaks="everybody may read every key",
        file="miniet/server/services/kv.py",
        old="            self._check_read(call, query)\n",
        new="",
        tests=(_WHO_MAY,),
    ),
    Mutation(
        name="server/watch-unchecked",
        breaks="everybody may watch every key",
        file="miniet/server/services/watch.py",
        old="self._refusal(call, create) if self._auth.is_enabled else",
        new="",
        tests=(_WHO_MAY,),
    ),
    Mutation(
        name="server/compact-by-anybody",
        breaks="everybody may forget the history",
        file="miniet/server/services/kv.py",
        old="compactor, self.compact",
        new="self._callers.check_user, self.compact",
        tests=(_WHO_MAY,),
    ),
)
