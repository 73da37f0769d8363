"""`miniet trace`: trace a throwaway server while any program uses it."""

import errno
import os
import re
import shutil
import signal
import socket
import time
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import urlsplit

import click

from miniet.cli import INHERITED_VARIABLES, foreground
from miniet.cli.errors import give_up
from miniet.cli.html_report import html_option, save_report
from miniet.cli.signals import exit_on_signals
from miniet.cli.trace_data import isolated
from miniet.cli.trace_port import reserving_default_port
from miniet.client.endpoint import DEFAULT_PORT
from miniet.common.compiled import INTERPRETED_VARIABLE, SET_BY_RESTART
from miniet.common.private_files import open_private
from miniet.common.terminal import escape
from miniet.embedded.server import Server
from miniet.errors import MinietError
from miniet.server.errors import ConfigError, StartError
from miniet.server.settings.command_line import QUESTIONS, read_config, split_arguments
from miniet.server.settings.config import Config
from miniet.trace.data.result import Result
from miniet.trace.memory_trace import result_of
from miniet.trace.output.table import text_of

_KEPT_VARIABLES = {
    f"ETCDCTL_{name}"
    for name in ("API", "COMMAND_TIMEOUT", "DEBUG", "DIAL_TIMEOUT", "HEX", "WRITE_OUT")
}
"""The ETCDCTL_* variables that the user's program inherits. The others are removed,
because they could select another server or a login."""
_TLS_VARIABLES = {
    f"ETCDCTL_{name}"
    for name in (
        "CACERT",
        "CERT",
        "KEY",
        "INSECURE_SKIP_TLS_VERIFY",
        "INSECURE_TRANSPORT",
    )
}
"""Variables that make etcdctl use TLS. They are kept only if the server uses TLS."""
_DEFAULT_URLS = {
    f"http://{host}:{DEFAULT_PORT}"
    for host in ("localhost", "127.0.0.1", "0.0.0.0", "[::]")
}


class _Command(click.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Keep the words after `--` apart from the server's flags."""
        end = args.index("--") if "--" in args else len(args)
        # Go allows long flags with one dash, which click would read as short options.
        flags = (re.sub(r"^-(?=[a-z]{2})", "--", word) for word in args[:end])
        rest = super().parse_args(ctx, [*flags])
        ctx.params["program"] = args[end + 1 :]
        return rest


@click.command(
    "trace",
    cls=_Command,
    context_settings={"ignore_unknown_options": True},
    options_metavar="[OPTIONS] [ETCD FLAGS]",
)
@html_option
@click.argument("flags", nargs=-1, type=click.UNPROCESSED, metavar="[-- COMMAND...]")
def command(html_path: Path | None, flags: Sequence[str], program: list[str]) -> None:
    """Trace a throwaway server's memory while COMMAND runs, or until Ctrl-C.

    The server takes the flags of `miniet serve`, and listens on localhost:2379 by
    default. Without --data-dir, its data is temporary. With it, COMMAND's writes stay
    in a miniet directory, but a real etcd's is copied first. The exit status is
    COMMAND's. COMMAND is not run while another server has port 2379.

    \b
    miniet trace --html trace.html -- sh load.sh
    """
    environment = {
        name: value
        for name, value in os.environ.items()
        if name in INHERITED_VARIABLES or not name.startswith("GRPC_")
    }
    if environment.get(INTERPRETED_VARIABLE) == SET_BY_RESTART:
        del environment[INTERPRETED_VARIABLE]
    # Restore the SIGINT handler: a script's background jobs start with it ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        config = _config(flags, has_program=bool(program))
        _check_before_run(config, program, html_path)
        urls = config.listen_client_urls
        own_urls = urls + config.listen_metrics_urls
        with (
            exit_on_signals(),
            reserving_default_port(own_urls) if program else nullcontext(),
            isolated(config, _report, has_program=bool(program)) as config,
            Server(
                config=config, listen_client_urls=",".join(urls), process=True
            ) as etcd,
        ):
            if program:
                _redirect_etcdctl(environment, etcd)
            etcd._link().call("use_one_frame")
            result, status = _trace(etcd, program, environment)
            if not result.had_clients:
                _report(f"no client connected to {etcd.url}")
    except (MinietError, OSError, RuntimeError) as error:
        give_up(error)
    text = text_of(result)
    try:
        click.echo(text)
    except OSError as error:
        # Redirect stdout to /dev/null, because Python flushes it again at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        if not isinstance(error, BrokenPipeError):
            give_up(error)
        with suppress(OSError):  # Ctrl-C also ends a pipe's reader, such as tee
            click.echo(text, err=True)
    finally:
        if html_path:
            from miniet.trace.output.page import page_of

            name = Path(program[0]).name if program else ""
            save_report(page_of(result, name), html_path)
    raise SystemExit(status)


def _redirect_etcdctl(environment: dict[str, str], etcd: Server) -> None:
    """Point etcdctl's variables at the traced server, and report each change."""
    kept = _KEPT_VARIABLES | (_TLS_VARIABLES if etcd.config.https_urls else set())
    names = {name for name in environment if name.startswith("ETCDCTL_")}
    if removed := sorted(names - kept):
        _report(f"removed {', '.join(removed)} from the command's environment")
    for name in removed:
        del environment[name]
    if _DEFAULT_URLS.isdisjoint(etcd.client_urls):
        environment["ETCDCTL_ENDPOINTS"] = etcd.url
        _report(
            f"set ETCDCTL_ENDPOINTS={etcd.url}; a script that passes --endpoints to "
            "etcdctl must unset it"
        )


def _trace(
    etcd: Server, program: list[str], environment: dict[str, str]
) -> tuple[Result, int]:
    """Return the trace and the exit status, even if a signal ends the trace."""
    trace, status = None, None if program else 0
    try:
        with etcd.trace_memory() as trace:
            if status := _run(etcd, program, environment):
                # Raise, so that the trace ends without waiting for the server's pending
                # work.
                raise SystemExit(status)
            if etcd.statistics().store.compaction_count:
                _report("waiting for the compaction; Ctrl-C ends the trace now")
    except KeyboardInterrupt, SystemExit:
        if status is None or trace is None or trace.after is None:
            raise
    assert trace is not None
    assert status is not None
    result = result_of(trace)
    return result.without_exit_marks() if program else result, status


def _run(etcd: Server, program: list[str], environment: dict[str, str]) -> int:
    if program:
        _report(f"tracing {etcd.url} while {program[0]} runs")
        return foreground.run(program, environment, lambda: etcd.is_running)
    _report(f"tracing {etcd.url} until Ctrl-C")
    while etcd.is_running:
        time.sleep(foreground.POLL_S)
    return 2  # the server has failed


def _config(flags: Sequence[str], *, has_program: bool) -> Config:
    """Read the flags, but no ETCD_* variable: those are meant for another server."""
    try:
        pairs = split_arguments(flags)
    except ConfigError as error:
        raise ConfigError(f"{error}; usage: miniet trace [FLAGS] -- COMMAND") from None
    given = dict(pairs)
    if given.keys() & QUESTIONS:
        raise ConfigError("for the version, run `miniet --version`")
    if urls := given.get("listen-client-urls"):
        pairs.insert(0, ("advertise-client-urls", urls))
    has_file = given.get("config-file")
    config, warnings = _read_with_file(pairs) if has_file else read_config(pairs, {})
    if has_program and len(config.founders) > 1:
        raise ConfigError(
            "the command would also change the other members of --initial-cluster; "
            "remove that flag, or run `miniet trace` without a command"
        )
    is_own = config.advertise_client_urls in (None, config.listen_client_urls)
    if has_program and not is_own:
        warnings.append(
            "ignoring --advertise-client-urls, which `etcdctl --cluster` would follow"
        )
    for warning in warnings:
        _report(warning)
    return (
        replace(config, advertise_client_urls=None) if has_program or is_own else config
    )


def _read_with_file(pairs: list[tuple[str, str]]) -> tuple[Config, list[str]]:
    """Read --config-file, but take the data and WAL directories only from flags.

    The file may name the directories of a real member.
    """
    given = dict(pairs)
    data_dir, wal_dir = given.pop("data-dir", ""), given.pop("wal-dir", "")
    config, warnings = read_config([*given.items()], {})
    if data_dir or wal_dir:
        others = "; except for directories, etcd flags"
        warnings = [each.replace("; etcd flags", others) for each in warnings]
    ignored = ["data-dir"] if config.data_dir and not data_dir else []
    if config.wal_dir and not wal_dir:
        ignored.append("wal-dir")
    if ignored:
        warnings.append(
            f"ignoring {' and '.join(ignored)} in {given['config-file']}; to trace "
            f"that data, pass --{' and --'.join(ignored)}"
        )
    return replace(config, data_dir=data_dir, wal_dir=wal_dir), warnings


def _check_before_run(config: Config, program: list[str], report: Path | None) -> None:
    if program and not shutil.which(program[0]):
        raise StartError(f"{program[0]}: command not found, or not executable")
    if report:
        if not find_spec("plotly"):
            raise StartError("--html needs miniet's `plots` extra: pip install plotly")
        try:
            # Fail now if the report file cannot be created. click checks only that an
            # existing file is writable.
            if not report.exists():
                open_private(report).close()
                report.resolve().unlink()
        except OSError as error:
            raise StartError(f"cannot write {report}: {error.strerror}") from None
    # Fail if the port is in use on ::1. The server would start without IPv6, but a
    # client may resolve localhost to ::1 and reach the other process.
    for url in map(urlsplit, config.listen_client_urls):
        try:
            socket.create_server(("::1", url.port or 0), family=socket.AF_INET6).close()
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                raise StartError(f"cannot listen on {url.netloc}: {error}") from None


def _report(message: str) -> None:
    click.echo(f"miniet: {escape(message)}", err=True)
