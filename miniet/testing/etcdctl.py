"""A history as shell commands.

The commands delete keys and compact. So they call a shell function that needs a
variable, and never reach the cluster that the user's etcdctl would connect to.
"""

import re

from miniet.commands import Placeholder, command
from miniet.keys import prefix_range
from miniet.testing.api import (
    Compact,
    Compare,
    Defragment,
    DeleteRange,
    Grant,
    HashKV,
    History,
    Put,
    Range,
    Reason,
    Request,
    Restart,
    Revoke,
    Txn,
    Watch,
)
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

_VERBS = {
    Range: "get",
    Put: "put",
    DeleteRange: "del",
    Watch: "watch",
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
}
_PLAIN_WORD = re.compile(rb"[\w/][\w/.-]*")


class _InexpressibleError(Exception):
    """The request has an option, or bytes, that this module does not write."""


def commands(history: History) -> list[str]:
    """Return one line per request, with the revision or the error that it leads to."""
    model, lines = Model(), []
    for count, request in enumerate(history, 1):
        before, text = model.revision, line(request)
        if isinstance(request, Watch) and count < len(history):
            text = f"# {text.removeprefix('# ')}"  # it would block the next commands
        if isinstance(outcome := model.apply(request), Reason):
            text += "" if isinstance(request, HashKV) else f"  # error: {outcome.value}"
        elif model.revision > before:
            text += f"  # revision {model.revision}"
        lines.append(text)
    return lines


def line(request: Request) -> str:
    """Return a request as a command, or else as a comment."""
    try:
        match request:
            case Restart():
                signal = "SIGKILL" if request.kill else "SIGTERM"
                return f"# Stop the server with {signal}, and start it again."
            case Grant():
                grant = f"{_ETCDCTL} lease grant {request.ttl_s}"
                return f"lease{request.lease_id}=$({grant} | cut -d' ' -f2)"
            case Revoke():
                return f'{_ETCDCTL} lease revoke "$lease{request.lease_id}"'
            case Txn():
                return f"printf '{_txn_input(request)}' | {_ETCDCTL} txn"
        return f"{_ETCDCTL} {_arguments(request)}"
    except _InexpressibleError:
        return f"# Send {request!r}"


def _txn_input(txn: Txn) -> str:
    if any(isinstance(each, Put) and each.lease for each in txn.success + txn.failure):
        raise _InexpressibleError
    sections = (
        map(_condition, txn.compare),
        map(_arguments, txn.success),
        map(_arguments, txn.failure),
    )
    return "".join(rf"{text}\n" for section in sections for text in (*section, ""))


def _condition(compare: Compare) -> str:
    if compare != Compare(compare.key):
        raise _InexpressibleError
    return f'version("{_word(compare.key)}") = "0"'


def _arguments(request: Request) -> str:
    if type(request) not in _VERBS:
        raise _InexpressibleError
    words, fields = [_VERBS[type(request)]], request.given()
    if key := fields.pop("key", None):
        words += _interval(key, fields.pop("range_end", b""))
    if isinstance(request, Put):
        value = fields.pop("value", b"")
        words.append(_word(value) if value else '""')
    elif isinstance(request, Compact):
        words.append(str(fields.pop("revision")))
    elif isinstance(request, Watch):
        fields["start_revision"] = request.start_revision
        if request.range_end == b"\0":  # watch has no --from-key; plain keys sort below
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
    """Return text that needs no quoting in the shell, in printf or in a txn."""
    if not _PLAIN_WORD.fullmatch(text):
        raise _InexpressibleError
    return text.decode()
