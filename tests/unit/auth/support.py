"""An auth store over a backend in memory."""

from miniet.auth import Access, AuthStore, Identity, SimpleTokens
from miniet.clock import ManualClock
from miniet.common.schema import AUTH_BUCKET, AUTH_ROLES_BUCKET, AUTH_USERS_BUCKET
from tests.support.memory_backend import MemoryBackend


class AuthRig:
    """A store with what it is made of."""

    def __init__(self, backend: MemoryBackend | None = None) -> None:
        self.backend = MemoryBackend() if backend is None else backend
        self.clock = ManualClock()
        self.tokens = SimpleTokens(self.clock)
        self.store = AuthStore(self.backend, self.tokens)
        self.store.restore()
        self.access = Access(self.store)

    def enabled(self) -> AuthRig:
        """Switch authentication on, with the user that it needs."""
        self.store.add_user("root", b"hash", False)
        self.store.grant_role("root", "root")
        self.store.enable()
        return self

    def contents(self) -> dict[bytes, list[tuple[bytes, bytes]]]:
        """Return all that the backend has of users and roles."""
        return {
            bucket: [
                (bytes(key), bytes(value))
                for key, value in self.backend.batch_tx.range(bucket, b"")
            ]
            for bucket in (AUTH_BUCKET, AUTH_USERS_BUCKET, AUTH_ROLES_BUCKET)
        }

    def now(self, user: str) -> Identity:
        """Return the identity of a user as of this moment."""
        return Identity(user, self.store.revision)
