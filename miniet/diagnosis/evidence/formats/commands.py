"""Finds etcd's settings in systemd units, environment files and shell commands."""

import re
import shlex
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from io import StringIO

from miniet.common.system import is_in_memory
from miniet.diagnosis.evidence.configuration import DISTINCTIVE
from miniet.diagnosis.evidence.errors import LimitError
from miniet.diagnosis.evidence.formats.settings import (
    IMAGE,
    NO_MEMBER,
    Sizes,
    is_program,
    read_flags,
    settings_part,
    with_limit,
    with_mounts,
)
from miniet.diagnosis.evidence.model import Evidence
from miniet.probe.flags import GO_VARIABLES, KEPT

UNIT = re.compile(r"(?<![\w.-])etcd\d?(?:-member|@[\w.-]*)?\.service\b")
COMMAND = re.compile(r"(?:^|[\s/\\=\"'])etcd(?:\.exe)?[ \t]+(--?[a-z].*)", re.MULTILINE)
FLAG_LINE = re.compile(r"^[ \t]*(?:- +)?([\"']?--[a-z].*)", re.MULTILINE)
TOOL = re.compile(r"\betcd(?:ctl|utl)\b")
_ASSIGNMENT = re.compile(rf"(ETCD_[A-Z0-9_]{{1,100}}+|{'|'.join(GO_VARIABLES)})=(.*)")
_UNIT_FILE = re.compile(r"(?m)^(?=# /\S{0,500}\.service\b)")
"""Splits the output of `systemctl cat`, which prints the path of each unit file and
drop-in before its text."""
_SECTION = re.compile(r"(?m)^[ \t]*\[(\w[\w-]*)\][ \t]*$")
_UNIT_SECTION = re.compile(r"(?mi)^[ \t]*\[(?:Unit|Service|Install)\][ \t]*$")
_SERVICE_KEY = re.compile(r"(?m)^[ \t]*(Memory(?:Max|Limit)|Environment(?:File)?) *=")
_DOCKER_RUN = re.compile(
    r"\b(?:docker|podman|nerdctl) +(?:-\S++ +(?:[^-\s]\S*+ +)??){0,10}"
    r"(?:container +)?run +(.*)"
)
_DOCKER_UPDATE = re.compile(r"(?>.*?\b(?:docker|podman|nerdctl) )(?>.*?\bupdate ).*-m")
_VARIABLE = re.compile(r"\$\{?(\w+)\}?")
_DOCKER_OPTION = re.compile(r"(?s)(?:--([a-z-]+)|-[dit]*([a-zA-Z]))=?(.*)")
_DOCKER_SWITCHES = {
    "d", "i", "t", "P", "q", "detach", "interactive", "tty", "rm", "init", "privileged",
    "publish-all", "read-only", "quiet", "replace", "no-healthcheck", "sig-proxy",
    "oom-kill-disable", "no-hosts", "no-hostname", "env-host", "http-proxy", "rmi",
    "read-only-tmpfs", "tls-verify", "unsetenv-all", "disable-content-trust",
}  # fmt: skip
"""The options of `docker run` and `podman run` that take no value."""
_COMMENT = re.compile(r"\s*#")
_LOCAL = re.compile(r"[ \t]*(\w+)=")
_EXPORTS_ALL = re.compile(r"(?m)^(?:[ \t]*set|#!\S+) +(?:-[a-z]*a|-o allexport)")
SETTINGS_BYTES_MAX = 2 << 20
_COMMAND_BYTES_MAX = 64 << 10
_LINES_MAX = 100_000
_ITEMS_MAX = 250
"""Maximum number of commands in one file, and of variables."""


def parse_commands(text: str, name: str, *, is_named: bool = True) -> list[Evidence]:
    """Return partial evidence for each etcd that a text starts or configures.

    Args:
        is_named: the user passed this file, so a drop-in that names no unit is assumed
            to be etcd's.

    Raises:
        LimitError: the text is too long, or has too many commands or variables.
    """
    if len(text) > SETTINGS_BYTES_MAX or text.count("\n") > _LINES_MAX:
        if any(each in text for each in ("[Service]", "ETCD_")) or COMMAND.search(text):
            raise _too_much(
                name, f"{SETTINGS_BYTES_MAX >> 20} MiB or {_LINES_MAX:,} lines"
            )
        return []
    # `systemctl show` has IDs instead of sections, and an empty line after each unit.
    if re.search(r"(?m)^Id=\S+\.service", text):
        units = [
            (" ".join(re.findall(r"(?m)^Id=.*", each)), each)
            for each in text.split("\n\n")
        ]
    elif _UNIT_SECTION.search(text):
        units = list(_unit_files(text, name).items())
    elif not "".join(lines := _lines(text)).strip():
        is_template = is_named and _ASSIGNMENT.search(text)
        part = settings_part(name, read_flags([], {}))
        note = f"{name}: every line is a comment, so this file sets nothing."
        return [part.with_notes(note)] if is_template else []
    else:
        local = _not_exported(text, lines, name)
        note = f"{name}: etcd does not get {' and '.join(local)} without `export`."
        used = [x for x in lines if COMMAND.search(x) or _assigned(x) not in local]
        parts = list(_script(used, name, {}))
        return [part.with_notes(note) for part in parts] if local else parts
    parts = []
    for path, unit in units:
        is_anonymous = ".service" not in path and "ExecStart" not in unit
        is_own = bool(UNIT.search(path)) or (is_named and is_anonymous)
        parts += _unit(unit, name, is_own=is_own)
        _limit_items(len(parts), name, "commands")
    return parts


def _too_much(name: str, limit: str) -> LimitError:
    return LimitError(f"{name}: there are more than {limit}; pass only etcd's settings")


def _limit_items(count: int, name: str, kind: str) -> None:
    if count > _ITEMS_MAX:
        raise _too_much(name, f"{_ITEMS_MAX:,} {kind}")


def split_words(command: str) -> list[str]:
    """Split the first command of a line as a shell does."""
    stream = StringIO(command[:_COMMAND_BYTES_MAX])
    lexer = shlex.shlex(stream, posix=True, punctuation_chars=";&|")
    lexer.whitespace_split = True
    lexer.commenters = ""  # shlex would also treat a # inside a word as a comment
    words: list[str] = []
    with suppress(ValueError):  # unbalanced, if a quote was opened before the command
        while not _COMMENT.match(command, stream.tell()):
            word = lexer.get_token()
            if word is None or word in (";", "&", "&&", "|", "||"):
                break
            words.append(word)
        return words
    return command.replace('"', " ").replace("'", " ").split()


def _lines(text: str) -> list[str]:
    """Drop comments, then join the continuation lines of sh, PowerShell and cmd."""
    text = re.sub(r"(?m)^[ \t]*[#;].*\n?", "", text)
    return re.sub(r"(?:\\| [`^])[ \t]*\n", " ", text).splitlines()


def _assigned(line: str) -> str:
    """Return the variable that a line assigns without `export`; otherwise empty."""
    found = _LOCAL.match(line)
    return found[1] if found and not _DOCKER_RUN.search(line) else ""


def _not_exported(text: str, lines: Sequence[str], name: str) -> list[str]:
    """Return the variables that a shell script sets, but does not export or use."""
    is_script = text.startswith("#!") or name.endswith(".sh")
    if not is_script or _EXPORTS_ALL.search(text) or not COMMAND.search(text):
        return []
    assigned = variables_in(x for x in lines if _assigned(x) and not COMMAND.search(x))
    _limit_items(len(assigned), name, "variables")
    exported = set(re.findall(r"\w+", " ".join(re.findall(r"\bexport .*", text))))
    # A variable that the script expands itself, such as ETCD_VERSION, needs no export.
    used = set(_VARIABLE.findall(text))
    return sorted(assigned.keys() - exported - used)


def _unit_files(text: str, name: str) -> dict[str, str]:
    """Map each unit's name to its text, followed by the text of its drop-ins."""
    units: dict[str, list[str]] = {}
    for file in _UNIT_FILE.split(text):
        found = re.match(r"# \S*/([^\s/]+?\.service)", file)
        unit = found[1] if found else name
        # The files are concatenated, so start each in a dummy section to end the
        # previous file's last section. Skip this for text with neither a path nor a
        # [Service] header: it is assumed to be an excerpt of [Service].
        section = "[None]\n" if found or "[Service]" in file else ""
        units.setdefault(unit, []).append(f"{section}{file}\n")
    return {unit: "".join(files) for unit, files in units.items()}


def _service_section(text: str) -> tuple[str, list[str]]:
    """Return the text of [Service], and the service keys found in other sections.

    systemd ignores such misplaced keys.
    """
    own, *pieces = _SECTION.split(text)
    sections = list(zip(pieces[::2], pieces[1::2], strict=True))
    others = "".join(body for title, body in sections if title != "Service")
    own += "".join(body for title, body in sections if title == "Service")
    return own, sorted(set(_SERVICE_KEY.findall(others)))


def _unit(text: str, name: str, *, is_own: bool) -> list[Evidence]:
    """Parse a systemd unit. An empty value discards the key's earlier values."""
    keys: dict[str, list[str]] = {}
    service, ignored = _service_section(text)
    for line in _lines(service):
        key, _, value = (each.strip() for each in line.partition("="))
        if value:
            keys.setdefault(key, []).append(value)
        else:
            keys[key] = []
    environment = keys.get("Environment", ())
    variables = variables_in(environment)
    starts = _expanded(keys.get("ExecStart", []), environment, name)
    parts = list(_script(starts, name, variables))
    is_own |= any(is_program(word) for each in starts for word in each.split()[:1])
    unread = [w for each in starts for w in each.split() if _VARIABLE.fullmatch(w)]
    unread += ["EnvironmentFile"] * any(
        keys.get(key) for key in ("EnvironmentFile", "EnvironmentFiles")
    )
    # MemoryMax replaces the older MemoryLimit, which `systemctl show` lists as well.
    limits = keys.get("MemoryLimit", [])[-1:] + keys.get("MemoryMax", [])[-1:]
    limits = [each for each in limits if each != "infinity"]
    if not parts and is_own and (limits or variables or ignored or (starts and unread)):
        parts = [settings_part(name, read_flags([], variables), variables)]
    if unread:
        note = (
            f"{name}: the settings from {' and '.join(unread)} were not read from "
            "this unit. An environment file overrides the unit, so pass it last."
        )
        parts = [part.with_notes(note) for part in parts]
    if ignored:
        note = f"{name}: systemd ignores {' and '.join(ignored)} outside [Service]."
        parts = [part.with_notes(note) for part in parts]
    if keys.get("MemoryHigh", [])[-1:] not in ([], ["infinity"]):
        parts = [part.with_notes(f"{name}: MemoryHigh was not read.") for part in parts]
    # If the unit starts etcd in a container, ignore the unit's memory limit: the
    # container has its own cgroup.
    return [
        part
        if part.configuration.manifest
        else with_limit(part, "".join(limits[-1:]), Sizes.SYSTEMD)
        for part in parts
    ]


def _expanded(commands: list[str], environment: Iterable[str], name: str) -> list[str]:
    """Expand the unit's `Environment` variables in its commands."""
    words = (word.partition("=") for line in environment for word in split_words(line))
    known = {key: value for key, _, value in words}
    used = (
        known.get(each, "") for line in commands for each in _VARIABLE.findall(line)
    )
    if sum(map(len, used)) > _COMMAND_BYTES_MAX:
        raise _too_much(name, f"{_COMMAND_BYTES_MAX >> 10} KiB of expanded variables")
    return [
        _VARIABLE.sub(lambda found: known.get(found[1], found[0]), each)
        for each in commands
    ]


def _script(
    lines: Sequence[str], name: str, variables: Mapping[str, str]
) -> Iterator[Evidence]:
    """Parse shell commands. `VAR=value command` sets VAR for that command only."""
    shared, commands, flags = dict(variables), [], []
    starts = (
        line for line in lines if COMMAND.search(line) or _DOCKER_RUN.search(line)
    )
    _limit_items(sum(1 for _ in starts), name, "commands")
    is_updated = any(map(_DOCKER_UPDATE.match, lines))
    notes = [f"{name}: the limit of `docker update` was not read."] * is_updated
    for line in lines:
        _limit_items(len(shared), name, "variables")
        if found := _DOCKER_RUN.search(line):
            parts = _docker_run(split_words(found[1]), name, shared)
            yield from (part.with_notes(*notes) for part in parts)
        elif found := COMMAND.search(line):
            own = shared | variables_in([line[: found.start(1)]])
            commands.append((split_words(found[1]), own))
        elif found := FLAG_LINE.match(line):
            flags += split_words(found[1])
        else:
            shared |= variables_in([line])
    needed = KEPT if commands or shared else DISTINCTIVE
    # Attach flag lines that were pasted without a continuation mark.
    if len(commands) <= 1:
        words, own = commands[0] if commands else ([], shared)
        commands = [(words + flags, own)]
    for words, own in commands:
        settings = read_flags(words, own)
        given = {*settings.values, *settings.ignored}
        if given & needed or (settings.config_file and needed is KEPT):
            yield settings_part(name, settings, own)


def variables_in(lines: Iterable[str]) -> dict[str, str]:
    """Return the etcd and Go variables that the first command of each line sets."""
    words = (w for line in lines if _ASSIGNMENT.search(line) for w in split_words(line))
    return {found[1]: found[2] for found in map(_ASSIGNMENT.fullmatch, words) if found}


def _docker_run(
    words: list[str], name: str, shared: Mapping[str, str]
) -> Iterator[Evidence]:
    """Read Docker's options up to the image, and etcd's flags after it."""
    limit, variables, unread, mounts = "", {}, [], []
    left = deque(words)
    while left and (found := _DOCKER_OPTION.fullmatch(left[0])):
        left.popleft()
        option, value = found[1] or found[2], found[3]
        has_value = left and not _DOCKER_OPTION.fullmatch(left[0])
        if not value and option not in _DOCKER_SWITCHES and has_value:
            value = left.popleft()
        if option in ("m", "memory"):
            limit = value
        elif option in ("e", "env"):
            key, equals, text = value.partition("=")
            variables[key] = text if equals else shared.get(key, "$")
        elif option == "tmpfs":
            mounts.append(value)
        elif option in ("v", "volume") and is_in_memory(value.partition(":")[0]):
            mounts.append(value.partition(":")[2])
        elif option == "mount" and "type=tmpfs" in value:
            mounts += re.findall(r"(?:target|dst|destination)=([^,]+)", value)
        elif option == "env-file":
            unread.append("--env-file")
    words = [*left]
    image, line = "".join(words[:1]), " ".join(words)
    script = COMMAND.search(line)
    if NO_MEMBER.search(line) or not (
        script or (IMAGE.search(image) and not TOOL.search(line))
    ):
        return
    settings = read_flags(split_words(script[1]) if script else words[1:], variables)
    part = settings_part(name, settings, variables, unread=unread)
    if "$" in image:  # a variable may expand to options
        part = part.with_notes(
            f"{name}: Docker's options from {image} on were not read."
        )
    yield with_limit(with_mounts(part, mounts), limit, Sizes.DOCKER)
