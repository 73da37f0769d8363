"""`miniet serve`: run a member as a process until it receives a signal.

Importing the server is slow, so `run` opens the client ports first.
"""

import asyncio
import gc
import logging
import os
import signal
import socket
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from miniet.common.system import raise_open_files_limit, unsupported
from miniet.common.terminal import get_logger
from miniet.server.errors import RemovedError, StartError
from miniet.server.log_lines import JsonLines, TextLines
from miniet.server.member.allocator import keep_freed_memory
from miniet.server.settings.config import Config
from miniet.server.transport.listening import Listening, listen

if TYPE_CHECKING:
    from miniet.server.node import MemberServer

logger = get_logger(__name__)

GC_THRESHOLDS = (50_000, 2, 100)
"""Garbage collector thresholds that make collections rare.

A full collection visits every object, and the index alone may have millions, all of
them live. The first threshold keeps 1,000 open calls, of about 25 objects each, from
triggering a young collection. At 10,000 instead of 50,000, such a load reached only
three quarters of the throughput. `benchmarks/run.py collecting` compares the pauses
with those of Python's defaults.
"""


_LOG_LEVELS = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.WARNING,
    "error": logging.ERROR,
    "panic": logging.CRITICAL,
    "fatal": logging.CRITICAL,
}


_TEXT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


def run(config: Config, new_node: "Callable[..., MemberServer] | None" = None) -> int:
    """Serve until SIGTERM, SIGINT or a failure.

    Args:
        new_node: builds the server in place of `MemberServer`. `Cluster` uses this to
            run a server that it can control.
    Returns:
        The exit code: 0 after a signal or if the member was removed from the cluster,
            1 after a failure.
    Raises:
        DataError, StartError: the server did not start.
    """
    if reason := unsupported("the server"):
        raise StartError(reason)
    _begin_log(config)
    gc.set_threshold(*GC_THRESHOLDS)
    raise_open_files_limit()
    listening = listen(config.listen_client_urls)
    # Imported after the port is open, so that early clients wait instead of failing.
    from miniet.server.node import NEW_EVENT_LOOP, MemberServer

    data_dir = None if config.memory_only else config.data_path
    server = (new_node or MemberServer)(
        data_dir, config=config, stop_grace_s=config.request_timeout_s
    )
    with asyncio.Runner(loop_factory=NEW_EVENT_LOOP) as runner:
        return runner.run(_serve(server, listening))


def _begin_log(config: Config) -> None:
    """Configure logging to write to the targets of `--log-outputs`.

    Raises:
        StartError: a file cannot be opened.
    """
    lines = JsonLines() if config.logs_json else TextLines(_TEXT)
    streams = {"default": sys.stderr, "stderr": sys.stderr, "stdout": sys.stdout}
    outputs: list[logging.Handler] = []
    for target in config.log_targets:
        try:
            outputs.append(
                logging.StreamHandler(streams[target])
                if target in streams
                else logging.FileHandler(target.removeprefix("file://"))
            )
        except OSError as error:
            text = (error.strerror or str(error)).lower()
            raise StartError(f'open sink "{target}": open {target}: {text}') from error
        outputs[-1].setFormatter(lines)
    logging.basicConfig(level=_LOG_LEVELS[config.log_level], handlers=outputs)


async def _serve(server: "MemberServer", listening: Sequence[Listening]) -> int:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    if not server.data_dir and signal.getsignal(signal.SIGHUP) is signal.SIG_DFL:
        # Stop cleanly on SIGHUP too, so that the temporary data is deleted.
        loop.add_signal_handler(signal.SIGHUP, stop.set)
    stopping = loop.create_task(stop.wait())
    trimming = loop.create_task(keep_freed_memory())
    starting = loop.create_task(server.start(listening))
    await asyncio.wait((starting, stopping), return_when=asyncio.FIRST_COMPLETED)
    if not starting.done():
        logger.info("startup interrupted by a signal")
        starting.cancel()
        await asyncio.wait((starting,))
        return 0
    try:
        await starting
    except RemovedError:  # as in etcd, a removed member exits successfully
        return 0
    gc.freeze()  # modules and loaded data are long-lived, so collections can skip them
    # These lines use etcd's wording, because scripts wait for it.
    version, name = server.cluster_version, server.config.name
    logger.info("enabled capabilities for version cluster-version=%s", version)
    logger.info("published local member to cluster through raft name=%s", name)
    logger.info("ready to serve client requests")
    logger.info(
        "serving version=%s client_urls=%s data_dir=%s",
        server.config.release.name,
        ",".join(server.client_urls),
        server.data_dir or "none (memory-only: data is lost on exit)",
    )
    _notify_systemd()
    server.failed.add_done_callback(lambda _: stop.set())
    await stopping
    failed = server.failed.done() and not isinstance(
        server.failed.exception(), RemovedError
    )
    logger.info("stopping")
    trimming.cancel()
    await server.stop()
    return 1 if failed else 0


def _notify_systemd() -> None:
    """Notify systemd that the server is ready, if the unit has `Type=notify`.

    Source: systemd's sd_notify(3).
    """
    address = os.environ.get("NOTIFY_SOCKET")
    if not address:
        return
    if address.startswith("@"):  # an abstract socket, which has no file
        address = "\0" + address[1:]
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as line:
            line.sendto(b"READY=1", address)
    except OSError as error:
        logger.warning("cannot notify systemd socket=%s error=%s", address, error)
