"""Generates docs/cli.md from the commands' own help."""

import inspect
import re
from collections.abc import Iterator

import click

from miniet.cli.group import SECTIONS, WHICH_COMMAND, main
from miniet.server.settings.config import FIELD_OF_FLAG
from miniet.server.settings.flags import OWN_SECTION

_QUESTIONS = {
    "serve": "How do I run a standalone etcd without its binary?",
    "cluster": "What happens when a member stops or lags?",
    "demo": "Why does etcd use 2 GB for one key? How does each structure grow?",
    "explore": "What does each request do to the five structures?",
    "trace": "Which keys and requests of my etcd client use memory?",
    "check": "Does a server stay correct through compactions?",
    "doctor": "Why does my etcd use so much memory, and what is the fix?",
    "view": "Can I follow that diagnosis live, and compare other settings?",
    "record": "How do I catch a spike or leak without Prometheus?",
    "keys": "Which prefixes use the space?",
    "inspect": "What is in a snapshot file, a data directory or a running miniet?",
    "memory": "Which component has grown between two moments?",
    "predict": "How much memory will a planned workload need?",
    "lab": "What does each structure cost at scale, in a ready-made experiment?",
}
_USUAL_STATUS = "Exit status: 0 on success, 2 on error."
_ABOUT = """\
For your own experiment on a real etcd, call
[`miniet.compare_memory()`](experiments.md#check-it-on-a-real-etcd).

Every command has `--help`, from which `make docs` generates this page. With server
flags and no command, as in `miniet --data-dir=data`, miniet runs `serve`.
A report exits with 0, or with 2 on error, unless its section says otherwise.
"""
_GUIDES = {
    "miniet trace": "tracing.md#trace-any-program",
    "miniet predict": "sizing.md#how-much-memory-will-a-workload-need",
    "miniet doctor": "diagnosing.md",
    "miniet record": "monitoring.md#without-prometheus",
    "miniet view": "diagnosing.md#in-a-browser",
    "miniet keys": "sizing.md#which-keys-use-the-space",
    "miniet check compaction": "compaction.md#check-a-server",
}
"""Pages with a command's examples. The reference links to them instead of repeating."""
_SHARED = {
    "connection": "cacert cert key insecure-skip-tls-verify user password",
    "Prometheus": "prometheus since until selector prometheus-token-file "
    "prometheus-header prometheus-cacert prometheus-cert prometheus-key",
    "source": "endpoints pid wal-dir",
    "output": "json html",
}
"""Groups of the doctor's options that other commands have too."""
_SERVE_NOTE = """\
See [which of etcd's flags work](supported.md); `miniet serve --help` describes them,
with their defaults. `--config-file FILE` reads etcd's YAML instead. miniet adds these:
"""
_KEYWORD_NOTE = """\
The keyword of [`Server` and `Config`](testing.md#settings) is the flag's name with
underscores, and without `experimental-`. These also end in their unit: {}.
"""


def all_commands(group=main, path="miniet") -> Iterator[tuple[str, click.Command]]:
    """Yield each command and subcommand with its path, such as `miniet lab run`."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        yield f"{path} {name}", command
        if isinstance(command, click.Group):
            yield from all_commands(command, f"{path} {name}")


def page() -> str:
    """Return the page as Markdown."""
    parts = ["# CLI reference\n"]
    for title, names in SECTIONS.items():
        title = re.sub(r"miniet\.\w+", r"`\g<0>`", title)
        answers = [(_QUESTIONS[name], _link(name)) for name in names]
        parts.append(_table((title, "Command"), answers))
    parts += [WHICH_COMMAND, _ABOUT]
    for path, command in all_commands():
        context = click.Context(command, help_option_names=[])
        parts.append(f"{'#' * len(path.split())} {path}\n")
        pieces = command.collect_usage_pieces(context)
        if pieces != ["[OPTIONS]"]:
            parts.append(f"`{' '.join([path, *pieces]).strip()}`\n")
        paragraphs = [*_paragraphs(command.help, _GUIDES.get(path))]
        if path == "miniet serve":  # its other paragraphs repeat compatibility.md
            parts += [*paragraphs[:2], *_server_flags()]
        else:
            parts += [*paragraphs, *_options(command)]
    for group in _SHARED:
        parts.append(f"## {group.capitalize()} options\n")
        parts.append(_table(("Option", "Description"), _shared_rows(group)))
    return "\n".join(parts)


def _link(name):
    return f"[`miniet {name}`](#miniet-{name})"


def _paragraphs(text, guide):
    for paragraph in inspect.cleandoc(text).split("\n\n"):
        if guide and paragraph.startswith("\b\nminiet "):
            yield f"See the [examples]({guide}).\n"
        elif paragraph.startswith("\b\n"):  # click's mark for preformatted text
            yield f"```text\n{paragraph[2:]}\n```\n"
        elif paragraph != _USUAL_STATUS:
            yield f"{paragraph}\n"


def _option_rows(command):
    context = click.Context(command, help_option_names=[])
    options = (p for p in command.params if isinstance(p, click.Option))
    records = (option.get_help_record(context) for option in options)
    return [(f"`{names}`", text) for names, text in filter(None, records)]


def _shared_rows(group):
    rows = _option_rows(dict(all_commands())["miniet doctor"])
    names = _SHARED[group].split()
    return [row for row in rows if row[0].strip("`-").split()[0] in names]


def _options(command):
    rows, links = _option_rows(command), []
    for group in _SHARED:
        shared = _shared_rows(group)
        names = [name for name, text in shared if (name, text) in rows]
        rows = [row for row in rows if row not in shared]
        texts = [group] if len(names) == len(shared) else names
        links += [f"[{text}](#{group.lower()}-options)" for text in texts]
    if rows:
        yield _table(("Option", "Description"), rows)
    if links:
        yield f"Shared options: {', '.join(links)}.\n"


def _server_flags():
    yield _SERVE_NOTE
    own = (flag for flag in FIELD_OF_FLAG if flag.section == OWN_SECTION)
    rows = [(f"`--{flag.name}`", f"`{flag.default_text}`", flag.help) for flag in own]
    yield _table(("Flag", "Default", "Description"), rows)
    with_unit = (
        f"`{field}`"
        for flag, field in FIELD_OF_FLAG.items()
        if field != flag.name.removeprefix("experimental-").replace("-", "_")
    )
    yield _KEYWORD_NOTE.format(", ".join(with_unit))


def _table(header, rows):
    lines = (
        " | ".join(re.sub(r"\s+", " ", cell).replace("|", r"\|") for cell in row)
        for row in (header, ["---"] * len(header), *rows)
    )
    return "".join(f"| {line} |\n" for line in lines)
