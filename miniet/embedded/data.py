"""Moves data into and out of an embedded server without a connection."""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path
from types import MappingProxyType
from typing import Any, AnyStr

from google.protobuf.message import Message

from miniet.backend import import_bolt_file, is_bolt_file, open_tree_file
from miniet.common import schema
from miniet.common.directories import TemporaryDirectory
from miniet.common.keys import prefix_range, to_bytes
from miniet.common.private_files import copy_private, replace_private
from miniet.common.system import sync_file
from miniet.embedded.setup.arguments import decode_pairs, encode_pairs
from miniet.errors import DataError, RequestError
from miniet.pb import rpc_pb2
from miniet.server.rpc.local_calls import LocalClient
from miniet.server.rpc.method import Method

_PUTS_IN_FLIGHT = 500
_CLUSTER_BUCKETS = (
    schema.ALARM_BUCKET,
    schema.CLUSTER_BUCKET,
    schema.MEMBERS_BUCKET,
    schema.MEMBERS_REMOVED_BUCKET,
)


class _RootCall:
    peer = ""
    metadata: Mapping[str, str] = MappingProxyType({})
    certificate_name = "root"
    deadline_s = None


class RootClient:
    """Calls the server's handlers as root, bypassing the network and its faults."""

    def __init__(self, methods: Iterable[Method]) -> None:
        self._local = LocalClient(methods)

    async def call(self, method: str, request: Message) -> Any:
        """Call a unary method, such as `KV/Put`."""
        return await self._local.call(_RootCall(), f"/etcdserverpb.{method}", request)

    async def load(self, data: Mapping[Any, str | bytes], lease: int) -> None:
        """Put each key in order. Types are checked before the first write."""
        puts = [
            rpc_pb2.PutRequest(key=key, value=value, lease=lease)
            for key, value in encode_pairs(data).items()
        ]
        for start in range(0, len(puts), _PUTS_IN_FLIGHT):
            batch = puts[start : start + _PUTS_IN_FLIGHT]
            calls = (self.call("KV/Put", put) for put in batch)
            results = await asyncio.gather(*calls, return_exceptions=True)
            for put, result in zip(batch, results, strict=True):
                if isinstance(result, BaseException):
                    result.add_note(f"while loading the key {put.key[:200]!r}")
                    raise result

    async def dump(self, prefix: AnyStr, serializable: bool) -> dict[AnyStr, AnyStr]:
        """Return the keys and values under `prefix`, in the same type as `prefix`."""
        key, range_end = prefix_range(to_bytes(prefix))
        request = rpc_pb2.RangeRequest(
            key=key, range_end=range_end, serializable=serializable
        )
        found = (await self.call("KV/Range", request)).kvs
        return decode_pairs({kv.key: kv.value for kv in found}, prefix)

    async def delete(self, key: str | bytes, prefix: bool) -> int:
        """Delete a key or a prefix, and return the number of deleted keys."""
        key, range_end = prefix_range(to_bytes(key)) if prefix else (to_bytes(key), b"")
        request = rpc_pb2.DeleteRangeRequest(key=key, range_end=range_end)
        return int((await self.call("KV/DeleteRange", request)).deleted)

    async def compact(self, revision: int | None, serializable: bool) -> int:
        """Compact up to a revision, by default the current one, and return it."""
        is_current = revision is None
        if revision is None:
            read = rpc_pb2.RangeRequest(key=b"\0", serializable=serializable)
            now = await self.call("KV/Range", read)
            revision = int(now.header.revision)
        request = rpc_pb2.CompactionRequest(revision=revision, physical=True)
        try:
            await self.call("KV/Compact", request)
        except RequestError as error:
            if is_current and "has been compacted" in str(error):
                error.add_note("nothing was written since the last compaction")
            raise
        return revision

    async def can_log_in(self, name: str, password: str) -> bool:
        """Return whether the server accepts this user and password."""
        login = rpc_pb2.AuthenticateRequest(name=name, password=password)
        try:
            await self.call("Auth/Authenticate", login)
        except RequestError:
            return False
        return True

    async def save(self, path: Path) -> None:
        """Write a snapshot; an existing file is replaced only by a complete one."""
        method = "/etcdserverpb.Maintenance/Snapshot"
        parts = self._local.stream(_RootCall(), method, rpc_pb2.SnapshotRequest())
        try:
            with (
                TemporaryDirectory(parent=str(path.parent)) as directory,
                replace_private(path, Path(directory, "snapshot"), sync=None) as file,
            ):
                async for part in parts:
                    file.write(part.blob)
                # Only the sync runs on a thread. The rename stays in this task, so
                # that a cancelled save keeps the old file.
                file.flush()
                await asyncio.to_thread(sync_file, file.fileno())
        except OSError as error:
            raise OSError(error.errno, error.strerror, str(path)) from None
        finally:
            await parts.aclose()


def restore(snapshot: Path, database: Path) -> None:
    """Create a new member's database from a snapshot file, which is only read.

    Keys, history, leases and users are kept. Members, alarms and the raft position
    belong to the old cluster and are dropped.

    Raises:
        DataError: the file is damaged or is not a snapshot.
        OSError: the file cannot be read.
    """
    from miniet.memory.datadir.snapshot_checksum import verify_checksum

    copy_private(snapshot, database)
    try:
        if not is_bolt_file(database):
            raise DataError("the file is not an etcd snapshot, or is truncated")
        for damage in verify_checksum(database, lambda _: None):
            raise DataError(damage.message)
        with closing(open_tree_file(database)) as file:
            kept = (schema.SCHEDULED_COMPACT_KEY, schema.FINISHED_COMPACT_KEY)
            meta = {k: v for k, v in file.pairs(schema.META_BUCKET) if k in kept}
        changed = {schema.META_BUCKET: meta} | {name: {} for name in _CLUSTER_BUCKETS}
        import_bolt_file(database, changed, sync=False).unlink()
    except DataError as error:
        error.path = str(snapshot)
        error.remedy = "create a snapshot with `etcdctl snapshot save` or Server.save()"
        raise
