"""The names of the structures, which `miniet demo` and `miniet lab run` both accept."""

from collections.abc import Collection

_SYNONYMS = (
    ("raft-log", "raftLog"),
    ("key-index", "tree-index", "treeIndex"),
    ("backend", "boltdb"),
    ("watchers", "watcher"),
    ("range", "expensive-range", "expensive-request"),
)


def with_synonyms(names: Collection[str]) -> dict[str, str]:
    """Map every name that a user may type to the matching item of `names`."""
    accepted = {name: name for name in names}
    for synonyms in _SYNONYMS:
        for name in synonyms:
            if name in names:
                accepted |= dict.fromkeys(synonyms, name)
    return accepted
