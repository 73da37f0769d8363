"""Sizes of etcd's records and structs that are the same in all releases, in bytes.

Sizes that differ between releases are fields of `miniet.releases.Release`.
"""

REVISION_BYTES = 16
"""One element of a generation's array of revisions."""
GENERATION_BYTES = 48
"""One element of a keyIndex's array of generations."""
KEY_INDEX_BYTES = 64
"""A keyIndex, without its key and its arrays."""
PAIR_BYTES = 14
"""The tags, lengths and revisions in an encoded key-value pair."""
RECORD_BYTES = 16 + 17 + PAIR_BYTES
"""What one revision takes in a page of the backend, besides its key and value: bbolt's
element header, the revision as the element's key, and `PAIR_BYTES`."""
PAGE_BYTES = 4096
"""One page of the backend's file."""
FILE_BYTES_MIN = 5 * PAGE_BYTES
"""A new member's backend file."""
