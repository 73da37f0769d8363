"""No signature or `repr` shows a secret, and no file is written for others to read."""

import ast
import dataclasses
import inspect
import os
import pkgutil
import re
from importlib import import_module
from pathlib import Path

import miniet

_SECRET = re.compile(
    r"password(_hash|s)?|token|secret|(private|sign)_key|environment|variables"
    r"|headers|metadata|words"
)
_HARMLESS = {
    "_Captured.variables",  # GOGC and GODEBUG
    "Head.headers",  # of a peer's response
    "Response.headers",
    "WalContents.metadata",  # the IDs of the member and its cluster
}
_WRITES = {"write_text", "write_bytes", "touch", "copyfile", "copy2", "copytree"}
_OTHER_WRITERS = {
    "common/directories.py",  # a marker with its directory's name
    "embedded/cluster/layout.py",  # the ports of a test cluster
    "memory/process.py",  # /proc/PID/clear_refs
    "server/transport/own_certificate.py",  # a public certificate
}


def definitions():
    """Yield the package's classes, functions and methods."""
    for found in pkgutil.walk_packages(miniet.__path__, "miniet."):
        if found.name.endswith("__main__"):
            continue
        for value in list(vars(import_module(found.name)).values()):
            is_code = inspect.isclass(value) or inspect.isfunction(value)
            if is_code and value.__module__ == found.name:
                yield value
                members = list(vars(value).values()) if inspect.isclass(value) else ()
                yield from (getattr(each, "__func__", each) for each in members)


def test_no_default_argument_holds_the_environment():
    showing = [
        function.__qualname__
        for function in filter(inspect.isfunction, definitions())
        if f"'PATH': {os.environ['PATH']!r}" in str(inspect.signature(function))
    ]
    assert not showing


def test_no_dataclass_shows_a_secret_in_its_repr():
    shown = {
        f"{kind.__name__}.{field.name}"
        for kind in filter(dataclasses.is_dataclass, definitions())
        for field in dataclasses.fields(kind)
        if field.repr and _SECRET.fullmatch(field.name)
    }
    assert shown == _HARMLESS


def is_write(node):
    match node:
        case ast.Call(func=ast.Attribute(attr="open") | ast.Name(id="open")):
            words = (*node.args, *(keyword.value for keyword in node.keywords))
            return any(re.fullmatch(r"'[wax][bt+]*'", ast.unparse(w)) for w in words)
        case ast.Call(func=ast.Attribute(attr=name)):
            return name in _WRITES
    return False


def test_files_are_written_through_open_private():
    root = Path(miniet.__file__).parent
    names = re.compile(rf"\b({'|'.join(_WRITES)}|open)\b")
    writers = {
        path.relative_to(root).as_posix()
        for path in root.rglob("*.py")
        # Parsing is slow, and few files have one of the names.
        if names.search(text := path.read_text("utf-8"))
        and any(map(is_write, ast.walk(ast.parse(text))))
    }
    assert writers == _OTHER_WRITERS
