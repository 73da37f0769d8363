"""Generates docs/cli.md from the commands' own help."""

import inspect
import re
from collections.abc import Iterator
from itertools import groupby
from operator import attrgetter

import click

from miniet.cli.group import COMMANDS, main
from miniet.server.settings.config import FIELD_OF_FLAG

_QUESTIONS = {
    "demo": "Why does etcd use 2 GB for one key? How does each structure grow?",
    "explore": "What does each request do to the five structures?",
    "lab run": "What does each structure cost at scale, in a ready-made experiment?",
    "compare_memory": "What does my own experiment cost on a real etcd?",
    "trace": "Which keys and requests of my etcd client use memory?",
    "inspect": "What is in a snapshot file, a data directory or a running miniet?",
    "memory": "What are a server's detailed memory statistics, by component?",
    "predict": "How much memory will a planned workload need?",
    "doctor": "Why does my etcd use so much memory, and what is the fix?",
    "view": "Can I follow that diagnosis live, and compare other settings?",
}
_CALLS = {"compare_memory": "experiments.md#check-it-on-a-real-etcd"}
"""Answers that are Python functions, with their sections of the manual."""
_ABOUT = """\
Every command has `--help`, from which `make docs` generates this page. With server
flags and no command, as in `miniet --data-dir=data`, miniet runs `serve`.
"""
_GUIDES = {
    "miniet trace": "tracing.md#trace-any-program",
    "miniet predict": "sizing.md#how-much-memory-will-a-workload-need",
    "miniet doctor": "diagnosing.md",
    "miniet record": "monitoring.md#without-prometheus",
    "miniet view": "reports.md",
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
`--config-file FILE` reads etcd's YAML instead of flags. The keyword of
[`Server` and `Config`](api.md#config) is the flag's name with underscores, unless
another is given.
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
    answers = [(question, _link(name)) for name, question in _QUESTIONS.items()]
    answered = {name.split()[0] for name in _QUESTIONS}
    others = ", ".join(_link(name) for name in COMMANDS if name not in answered)
    parts = [
        "# CLI reference\n",
        _table(("Your question", "Use"), answers),
        f"Other commands: {others}.\n",
        _ABOUT,
    ]
    for path, command in all_commands():
        context = click.Context(command, help_option_names=[])
        parts.append(f"{'#' * len(path.split())} {path}\n")
        pieces = command.collect_usage_pieces(context)
        if pieces != ["[OPTIONS]"]:
            parts.append(f"`{' '.join([path, *pieces]).strip()}`\n")
        parts += _paragraphs(command.help, _GUIDES.get(path))
        parts += _server_flags() if path == "miniet serve" else _options(command)
    for group in _SHARED:
        parts.append(f"## {group.capitalize()} options\n")
        parts.append(_table(("Option", "Description"), _shared_rows(group)))
    return "\n".join(parts)


def _link(name):
    if name in _CALLS:
        return f"[`miniet.{name}()`]({_CALLS[name]})"
    return f"[`miniet {name}`](#miniet-{name.replace(' ', '-')})"


def _paragraphs(text, guide):
    for paragraph in inspect.cleandoc(text).split("\n\n"):
        if guide and paragraph.startswith("\b\nminiet "):
            yield f"See the [examples]({guide}).\n"
        elif paragraph.startswith("\b\n"):  # click's mark for preformatted text
            yield f"```text\n{paragraph[2:]}\n```\n"
        else:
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
    for section, flags in groupby(FIELD_OF_FLAG, key=attrgetter("section")):
        rows = [
            (
                ", ".join(f"`--{name}`" for name in (flag.name, *flag.aliases)),
                flag.default_text and f"`{flag.default_text}`",
                flag.help + _keyword(flag),
            )
            for flag in flags
        ]
        yield f"### {section}\n"
        yield _table(("Flag", "Default", "Description"), rows)


def _keyword(flag):
    field = FIELD_OF_FLAG[flag]
    return "" if field == flag.name.replace("-", "_") else f" Keyword: `{field}`."


def _table(header, rows):
    lines = (
        " | ".join(re.sub(r"\s+", " ", cell).replace("|", r"\|") for cell in row)
        for row in (header, ["---"] * len(header), *rows)
    )
    return "".join(f"| {line} |\n" for line in lines)
