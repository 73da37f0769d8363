"""Lists and finds the records of the bucket `key` by revision, without their values."""

from miniet.backend.read_tx import Reader
from miniet.common.schema import KEY_BUCKET
from miniet.mvcc.revision import parse_revision_key, revision_key


def revisions(reader: Reader) -> list[tuple[int, int]]:
    """Return (main, sub) of each record, oldest first."""
    return [parse_revision_key(key)[:2] for key in reader.keys(KEY_BUCKET, b"")]


def record_keys(reader: Reader, revision: object) -> list[bytes]:
    """Return the backend keys of the records at `revision`.

    `revision` is a tuple (main, sub), or a main revision for all of its records.
    """
    match revision:
        case int(main):
            start, end = (main, 0), (main + 1, 0)
        case (int(main), int(sub)):
            start, end = (main, sub), (main, sub + 1)
        case _:
            raise TypeError(
                f"the backend is keyed by revision, not by {revision!r:.80}; the "
                "keyIndex has the revisions of each key"
            )
    if not all(0 <= number < 2**63 for number in start + end):
        return []
    keys = reader.keys(KEY_BUCKET, revision_key(*start), revision_key(*end))
    return list(map(bytes, keys))
