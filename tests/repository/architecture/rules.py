"""Rules for the source code as tables, each with a function that finds violations.

Every function takes the modules of a tree and yields one line per violation:
`file:line: what is wrong (the rule)`.
"""

import ast
import re
import sys
from collections.abc import Iterator, Mapping

from tests.repository.architecture.sources import ROOT, Import, Module

Modules = Mapping[str, Module]

LEAVES = {
    "keys", "quantities", "system", "yaml_loader",
    "steps", "dict_like",
    "errors", "clock", "releases", "version", "protowire", "compiled", "schema",
    "checksum", "deprecated", "commands", "terminal", "units", "importing",
}  # fmt: skip
CORE = {"raft", "mvcc", "lease", "watch", "auth", "peer"}
COMPONENTS = CORE | {"wal", "backend", "engine"}
COMMANDS = {"__init__", "__main__", "cli", "demo", "pytest_plugin"}

# The other miniet packages that each package may import. A dotted name allows one
# module. A package that is not listed may import none.
MAY_IMPORT: dict[str, set[str]] = {
    **{leaf: set() for leaf in LEAVES},
    "importing": {"compiled", "deprecated"},
    "directories": {"system"},
    "retired": LEAVES | {"memory", "predict", "raft", "report"},
    "pb": set(),
    "raft": LEAVES,
    "mvcc": LEAVES,
    "lease": LEAVES,
    "auth": LEAVES,
    "watch": LEAVES | {"mvcc"},
    "peer": LEAVES | {"raft"},
    "wal": LEAVES | {"directories", "raft.messages", "raft.codec"},
    "backend": LEAVES | {"directories", "mvcc.kv", "mvcc.revision"},
    "engine": LEAVES | CORE - {"peer"},
    "memory": LEAVES,
    "predict": LEAVES
    | {"memory.capture", "memory.components", "memory.counts", "memory.go_numbers"},
    "doctor": LEAVES | {"client.credentials", "evidence", "memory", "predict"},
    "report": LEAVES | {"doctor", "evidence", "inspection.model", "memory", "predict"},
    "inspection": LEAVES | COMPONENTS | {"datadir", "memory", "predict"},
    "explore": LEAVES
    | {"client", "cluster", "embedded", "inspection", "memory", "pb", "predict"}
    | {"engine.compactor", "report", "server.errors", "server.rpc.statistics"}
    | {"directories", "view.local"},
    "testing": LEAVES
    | {"client", "cluster", "directories", "embedded", "pb"}
    | {"node", "node_limits"},
    "view": LEAVES | {"doctor", "evidence", "inspection", "report"},
    "client": LEAVES | {"inspection.model", "pb"},
    "evidence": LEAVES
    | {"backend", "client", "datadir", "directories", "memory", "pb", "predict", "wal"},
    "datadir": LEAVES | {"backend", "engine", "memory", "mvcc", "raft", "wal"},
    # Users catch the same startup errors, whichever process runs the member.
    "cluster": LEAVES
    | {
        "client",
        "directories",
        "embedded",
        "evidence",
        "inspection",
        "memory.capture",
        "pb",
        "server.errors",
        "server.settings",
    },
    "lab": LEAVES
    | {"client", "cluster", "evidence", "inspection", "memory", "predict", "report"}
    | {"directories", "server.errors"},
    # The observer acts as a client to join the cluster, and then runs a server.
    "observer": LEAVES
    | {"client", "cluster.ports", "embedded", "evidence", "memory", "pb", "server"}
    | {"directories"},
    "embedded": LEAVES
    | COMPONENTS
    | {
        "trace",
        "client",
        "datadir",
        "directories",
        "inspection",
        "memory",
        "pb",
        "predict",
        "server",
    },
    "trace": LEAVES
    | COMPONENTS
    | {"doctor", "inspection", "memory", "predict", "report", "server"},
    "node": LEAVES
    | {"backend", "lease", "mvcc", "raft", "watch", "pb", "memory.structures"}
    | {"client.calls", "client.errors", "node_events", "node_requests"}
    | {"engine", "memory.counts", "node_estimate", "node_limits", "node_settings"},
    "node_estimate": LEAVES | {"memory", "mvcc", "node_requests", "predict"},
    "node_settings": LEAVES,
    "node_events": {"client.calls", "client.errors", "node_limits", "pb", "watch"},
    "node_limits": {"backend.errors", "server.settings.config"},
    "node_requests": LEAVES
    | {"engine.results", "lease", "mvcc", "node_limits", "pb", "server.rpc.rpc_errors"},
    "wire": LEAVES,
    "server": LEAVES
    | COMPONENTS
    | {"directories", "inspection", "memory", "pb", "wire"},
}
# The allowed imports among the server's subpackages. Each may import `errors`. Modules
# directly in `server` may import every subpackage.
SERVER_MAY_IMPORT: dict[str, set[str]] = {
    "settings": set(),
    "rpc": set(),
    "member": {"settings", "rpc"},
    "services": {"settings", "rpc", "member"},
    "http": {"rpc", "member"},
    "gateway": {"rpc", "http"},
    "transport": {"settings", "rpc", "http"},
    "peers": {"settings", "rpc", "http", "member", "transport"},
}
# These modules decode entries or key-value pairs with protobuf, but no message outlives
# the decoding function.
ALSO_MAY_IMPORT = {"engine.request_codec": {"pb"}, "mvcc.bulk": {"pb"}}
# This module reads ToyNode's watch streams. The model imports nothing from the core.
ALSO_MAY_IMPORT["testing.node_target"] = {"watch"}

# The packages that may use each library. A dotted name is one module.
ONLY_IN: dict[str, set[str]] = {
    "asyncio": {"server", "embedded", "testing.caches", "trace.block"} | COMMANDS,
    "grpc": {"client", "testing"} | COMMANDS,
    "uvloop": {"server"} | COMMANDS,
    **{name: {"system"} for name in ("ctypes", "fcntl", "resource")},
    "hpack": {"wire"},
    "httptools": {"server"},
    "prometheus_client": {"server", "evidence"},
    "trustme": {"embedded.security"},
    "google": {"pb", "embedded", "server", "client", "evidence"}
    | {"node", "node_requests", "demo.toy_node"},
    "lmdb": {"backend"},
    "crc32c": {"checksum"},
    "sortedcontainers": COMPONENTS,
    "click": COMMANDS,
    "rich": {"report", "lab", "trace.layout"} | COMMANDS,
    "plotly": {"report.html.writer"},
    "matplotlib": {"report.plot", "trace.chart"},
    "pytest": {"pytest_plugin"},
    "hypothesis": {"testing"},
    "bcrypt": {"server.services.passwords", "server.member.logged_passwords"},
    "jwt": {"server.member.tokens"},
    "websockets": {"server.transport.websocket"},
    "cryptography": {
        "server.member.tokens",
        "server.transport.client_certificates",
        "server.transport.own_certificate",
    },
    "yaml": {"evidence", "yaml_loader"},
}

# Standard modules that the core and the engine may not import, because they must not
# access the OS or block.
NEVER_IN_CORE = {
    "concurrent", "fcntl", "glob", "io", "logging", "mmap", "multiprocessing", "os",
    "pathlib", "random", "secrets", "select", "selectors", "shutil", "signal",
    "socket", "ssl", "subprocess", "sys", "tempfile", "threading", "time", "uuid",
}  # fmt: skip
# Allowed as the type of an injected generator; `random`'s functions stay forbidden.
ALLOWED_IN_CORE = {"random.Random"}
ENGINE_MAY = {"logging"}

# The code that setup.py compiles. Like all sources here, setup.py is parsed, not run.
_SETUP = {
    ast.unparse(node.targets[0]): ast.literal_eval(node.value)
    for node in ast.parse((ROOT / "setup.py").read_text()).body
    if isinstance(node, ast.Assign) and isinstance(node.value, ast.Tuple)
}
COMPILED_PACKAGES: tuple[str, ...] = _SETUP["_PACKAGES"]
COMPILED_MODULES: tuple[str, ...] = _SETUP["_MODULES"]

FUNCTION_LINES_MAX = 60


def foreign_imports(modules: Modules) -> Iterator[str]:
    """Packages import only what `MAY_IMPORT` lists."""
    for module, found in _all_imports(modules):
        if found.target.split(".")[0] != "miniet" or module.package in COMMANDS:
            continue
        target = found.target.removeprefix("miniet").removeprefix(".")
        if target.split(".")[0] == module.package:
            continue
        own = module.name.removeprefix("miniet.")
        allowed = MAY_IMPORT.get(module.package, set())
        if not _covers(allowed | ALSO_MAY_IMPORT.get(own, set()), target):
            names = ", ".join(sorted(allowed)) or "itself"
            yield (
                f"{module.at(found.line)}: {module.package} imports {found.target} "
                f"(it may import only {names})"
            )


def documented_layers() -> dict[str, int]:
    """Return the layer of each package in the table of `docs/architecture.md`."""
    layers, layer = {}, 0
    for row in (ROOT / "docs/architecture.md").read_text().splitlines():
        layer += row.startswith("| **")
        if row.startswith(("| **", "| |")):
            packages = re.findall(r"`miniet/(\w+)`", row.split("|")[2])
            layers |= dict.fromkeys(packages, layer)
    return layers


def imports_from_later_layers(modules: Modules) -> Iterator[str]:
    """A package imports only from its own layer and from earlier ones."""
    layers = documented_layers()
    for module, found in _all_imports(modules):
        library, package, *_ = *found.target.split("."), ""
        own = layers.get(module.package)
        if library == "miniet" and own and layers.get(package, 0) > own:
            yield (
                f"{module.at(found.line)}: {module.package} imports {found.target} "
                "(from a later layer of docs/architecture.md)"
            )


def imports_inside_server(modules: Modules) -> Iterator[str]:
    """The server's subpackages import only what `SERVER_MAY_IMPORT` lists."""
    for module, found in _all_imports(modules):
        part = [*module.name.split("."), "", ""][2]
        parts = [*found.target.split("."), "", ""]
        if module.package != "server" or part not in SERVER_MAY_IMPORT:
            continue
        if parts[:2] == ["miniet", "server"] and parts[2] not in (
            SERVER_MAY_IMPORT[part] | {part, "errors"}
        ):
            names = ", ".join(sorted(SERVER_MAY_IMPORT[part])) or "itself"
            yield (
                f"{module.at(found.line)}: server.{part} imports {found.target} "
                f"(it may import only {names})"
            )


def forbidden_libraries(modules: Modules) -> Iterator[str]:
    """Libraries and OS modules are imported only by the packages that may use them."""
    for module, found in _all_imports(modules):
        library = found.target.split(".")[0]
        own = module.name.removeprefix("miniet.")
        if library in ONLY_IN:
            users = ONLY_IN[library]
            if module.package not in users and own not in users:
                yield (
                    f"{module.at(found.line)}: {module.package} imports {library} "
                    f"(allowed only in {', '.join(sorted(users))})"
                )
        elif library not in sys.stdlib_module_names | {"miniet"}:
            yield (
                f"{module.at(found.line)}: {library} is not in the table of libraries "
                "(say in ONLY_IN who may use it)"
            )
        elif _reaches_out(module.package, found.target):
            yield (
                f"{module.at(found.line)}: {module.package} imports {found.target} "
                "(the core is pure)"
            )


def opened_files(modules: Modules) -> Iterator[str]:
    """No file is opened in the core or the engine."""
    for module in modules.values():
        if module.package not in CORE | {"engine"}:
            continue
        for call in _calls(module, "open"):
            yield (
                f"{module.at(call.lineno)}: {module.package} opens a file "
                "(files are opened at the edges)"
            )


def import_cycles(modules: Modules) -> Iterator[str]:
    """No module imports itself through other modules."""
    done: set[str] = set()
    for start in modules:
        yield from _cycles(modules, start, [], done)


def _cycles(
    modules: Modules, name: str, path: list[str], done: set[str]
) -> Iterator[str]:
    if name in done or name not in modules:
        return
    for found in modules[name].imports:
        if found.is_for_typing:
            continue
        if found.target in [*path, name]:
            ring = [*path, name][[*path, name].index(found.target) :]
            yield (
                f"{modules[name].at(found.line)}: "
                f"{' -> '.join([*ring, found.target])} (no import cycles)"
            )
        else:
            yield from _cycles(modules, found.target, [*path, name], done)
    done.add(name)


def prints(modules: Modules) -> Iterator[str]:
    """Only the command line prints."""
    for module in modules.values():
        if module.package in COMMANDS:
            continue
        for call in _calls(module, "print"):
            yield (
                f"{module.at(call.lineno)}: {module.package} prints "
                "(only the command line does)"
            )


def patchable_calls(modules: Modules) -> Iterator[str]:
    """An embedded server uses no clock or sleep that a user's tests might patch."""
    packages = {"server", "embedded", "cluster", "wal", "backend"}
    for module in modules.values():
        if module.package not in packages and module.name != "miniet.trace.block":
            continue
        lines = [
            found.line
            for found in module.imports
            if found.target.split(".")[0] == "time"
        ] + [
            node.lineno
            for node in module.nodes
            if isinstance(node, ast.Attribute) and ast.unparse(node) == "asyncio.sleep"
        ]
        for line in lines:
            yield (
                f"{module.at(line)}: users' tests patch this; import the clocks from "
                "miniet.clock, and sleep from asyncio.tasks"
            )


def unslotted_records(modules: Modules) -> Iterator[str]:
    """Components use records that tracemalloc attributes to the allocating file.

    A NamedTuple is not attributed to any source file, and a dataclass without slots has
    an extra `__dict__` per instance.
    """
    for module in modules.values():
        if module.package not in COMPONENTS:
            continue
        for node in module.nodes:
            if isinstance(node, ast.ClassDef) and _is_unslotted(node):
                yield (
                    f"{module.at(node.lineno)}: {node.name} is a NamedTuple or a "
                    "dataclass without slots (memory boundary)"
                )


def long_functions(modules: Modules) -> Iterator[str]:
    """No function exceeds `FUNCTION_LINES_MAX` lines, excluding its docstring."""
    for module in modules.values():
        for node in module.nodes:
            if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                continue
            count = _lines(node)
            if ast.get_docstring(node) is not None:
                count -= _lines(node.body[0])
            if count > FUNCTION_LINES_MAX:
                yield (
                    f"{module.at(node.lineno)}: {node.name} has {count} lines "
                    f"(sizes: at most {FUNCTION_LINES_MAX})"
                )


def waits_in_handlers(modules: Modules) -> Iterator[str]:
    """Compiled code does not await or yield while it handles an exception.

    mypyc 2.4 would leave that exception set as the thread's current one forever. Every
    later exception would be chained to it, and its frames would never be freed.
    """
    compiled = {name.removesuffix(".py").replace("/", ".") for name in COMPILED_MODULES}
    for module in modules.values():
        if module.package not in COMPILED_PACKAGES and module.name not in compiled:
            continue
        for node in module.nodes:
            if isinstance(node, ast.AsyncWith):
                lines = [node.lineno]
            elif isinstance(node, ast.Try):
                last = [*node.handlers, *node.finalbody]
                lines = [line for part in last for line in _waits(part)]
            else:
                continue
            for line in lines:
                yield (
                    f"{module.at(line)}: waits while it may handle an error "
                    "(compiled, the error is never let go)"
                )


def _all_imports(modules: Modules) -> Iterator[tuple[Module, Import]]:
    return ((module, found) for module in modules.values() for found in module.imports)


def _covers(allowed: set[str], target: str) -> bool:
    """Whether `target`, or a package above it, is allowed."""
    parts = target.split(".")
    return any(".".join(parts[:n]) in allowed for n in range(1, len(parts) + 1))


def _reaches_out(package: str, target: str) -> bool:
    if target in ALLOWED_IN_CORE:
        return False
    library = target.split(".")[0]
    if package == "engine":
        return library in NEVER_IN_CORE - ENGINE_MAY
    return package in CORE and library in NEVER_IN_CORE


def _calls(module: Module, function: str) -> Iterator[ast.Call]:
    for node in module.nodes:
        if (
            isinstance(node, ast.Call)
            and isinstance(node.func, ast.Name)
            and node.func.id == function
        ):
            yield node


def _waits(part: ast.AST) -> Iterator[int]:
    waits = ast.Await | ast.Yield | ast.YieldFrom | ast.AsyncFor
    for node in ast.walk(part):
        if isinstance(node, waits):
            yield node.lineno


def _is_unslotted(node: ast.ClassDef) -> bool:
    if any(ast.unparse(base).endswith("NamedTuple") for base in node.bases):
        return True
    for decorator in node.decorator_list:
        text = ast.unparse(decorator)
        if text.split("(")[0].endswith("dataclass") and "slots=True" not in text:
            return True
    return False


def _lines(node: ast.stmt) -> int:
    return (node.end_lineno or node.lineno) - node.lineno + 1
