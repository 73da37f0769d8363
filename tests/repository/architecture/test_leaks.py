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
    if not isinstance(node, ast.Call):
        return False
    owner, _, name = ast.unparse(node.func).rpartition(".")
    words = (*node.args, *(keyword.value for keyword in node.keywords))
    has_mode = any(re.fullmatch(r"'[wax][bt+]*'", ast.unparse(w)) for w in words)
    return (owner and name in _WRITES) or (name == "open" and has_mode)


def test_files_are_written_through_open_private():
    root = Path(miniet.__file__).parent
    writers = {
        path.relative_to(root).as_posix()
        for path in root.rglob("*.py")
        if any(map(is_write, ast.walk(ast.parse(path.read_bytes()))))
    }
    assert writers == _OTHER_WRITERS
