"""`miniet check`: property-based tests on servers that the command starts."""

import json
import secrets
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from miniet.cli.errors import give_up
from miniet.cli.signals import exit_on_signals
from miniet.cli.types import hide_bounds
from miniet.clock import monotonic
from miniet.common.commands import join
from miniet.common.system import unsupported
from miniet.common.table import table_lines
from miniet.common.terminal import escape
from miniet.embedded.cluster.member import MINIET
from miniet.errors import MinietError
from miniet.releases import CURRENT
from miniet.testing.api import Compact
from miniet.testing.counterexample import issue_notes, violation_text
from miniet.testing.known_issues import KNOWN_ISSUES
from miniet.testing.saved import read_counterexamples, to_json
from miniet.testing.search import EXERCISES_MIN, REPLAYS, TOO_FEW, Finding, Search

_LOG_INTERVAL_S = 10.0


@click.group("check")
def command() -> None:
    """Run property-based tests on miniet or another etcd."""


@command.command("compaction", short_help="Check what compaction must guarantee.")
@click.argument("program", metavar="[-- COMMAND...]", nargs=-1, type=click.UNPROCESSED)
@click.option("--seed", type=int, help="Try the histories of an earlier run.")
@click.option(
    "--histories",
    type=hide_bounds(click.IntRange(min=1, max=10**9)),
    metavar="N",
    help=f"Stop after N histories. With --replay, play each N times, not {REPLAYS}.",
)
@click.option(
    "--time-limit",
    type=hide_bounds(click.IntRange(min=1, max=10**9)),
    metavar="SECONDS",
    help="Stop after this time. Shrinking may take 10 s more.",
)
@click.option(
    "--emulate",
    type=click.Choice(CURRENT),
    help="Without COMMAND: the etcd release that miniet behaves as.",
)
@click.option(
    "--replay",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Run the counterexamples in a saved result, instead of searching.",
)
@click.option(
    "--accept",
    type=click.Choice(sorted(str(each.number) for each in KNOWN_ISSUES)),
    multiple=True,
    help="List this known etcd issue, but do not fail for it. Can be repeated.",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON, also for --replay.")
def compaction(
    program: tuple[str, ...],
    seed: int | None,
    histories: int | None,
    time_limit: int | None,
    emulate: str | None,
    replay: Path | None,
    accept: tuple[str, ...],
    as_json: bool,
) -> None:
    """Send random histories to new servers, and compare each response with a model.

    \b
    miniet check compaction            check miniet
    miniet check compaction -- etcd    check any program that takes etcd's flags

    Each server runs on loopback, in a temporary directory. The check compacts, deletes
    and kills, so it never connects to a running server. It prints each violation as a
    few etcdctl commands.

    A property is inconclusive until 15 histories have exercised it. Without a limit,
    the check runs for 45 s, and then until it has a violation or that minimum for each.

    Exit status: 0 if no property is violated except by an accepted bug, 1 if one is, 2
    on error or if the result is inconclusive.
    """
    if program and emulate:
        raise click.UsageError("--emulate applies only without COMMAND.")
    if replay and seed is not None:
        raise click.UsageError("Pass either --seed or --replay.")
    if reason := unsupported("miniet check"):
        give_up(MinietError(reason))
    own = [f"--emulate={emulate}"] if emulate else []
    try:
        search = Search(program or [*MINIET, *own], {*map(int, accept)})
        is_complete = _run(search, seed, histories, time_limit, replay)
        if not (is_complete or search.history_count):
            raise SystemExit(2)
        if as_json:
            click.echo(json.dumps(to_json(search), indent=1))
        else:
            _print(search, join(program) or "miniet")
            if search.failures and not replay:
                accepting = [f"--accept={number}" for number in accept]
                _save(search, accepting + (["--", *program] if program else own))
    except (MinietError, OSError) as error:
        give_up(error)
    is_decided = "inconclusive" not in map(search.status, search.properties)
    raise SystemExit(1 if search.failures else 0 if is_complete and is_decided else 2)


def _run(
    search: Search,
    seed: int | None,
    count: int | None,
    limit_s: int | None,
    replay: Path | None,
) -> bool:
    """Run the search or the replay; return False if Ctrl-C or an error ended it.

    The results up to that point are still valid.
    """
    saved = read_counterexamples(replay) if replay else None
    try:
        with exit_on_signals(), _progress(limit_s) as show:
            search.on_progress = show
            search.prepare()
            if saved:
                search.replay(saved, count or REPLAYS, limit_s)
            else:
                seed = secrets.randbelow(10**6) if seed is None else seed
                search.run(seed, count, limit_s)
    except (KeyboardInterrupt, MinietError) as error:
        click.echo(f"miniet: {escape(str(error)) or 'interrupted'}", err=True)
        return False
    return True


@contextmanager
def _progress(limit_s: int | None) -> Iterator[Callable[[str], None]]:
    """Show progress in one line on a terminal; otherwise log it periodically."""
    begun_s = logged_s = monotonic()
    is_terminal = sys.stderr.isatty()

    def show(text: str) -> None:
        nonlocal logged_s
        spent_s = monotonic() - begun_s
        limit = f" of {limit_s}" if limit_s and spent_s <= limit_s else ""
        line = f"{spent_s:.0f}{limit} s: {text}"
        if is_terminal:
            click.echo(f"\r\x1b[K{line}\r", err=True, nl=False)
        elif monotonic() - logged_s >= _LOG_INTERVAL_S:
            logged_s = monotonic()
            click.echo(line, err=True)

    try:
        yield show
    finally:
        if is_terminal:
            click.echo("\x1b[K", err=True, nl=False)


def _print(search: Search, name: str) -> None:
    version = f"etcd {search.version}" if search.version else "unknown version"
    times = f"{search.replay_count} time{'s' * (search.replay_count != 1)}"
    source = f"replayed {times}" if search.seed is None else f"from seed {search.seed}"
    count = (
        f"{search.history_count} histor{'y' if search.history_count == 1 else 'ies'}"
    )
    click.echo(escape(f"{name} ({version}): {count} {source}"))
    if search.added_flags:
        click.echo(f"Added flags: {join(search.added_flags)}")
    rows = [("Result", "Checks", "Exercised", "Property")]
    for each in search.properties:
        text = each.value
        if (reason := search.reason(each)) and reason != TOO_FEW:
            text += f"\n({escape(reason)})"
        counts = f"{search.checks[each]:,}", f"{search.exercises[each]:,}"
        rows.append((search.status(each), *counts, text))
    click.echo("\n".join(["", *table_lines(rows, "<>><", [13])]))
    if search.seed is not None:
        click.echo(
            "\nExercised: the histories that checked it after a compaction; a pass "
            f"needs {EXERCISES_MIN}."
        )
    if search.lacking and not search.failures:
        click.echo(
            "Too few have run for a verdict; allow more time, or more histories."
        )
    for finding in search.findings:
        if (issue := finding.violation.issue) and search.is_accepted(issue):
            click.echo(f"\nAccepted known bug: {issue.summary}.\n{issue.url}")
    for finding in search.failures:
        text = violation_text(finding.reported, _notes(search, finding), is_whole=True)
        click.echo(f"\n{text}")


def _notes(search: Search, finding: Finding) -> list[str]:
    issue, history = finding.violation.issue, finding.violation.history
    notes = issue_notes(issue)
    if issue:
        notes.append(f"To fail only for other bugs, pass --accept={issue.number}.")
    if search.is_emulated(issue):
        notes.append(f"miniet has it on purpose, to emulate etcd {search.version}.")
    if not finding.is_minimal:
        notes.append(
            "The time limit or Ctrl-C ended the shrinking, so it may be too long."
        )
    elif any(isinstance(r, Compact) and not r.physical for r in history):
        notes.append("It needs a running compaction, so etcdctl may be too slow.")
    if finding.is_confirmed is False:
        notes.append("It did not occur again on a new server; it may depend on timing.")
    elif failed := finding.failed_replays:
        # Avoid printing more failures than replays. `replay_count` counts only complete
        # rounds of replays, and the time limit or Ctrl-C may have ended a round after
        # this history was replayed.
        notes.append(
            f"It failed in {failed} of {max(failed, search.replay_count)} replays."
        )
    elif finding.is_confirmed:
        notes.append("Confirmed on a new server.")
    return notes


def _save(search: Search, arguments: list[str]) -> None:
    with tempfile.NamedTemporaryFile(
        "w", prefix="compaction-", suffix=".json", delete=False
    ) as file:
        json.dump(to_json(search), file, indent=1)
    again = ["miniet", "check", "compaction", "--replay", file.name, *arguments]
    click.echo(f"\nTo run the counterexamples again: {join(again)}")
