"""Files that only their owner can read."""

import os
import stat

import pytest

from miniet.common.private_files import open_private, replace_private, write_private


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


@pytest.mark.parametrize("mode", ["w", "wb", "a", "x"])
def test_new_file_is_private_from_its_creation(tmp_path, monkeypatch, mode):
    monkeypatch.delattr(os, "fchmod")  # some file systems reject it
    with open_private(tmp_path / "new", mode):
        assert mode_of(tmp_path / "new") == 0o600


@pytest.mark.parametrize(("mode", "kept"), [("w", ""), ("a", "old text")])
@pytest.mark.parametrize("name", ["file", "link"])
def test_existing_file_is_private_before_the_first_write(tmp_path, name, mode, kept):
    path = tmp_path / "file"
    path.write_text("old text")
    path.chmod(0o666)
    (tmp_path / "link").symlink_to(path)
    with open_private(tmp_path / name, mode) as file:
        assert mode_of(path) == 0o600
        file.write("é")
    assert path.read_bytes() == f"{kept}é".encode()
    assert (tmp_path / "link").is_symlink()


def test_pipe_is_written_and_keeps_its_mode(tmp_path):
    os.mkfifo(path := tmp_path / "pipe")
    path.chmod(0o666)
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK)) as reader:
        write_private(path, "text")
        assert reader.read() == "text"
    assert mode_of(path) == 0o666


def test_file_that_cannot_be_made_private_is_unchanged(tmp_path, monkeypatch):
    def refuse(fd, mode):
        raise PermissionError(1, "Operation not permitted")

    path = tmp_path / "theirs"
    path.write_text("old text")
    monkeypatch.setattr(os, "fchmod", refuse)
    with pytest.raises(PermissionError, match=r"make the file private.*theirs"):
        write_private(path, "key names")
    assert path.read_text() == "old text"


def test_replacement_is_complete_and_synced_before_it_takes_effect(tmp_path):
    path, partial, synced = tmp_path / "file", tmp_path / "partial", []
    path.write_bytes(b"old")

    def sync(fd):
        synced.append((os.fstat(fd).st_size, path.read_bytes()))

    with replace_private(path, partial, sync) as file:
        file.write(b"newer")
    assert synced == [(5, b"old")]
    assert (path.read_bytes(), mode_of(path)) == (b"newer", 0o600)
    assert os.listdir(tmp_path) == ["file"]


def test_failed_replacement_leaves_only_the_old_file(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(b"old")
    with pytest.raises(OSError, match="full"), replace_private(path, tmp_path / "new"):
        raise OSError("full")
    assert (path.read_bytes(), os.listdir(tmp_path)) == (b"old", ["file"])
