"""Measures the objects, files, mappings and threads of the servers in this process.

tracemalloc's totals vary by a few KiB, which hides a small leak. This module follows
the references from each server instead, and charges every object to its owner: the
attribute that holds it, such as `Lessor._leases`. That detects a single extra element
in any container.
"""

import asyncio
import gc
import logging
import os
import sys
import threading
from collections import Counter, deque
from contextlib import closing, suppress
from functools import cache
from mmap import mmap
from pathlib import Path
from types import CodeType, CoroutineType, MemberDescriptorType, ModuleType

from google.protobuf.message import Message

from miniet.backend import open_tree_file
from miniet.common import schema
from miniet.memory.attribution import component_of

_SHARED = type, ModuleType, CodeType, logging.Logger, threading.Thread
"""Types that are not traversed, because they refer to the rest of the process."""
_CONTAINERS = dict, set, list, deque
_OUTSIDE = "tests.", "miniet.client.", "grpc", "_pytest", "unittest"
_HEADER_CACHE = "miniet.wire.headers"
"""Ignored, because the cache's size varies with the timeout headers of clients."""

# Prefixes for an owner's name. They mark bytes that the tests check differently.
CACHE = "bounded cache "
TABLE = "table of "
"""A container's own memory, with its spare capacity."""
VALUE = "large value in "
_VALUE_BYTES = 100_000

POOLS = "threads", "other descriptors"
"""Counts from `handles` that fluctuate, so only steady growth indicates a leak."""


def held_bytes(servers):
    """Return the bytes reachable from each attribute and global of the server code."""
    sizes, queue = Counter(), deque(_roots(servers))
    seen = {id(getattr(each, "__dict__", None)) for each in [*sys.modules.values()]}
    while queue:
        owner, item = queue.popleft()
        sizes[owner] += 8  # the reference
        if id(item) in seen or _is_ignored(kind := type(item)):
            continue
        seen.add(id(item))
        size = _size(item)
        is_table = issubclass(kind, _CONTAINERS)
        sizes[(TABLE if is_table else VALUE * (size >= _VALUE_BYTES)) + owner] += size
        if kind is not bytes and kind is not str:
            queue.extend(_references(owner, item))
    return sizes


@cache
def _is_ignored(kind):
    """Return whether objects of this type are neither measured nor traversed.

    Numbers are ignored because Python shares small ones. Their references still count.
    """
    is_outside = str(kind.__module__).startswith((*_OUTSIDE, _HEADER_CACHE))
    return is_outside or issubclass(kind, (int, float, *_SHARED))


def _roots(servers):
    for etcd in servers:
        yield "server", etcd._server
    for etcd in servers:
        yield "tasks", asyncio.all_tasks(etcd._server._driver._loop)
    for name, module in [*sys.modules.items()]:
        if name.startswith("miniet.") and component_of(module.__file__):
            classes = (c for c in vars(module).values() if isinstance(c, type))
            for scope in (module, *(c for c in classes if c.__module__ == name)):
                for key, value in vars(scope).items():
                    if not key.startswith("__"):
                        yield f"{scope.__name__}.{key}", value


def _references(owner, item):
    kind = type(item)
    if hasattr(kind, "cache_info") and 0 < (item.cache_info().maxsize or 0) <= 256:
        owner = CACHE + owner
    elif issubclass(kind, asyncio.AbstractEventLoop):
        owner = "the event loop"
    elif kind is CoroutineType:
        owner = f"{item.__qualname__}()"
    if isinstance(item, dict):  # gc.get_referents skips string keys
        return [(owner, each) for each in (*dict.keys(item), *gc.get_referents(item))]
    if (slots := _slots(kind)) is None:
        return [(owner, each) for each in gc.get_referents(item)]
    fields = {name: getattr(item, name, None) for name in slots}
    fields |= getattr(item, "__dict__", {})
    prefix = CACHE * owner.startswith(CACHE)
    return [
        (f"{prefix}{kind.__name__}.{name}", value) for name, value in fields.items()
    ]


@cache
def _slots(kind):
    """Return the slot names of a plain miniet class, or None for any other type."""
    is_own = str(kind.__module__).startswith("miniet.")
    if not is_own or issubclass(kind, (*_CONTAINERS, tuple, Exception, Message)):
        return None
    members = (each for base in kind.__mro__ for each in vars(base).items())
    return [name for name, each in members if isinstance(each, MemberDescriptorType)]


def _size(item):
    """Return `sys.getsizeof`, plus the content length of a message or buffer.

    `sys.getsizeof` alone misses that content, or reflects it only in large increments.
    """
    if isinstance(item, Message):
        return sys.getsizeof(item) + item.ByteSize()
    is_buffer = type(item) is bytearray or (type(item) is mmap and not item.closed)
    return sys.getsizeof(item) + (len(item) if is_buffer else 0)


def stored_bytes(directory):
    """Return the bytes in each bucket of the databases below a directory."""
    sizes = Counter()
    for path in directory.rglob("db"):
        with closing(open_tree_file(path)) as file:
            for bucket in schema.BUCKETS:
                records = (len(key) + len(value) for key, value in file.pairs(bucket))
                sizes[f"bucket {bucket.decode()}"] += sum(records)
    return sizes


def handles(directory):
    """Count descriptors and threads, and the files and mappings below a directory.

    Files are counted by their suffix. A deleted file that is still open or mapped keeps
    its disk space; the kernel adds `(deleted)` to its name.
    """
    found = Counter(threads=threading.active_count())
    for descriptor in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):
            target = os.readlink(f"/proc/self/fd/{descriptor}")
            is_ours = target.startswith(str(directory))
            found[f"open {_kind(target)}" if is_ours else "other descriptors"] += 1
    for line in Path("/proc/self/maps").read_text().splitlines():
        if str(directory) in line:
            found[f"mapped {_kind(line)}"] += 1
    for _, folders, files in os.walk(directory):
        found.update(f"file {_kind(name)}" for name in folders + files)
    return found


def _kind(path):
    name = os.path.basename(path)
    return "*" + name[name.index(".") :] if name[0] == "0" and "." in name else name
