"""Each shortcut gives the same results as the plain path or the model.

A shortcut is a path that runs only beyond a size or a count. The docstring of each
property lists those that it covers, as `module (threshold): path`. A step is 1,024
items or 2 MiB. Those of the encodings are in `unit/mvcc/test_kv.py` and
`unit/watch/test_messages.py`.

No test here patches a constant, so all of them run on the compiled build. The quick
ones lower the step size; `test_full_steps.py` repeats them with the server's.

No property, because only the timing changes:
    mvcc/tree_index (a step): a replaced index is freed in batches.
    backend/defragment (_BATCHES_PER_SYNC): intermediate syncs.
    backend/files (_LARGE_FILE_BYTES): a thread closes the replaced file.
    backend/mapped_file (_PRELOAD_CHUNK_BYTES): the file is preloaded in chunks.
    backend/tree_file (_GAP_PAGES): read-ahead skips a gap.
    watch/outbox (half full): the step of a write ends early.

No property, because an error limit has no plain path:
    backend/tree_file (DAMAGES_MAX): further damaged pages are only counted.
    backend/tree_file (_RETRIES_MAX): reading a changing file fails.
"""

import pytest

pytest.register_assert_rewrite("tests.property.shortcuts.member")
