"""The calls that differ between Linux, macOS and Windows.

This module imports everywhere. Windows runs only the commands that neither serve nor
read etcd's data files; the others check `unsupported` first.
"""

import errno
import mmap
import os
import shutil
import socket
import struct
import sys
from contextlib import suppress
from functools import cache
from typing import Any
from weakref import WeakSet

try:
    import fcntl
    import resource
    import termios
except ImportError:
    IS_UNIX = False
else:
    IS_UNIX = True

EPHEMERAL_PORT_MIN = 32_768
"""The first ephemeral port. The OS uses these for connections and for binds to port
0."""
_LINUX_FLOCK = struct.Struct("hhqqi4x")
_MACOS_OPEN_MAX = 10_240
_MADV_POPULATE_READ = 22
_PR_SET_CHILD_SUBREAPER = 36
_SIOCOUTQ, _SIOCOUTQNSD = 0x5411, 0x894B
_SHARED_MEMORY = "/dev/shm"
_NOT_SUPPORTED = (
    errno.EINVAL,
    errno.ENOSYS,
    errno.ENOTSUP,
    errno.ENOTTY,
    errno.EOPNOTSUPP,
)


def unsupported(feature: str) -> str | None:
    """Return why a Unix-only feature cannot run here, or None if it can."""
    if IS_UNIX:
        return None
    return (
        f"{feature} requires Linux or macOS; on Windows, run miniet in WSL "
        "(`wsl --install`)"
    )


def _is_linux() -> bool:
    return sys.platform == "linux"


# ---- locks


def has_fake_files() -> bool:
    """Return whether pyfakefs is active."""
    return type(os).__module__.startswith("pyfakefs.")


def require_real_files(action: str, error_type: type[Exception]) -> None:
    """Raise an error if pyfakefs is active.

    Some calls bypass pyfakefs. If one gets a fake file's descriptor, it changes the
    real file that has the same number.
    """
    if has_fake_files():
        raise error_type(
            f"cannot {action} while pyfakefs is active; "
            "do it between fs.pause() and fs.resume()"
        )


def lock_file(fd: int) -> None:
    """Take an exclusive `flock`, as bbolt does; raise `BlockingIOError` if held."""
    fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)


def unlock_file(fd: int) -> None:
    """Release a `flock`, even if a forked child shares the descriptor."""
    fcntl.flock(fd, fcntl.LOCK_UN)


def lock_wal(fd: int) -> None:
    """Lock a WAL file as etcd does: an OFD lock on Linux, `flock` elsewhere."""
    if _has_ofd_locks():
        _ofd(fd, fcntl.F_OFD_SETLK, fcntl.F_WRLCK)
    else:
        lock_file(fd)


def unlock_wal(fd: int) -> None:
    """Release the lock of `lock_wal`."""
    if _has_ofd_locks():
        _ofd(fd, fcntl.F_OFD_SETLK, fcntl.F_UNLCK)
    else:
        unlock_file(fd)


def is_wal_locked(fd: int) -> bool | None:
    """Check a WAL lock without taking it; None if this system cannot do that."""
    if not _has_ofd_locks():
        return None
    return _ofd(fd, fcntl.F_OFD_GETLK, fcntl.F_WRLCK) != fcntl.F_UNLCK


def _has_ofd_locks() -> bool:
    # macOS defines the constants too, but with another `struct flock`.
    return IS_UNIX and _is_linux() and hasattr(fcntl, "F_OFD_SETLK")


def _ofd(fd: int, command: int, kind: int) -> int:
    whole_file = _LINUX_FLOCK.pack(kind, os.SEEK_SET, 0, 0, 0)
    return int(_LINUX_FLOCK.unpack(fcntl.fcntl(fd, command, whole_file))[0])


# ---- files


def sync_file(fd: int) -> None:
    """Wait until a file or directory would survive a power failure."""
    if not _full_sync(fd):
        os.fsync(fd)


def sync_data(fd: int) -> None:
    """Like `sync_file`, but timestamps may be lost."""
    if not _full_sync(fd):
        getattr(os, "fdatasync", os.fsync)(fd)


def _full_sync(fd: int) -> bool:
    """Flush the drive's cache, which `fsync` skips on macOS; False if unsupported."""
    command = getattr(fcntl, "F_FULLFSYNC", None)
    if command is None:
        return False
    try:
        fcntl.fcntl(fd, command)
    except OSError as error:
        if error.errno not in _NOT_SUPPORTED:
            raise
        return False
    return True


def reserve_space(fd: int, size_bytes: int) -> bool:
    """Allocate disk blocks for a file; False if unsupported."""
    if not hasattr(os, "posix_fallocate"):
        return False
    try:
        os.posix_fallocate(fd, 0, size_bytes)
    except OSError as error:
        if error.errno not in _NOT_SUPPORTED:
            raise
        return False
    return True


def read_ahead(fd: int, offset: int, size_bytes: int) -> None:
    """Hint that part of a file will be read soon."""
    if hasattr(os, "posix_fadvise"):
        os.posix_fadvise(fd, offset, size_bytes, os.POSIX_FADV_WILLNEED)


def memory_directory(size_bytes: int) -> str | None:
    """Return a RAM-backed directory with this much free space, if there is one."""
    if not os.access(_SHARED_MEMORY, os.W_OK):
        return None
    has_space = shutil.disk_usage(_SHARED_MEMORY).free >= size_bytes
    return _SHARED_MEMORY if has_space else None


# ---- process


def open_files_limit() -> int | None:
    """Return the limit on open files, or None if there is none."""
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return None if limit == resource.RLIM_INFINITY else limit


def raise_open_files_limit() -> None:
    """Raise the limit on open files as far as allowed, as Go programs do."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    # macOS reports an unlimited hard limit, but may reject it as the soft limit.
    for limit in (hard, max(soft, _MACOS_OPEN_MAX)):
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return


def peak_resident_bytes() -> int | None:
    """Return the peak RSS of this process, or None if it is unavailable."""
    if not IS_UNIX:
        return None
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit


@cache
def _libc() -> Any:
    import ctypes

    return ctypes.CDLL(None) if _is_linux() else None


def glibc() -> Any:
    """Return the C library if it has glibc's allocator controls, or else None."""
    return _libc() if hasattr(_libc(), "malloc_trim") else None


def can_map(size_bytes: int) -> bool:
    """Return whether this process has enough free address space for a memory map."""
    try:
        mmap.mmap(-1, size_bytes, flags=mmap.MAP_PRIVATE, prot=0).close()
    except OSError, OverflowError:
        return False
    return True


def map_address(path: os.PathLike[str]) -> int | None:
    """Return the address at which this process has mapped a file; None if unknown."""
    name = os.fsencode(os.path.realpath(path)).replace(b"\n", rb"\012")
    with suppress(OSError), open("/proc/self/maps", "rb") as maps:
        for line in maps:
            if line.endswith(b" %b\n" % name):
                return int(line.partition(b"-")[0], 16)
    return None


def populate(address: int, size_bytes: int) -> bool:
    """Make mapped pages resident, without holding the GIL.

    Return False before Linux 5.14, on other systems, and if the pages are not mapped.
    """
    import ctypes

    pages = ctypes.c_void_p(address), ctypes.c_size_t(size_bytes)
    return _is_linux() and _libc().madvise(*pages, _MADV_POPULATE_READ) == 0


def is_in_memory(path: object) -> bool:
    """Return whether a path is in /dev/shm, which is tmpfs on every Linux host."""
    return f"{path}/".startswith(f"{_SHARED_MEMORY}/")


def adopt_orphans() -> None:
    """On Linux, become the parent of any descendant process that is orphaned."""
    if _is_linux():
        import ctypes

        _libc().prctl(_PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1), 0, 0, 0)


def terminal_settings() -> list[Any] | None:
    """Return the terminal's settings; None unless this process is in its foreground."""
    with suppress(OSError, termios.error), open("/dev/tty") as terminal:
        if os.tcgetpgrp(terminal.fileno()) == os.getpgrp():
            return termios.tcgetattr(terminal)
    return None


def restore_terminal(settings: list[Any]) -> None:
    """Apply the result of `terminal_settings`."""
    with suppress(OSError, termios.error), open("/dev/tty") as terminal:
        termios.tcsetattr(terminal, termios.TCSANOW, settings)


def green_library() -> str | None:
    """Return "gevent" or "eventlet" if it has monkey-patched this process."""
    gevent = sys.modules.get("gevent.monkey")
    if gevent is not None and gevent.is_anything_patched():
        return "gevent"
    eventlet = sys.modules.get("eventlet.patcher")
    if eventlet is not None and any(eventlet.already_patched.values()):
        return "eventlet"
    return None


_unforked: WeakSet[socket.socket] = WeakSet()


def keep_from_forks(own: socket.socket) -> socket.socket:
    """Keep forked children from holding a socket open after this process closes it."""
    _unforked.add(own)
    return own


def _release_in_child() -> None:
    # Redirect the descriptors to /dev/null instead of closing them, because the child's
    # socket objects still refer to them.
    if descriptors := [each.fileno() for each in _unforked if each.fileno() >= 0]:
        nothing = os.open(os.devnull, os.O_RDWR)
        for fd in descriptors:
            os.dup2(nothing, fd, inheritable=False)
        os.close(nothing)
    _unforked.clear()


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=_release_in_child)


def unsent_bytes(connection: socket.socket, *, in_flight: bool = False) -> int:
    """Return the bytes that the kernel has yet to send on a TCP socket; 0 if unknown.

    With `in_flight`, include the bytes that were sent to another host but are not
    acknowledged, and so may have been lost.
    """
    if _is_linux():
        with suppress(OSError):
            # After a connection reset, the kernel's byte count is stale. `getpeername`
            # then raises, so the result is 0.
            peer = connection.getpeername()
            in_flight = in_flight and peer[:1] != connection.getsockname()[:1]
            request = _SIOCOUTQ if in_flight else _SIOCOUTQNSD
            count = fcntl.ioctl(connection, request, bytes(4))
            return int.from_bytes(count, sys.byteorder)
    return 0


def reserve_port(port: int) -> socket.socket:
    """Reserve a loopback port for a server, until the returned socket is closed.

    A server can listen on the port meanwhile, but a second reservation fails.

    Raises:
        OSError: the port is in use or reserved.
    """
    # On Linux, reserve the port with a TCP socket that is bound but does not listen; a
    # server can still use the port. On macOS such a socket would block the server, so
    # bind the UDP port of the same number instead.
    held = socket.socket(type=socket.SOCK_STREAM if _is_linux() else socket.SOCK_DGRAM)
    try:
        held.bind(("127.0.0.1", port))
        if _is_linux():
            held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        else:
            with socket.socket() as probe:
                probe.bind(("127.0.0.1", port))
    except OSError:
        held.close()
        raise
    return held


def close_listener(listener: socket.socket) -> None:
    """Close a TCP listener, and keep its port available for a restart.

    Linux does not assign a port to other programs while it has a connection in
    TIME_WAIT, which lasts a minute. So this function leaves such a connection behind.
    The restarted server can still listen on the port, because it sets `SO_REUSEADDR`.
    """
    with suppress(OSError):
        with listener:
            family, address = listener.family, listener.getsockname()
        if _is_linux() and address[1] >= EPHEMERAL_PORT_MIN:
            with socket.socket(family) as own:
                own.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                own.settimeout(0.1)  # a firewall may drop the packet
                own.bind(address)
                own.connect(address)  # to itself
