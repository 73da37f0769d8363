"""Each shortcut gives the same results as the plain path or the model.

A shortcut is a path that runs only beyond a size or a count. `test_inventory.py` lists
those of `mvcc`, `backend`, `lease` and `watch`, each with its threshold and property.

No test here patches a constant, so all of them run on the compiled build. The quick
ones lower the step size; `test_full_steps.py` repeats them with the server's.
"""

import pytest

pytest.register_assert_rewrite("tests.property.shortcuts.member")
