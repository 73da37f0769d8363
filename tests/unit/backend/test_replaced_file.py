"""Freeing a large file does not block the thread that has replaced it."""

import os
import threading
from queue import SimpleQueue

import pytest

from miniet.backend import files as files


@pytest.mark.patching
@pytest.mark.parametrize(("size", "is_at_once"), [(1 << 20, True), (1 << 30, False)])
def test_only_a_large_file_is_closed_on_a_thread(
    size, is_at_once, tmp_path, monkeypatch
):
    closers, close = SimpleQueue(), files.close_locked

    def note_thread(fd):
        close(fd)
        closers.put(threading.get_ident())

    monkeypatch.setattr(files, "close_locked", note_thread)
    fd = files.open_locked(tmp_path / "db", os.O_CREAT)
    os.ftruncate(fd, size)
    files.close_replaced(fd)
    assert (closers.get(timeout=30) == threading.get_ident()) == is_at_once
