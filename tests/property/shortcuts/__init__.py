"""Each shortcut gives the same results as the plain path or the model.

A shortcut is a code path that runs only above a size or count threshold. Each test's
docstring lists the shortcuts that it covers, as `module (threshold): behavior`. The
server splits long work into steps, and the "step size" is 1,024 items or 2 MiB. The
shortcuts of the encoders are tested in `unit/mvcc/test_kv.py` and
`unit/watch/test_messages.py`.

No test here patches a constant, so all of them run on the compiled build. The quick
tests lower the step size; `test_full_steps.py` repeats them with the real step size.

These shortcuts have no property test, because they change only the timing:
    mvcc/tree_index (step size): a replaced index is freed in batches.
    backend/defragment (_BATCHES_PER_SYNC): intermediate syncs.
    backend/files (_LARGE_FILE_BYTES): a thread closes the replaced file.
    backend/mapped_file (_PRELOAD_CHUNK_BYTES): the file is preloaded in chunks.
    backend/tree_file (_GAP_PAGES): read-ahead skips a gap.
    watch/outbox (half full): the step of a write ends early.

These error limits have no property test, because there is no plain path to compare:
    backend/tree_file (DAMAGES_MAX): further damaged pages are only counted.
    backend/tree_file (_RETRIES_MAX): reading a changing file fails.
"""

import pytest

pytest.register_assert_rewrite("tests.property.shortcuts.member")
