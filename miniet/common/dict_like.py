"""`DictLike`: adds a dict's other read methods to a class with `keys` and `[]`."""

from abc import abstractmethod
from collections.abc import Iterator


class DictLike[Key, Value]:
    """A base class that derives iteration, `values` and `items` from `keys` and `[]`.

    Unlike `Mapping`, it does not define `get`, `==` or hashing.
    """

    __slots__ = ()

    def __iter__(self) -> Iterator[Key]:
        return iter(self.keys())

    def __reversed__(self) -> Iterator[Key]:
        return reversed(self.keys())

    @abstractmethod
    def __getitem__(self, key: Key) -> Value: ...

    @abstractmethod
    def keys(self) -> list[Key]:
        """Return the keys in a new list, so that a loop may change the structure."""

    def values(self) -> list[Value]:
        """Return the value of each key."""
        return [self[key] for key in self]

    def items(self) -> list[tuple[Key, Value]]:
        """Return each key with its value."""
        return [(key, self[key]) for key in self]
