"""A history as shell commands.

The commands delete keys and compact, so they must not reach the cluster that the user's
etcdctl connects to by default. They therefore call etcdctl through a shell function
that requires the variable `TEST_ENDPOINT`.

A counterexample shows the responses only for the last command, or for the first watcher
that received a wrong response. Requests for long-lived watchers are piped to `etcdctl
watch --interactive`, which always ends with an EOF error.
"""

import re
from collections.abc import Iterator
from dataclasses import replace

from miniet.common.commands import Placeholder, command
from miniet.common.keys import prefix_range
from miniet.testing.api import (
    Compact,
    Compare,
    CompareTarget,
    Defragment,
    DeleteRange,
    Grant,
    HashKV,
    History,
    MeasureSpace,
    OpenWatcher,
    Operation,
    Put,
    Range,
    ReadEvents,
    Reason,
    Request,
    RequestProgress,
    Restart,
    Revoke,
    StopReading,
    StreamRequest,
    Txn,
    Watch,
    padded_number,
)
from miniet.testing.generator import operations_of
from miniet.testing.model import Model

ENDPOINT_VARIABLE = "TEST_ENDPOINT"
_ETCDCTL = "test_etcdctl"
# Without --discovery-srv=, a variable in the user's shell would override --endpoints.
_CALL = command(
    "etcdctl", Placeholder(ENDPOINT_VARIABLE, "--endpoints="), "--discovery-srv="
)
PREAMBLE = [
    f"# Set {ENDPOINT_VARIABLE} to a new, empty server: these commands destroy data.",
    f'{_ETCDCTL}() {{ {_CALL} "$@"; }}',
]

REPEATS_MIN = 200
"""A value that repeats one byte at least this often is printed as an expression."""
_ARGUMENT_BYTES_MAX = (128 << 10) - 1  # Linux's limit for one argument of a program

_VERBS = {
    Range: "get",
    Put: "put",
    DeleteRange: "del",
    Watch: "watch",
    OpenWatcher: "watch",
    Compact: "compact",
    HashKV: "endpoint hashkv",
    Defragment: "defrag",
}
_FLAGS = {
    "revision": "--rev={}",
    "start_revision": "--rev={}",
    "limit": "--limit={}",
    "lease": '--lease="$lease{}"',
    "prev_kv": "--prev-kv",
    "physical": "--physical",
    "keys_only": "--keys-only",
    "serializable": "--consistency=s",
    "ignore_lease": "--ignore-lease",
    "ignore_value": "--ignore-value",
}
_OPERATORS = "=", ">", "<", "!="
"""In the order of `CompareResult`."""
_COMMENT = "# Send "
_EXPANSION = re.compile(r'"\$[^"]*"')
_PLAIN_WORD = re.compile(rb"[\w/][\w/.-]*")


class _InexpressibleError(Exception):
    """The request has an option or bytes that this module cannot put in a command."""


def commands(history: History) -> list[str]:
    """Return one line per request, annotated with the resulting revision or error.

    From the first `OpenWatcher` onward, the lines form a shell block whose output is
    piped to `etcdctl watch`.
    """
    model, lines, indent = Model(), [], ""
    for count, request in enumerate(history, 1):
        before, (text, remark) = model.revision, _closest_line(request, model)
        if isinstance(request, StreamRequest) and not indent:
            lines.append("{ exec 3>&1 >&2  # descriptor 3 is the input of the watch")
            indent = "  "
        following = history[count] if count < len(history) else None
        if isinstance(request, OpenWatcher) and not isinstance(
            following, StreamRequest
        ):
            text += "; sleep 1"  # Give the watcher time to start before the next write.
        elif indent and isinstance(request, Restart | StopReading):
            text = f"read -r _  {text} Then press Enter."
        elif isinstance(request, Watch) and following:
            # Comment out the watch, which would block the next commands.
            text = f"# {text.removeprefix('# ')}"
        if isinstance(outcome := model.apply(request), Reason):
            text += "" if isinstance(request, HashKV) else f"  # error: {outcome.value}"
        elif model.revision > before:
            text += f"  # revision {model.revision}"
        lines.append(indent + text + remark)
    return [*lines, f"}} | {_ETCDCTL} watch --interactive"] if indent else lines


def _closest_line(request: Request, model: Model) -> tuple[str, str]:
    """Return a command with the same effect on the keys, and a trailing shell comment.

    etcdctl lacks nested txns, and comparisons of ranges or leases. For such a txn, the
    model decides the comparisons, and the command has only the operations that run.
    """
    text = line(request)
    if isinstance(request, Grant) and request.lease_id in model.leases:
        # Print this grant as a comment. In the history it fails, because its ID is in
        # use. As a command it would succeed, because etcdctl cannot choose the ID.
        return f"{_COMMENT}{request!r}", ""
    may_write = not all(isinstance(each, Range) for each in operations_of(request))
    if isinstance(request, Txn) and may_write and text.startswith(_COMMENT):
        simplified = line(Txn(success=tuple(_chosen_operations(request, model))))
        if not simplified.startswith(_COMMENT):
            return simplified, f"  # simplified from {request!r}"
    return text, ""


def _chosen_operations(txn: Txn, model: Model) -> Iterator[Operation]:
    for each in txn.success if model.txn(Txn(txn.compare)).succeeded else txn.failure:
        if isinstance(each, Txn):
            yield from _chosen_operations(each, model)
        # A read changes no key, but keep it: reading a compacted or future revision
        # makes the whole txn fail.
        elif isinstance(each, Range):
            yield Range(each.key, each.range_end, revision=each.revision)
        else:
            yield each


def line(request: Request) -> str:
    """Return a request as a shell command, or as a comment if it has no command."""
    try:
        _require_no_negative_argument(request)
        match request:
            case Restart():
                signal = "SIGKILL" if request.kill else "SIGTERM"
                return f"# Stop the server with {signal}, and start it again."
            case Grant():
                grant = f"{_ETCDCTL} lease grant {request.ttl_s}"
                return f"lease{request.lease_id}=$({grant} | cut -d' ' -f2)"
            case Revoke():
                return f'{_ETCDCTL} lease revoke "$lease{request.lease_id}"'
            case MeasureSpace():
                return f"{_ETCDCTL} defrag && {_ETCDCTL} endpoint status"
            case OpenWatcher() if request.count > 1:
                return f'yes "{_arguments(request)}" | head -{request.count} >&3'
            case OpenWatcher():
                return f'echo "{_arguments(request)}" >&3'
            case RequestProgress():
                return "echo progress >&3"
            case StopReading():
                return "# Suspend the watch's process with SIGSTOP until the next read."
            case ReadEvents():
                return "sleep 1  # read the events"
            case Put() if len(request.value) > _ARGUMENT_BYTES_MAX:
                rest = _arguments(replace(request, value=b"")).replace(' ""', "")
                return f"printf %s {_word(request.value)} | {_ETCDCTL} {rest}"
            case Txn():
                return f"{_txn_input(request)} | {_ETCDCTL} txn"
        return f"{_ETCDCTL} {_arguments(request)}"
    except _InexpressibleError:
        return f"{_COMMENT}{request!r}"


def _require_no_negative_argument(request: Request) -> None:
    """Raise `_InexpressibleError` for a negative lease ID, TTL or compact revision.

    In a command, the minus sign would look like a flag, or make the name of a shell
    variable invalid.
    """
    names = ["lease", "lease_id", "ttl_s", *["revision"] * isinstance(request, Compact)]
    for each in operations_of(request):
        if any(getattr(each, name, 0) < 0 for name in names):
            raise _InexpressibleError


def _txn_input(txn: Txn) -> str:
    sections = (
        map(_condition, txn.compare),
        map(_arguments, txn.success),
        map(_arguments, txn.failure),
    )
    text = "".join(rf"{each}\n" for section in sections for each in (*section, ""))
    # The shell expands nothing in single quotes, so pass expansions as arguments.
    template = _EXPANSION.sub("%s", text)
    return " ".join([f"printf '{template}'", *_EXPANSION.findall(text)])


def _condition(compare: Compare) -> str:
    if compare.range_end or compare.target == CompareTarget.LEASE:
        raise _InexpressibleError
    target, operand = CompareTarget(compare.target).name.lower(), compare.operand
    value = _word(operand) if isinstance(operand, bytes) else operand
    return f'{target}("{_word(compare.key)}") {_OPERATORS[compare.result]} "{value}"'


def _arguments(request: Request) -> str:
    if type(request) not in _VERBS:
        raise _InexpressibleError
    words, fields = [_VERBS[type(request)]], request.given()
    if key := fields.pop("key", None):
        words += _interval(key, fields.pop("range_end", b""))
    if isinstance(request, Put) and not request.ignore_value:
        value = fields.pop("value", b"")
        words.append(_word(value) if value else '""')
    elif isinstance(request, Compact):
        words.append(str(fields.pop("revision")))
    elif isinstance(request, Watch | OpenWatcher):
        fields = {n: fields[n] for n in fields if n not in ("watcher_id", "count")}
        if request.start_revision:
            fields["start_revision"] = request.start_revision
        # watch has no --from-key, so end the range at "~", above all plain keys.
        if request.range_end == b"\0":
            words[-1] = "'~'"
    if fields.keys() - _FLAGS.keys():
        raise _InexpressibleError
    return " ".join(words + [_FLAGS[name].format(fields[name]) for name in fields])


def _interval(key: bytes, end: bytes) -> list[str]:
    if not end:
        return [_word(key)]
    flags = {prefix_range(key)[1]: "--prefix", b"\0": "--from-key"}
    return [_word(key), flags.get(end) or _word(end)]


def _word(text: bytes) -> str:
    """Return `text` as one shell word.

    A large zero-padded number or a long run of one character becomes a `printf`
    substitution. Other text is accepted only if it needs no quoting.
    """
    if number := padded_number(text):
        return f'"$(printf %0{len(text)}d {number})"'
    if not _PLAIN_WORD.fullmatch(text):
        raise _InexpressibleError
    if len(text) >= REPEATS_MIN and text.count(text[0]) == len(text):
        return f'"$(printf %0{len(text)}d 0 | tr 0 {chr(text[0])})"'
    return text.decode()
