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

SHARED = {"common", "clock", "errors", "releases"}
CORE = {"raft", "mvcc", "lease", "watch", "auth", "peer"}
COMPONENTS = CORE | {"wal", "backend", "engine"}
COMMANDS = {"__init__", "__main__", "cli", "pytest_plugin"}
PROGRAMS = COMMANDS | {"tools.demo", "node.grpc_server"}
MODEL = {"memory", "memory.predict"}
CLUSTER = {"client", "embedded", "embedded.cluster", "pb"}
OPTIONAL = {"diagnosis", "tools", "cli"}
"""Nothing else needs these folders. Only the `ENTRY_POINTS` import them."""
ENTRY_POINTS = {"__init__", "__main__", "cli", "evidence"}

# What each folder may import, besides itself and `SHARED`. A subfolder with its own
# row is not part of its parent here. A name without a row allows only that module.
MAY_IMPORT: dict[str, set[str]] = {
    **{name: set() for name in ("common", "clock", "errors", "releases", "pb")},
    **{name: set() for name in ("raft", "mvcc", "lease", "auth", "wire")},
    "watch": {"mvcc"},
    "peer": {"raft"},
    "wal": {"raft.messages", "raft.codec"},
    "backend": {"mvcc.kv", "mvcc.revision"},
    "engine": CORE - {"peer"},
    "server": COMPONENTS
    | {"memory", "memory.bookkeeping", "memory.inspection", "pb", "wire"},
    "report": MODEL | {"memory.inspection"},
    "client": {"memory.inspection.model", "pb"},
    "probe": {"backend", "client", "memory", "pb", "server.settings", "wal"},
    "node": {"backend", "engine", "lease", "mvcc", "raft", "watch", "pb", *MODEL}
    | {"client.calls", "client.errors", "memory.bookkeeping"}
    | {"server.rpc.rpc_errors", "server.settings.config"},
    "memory": set(),
    "memory.predict": {"memory.capture", "memory.components", "memory.counts"}
    | {
        "memory.etcd_sizes",
        "memory.go_numbers",
        "memory.go_sizes",
        "memory.go_memory",
        "memory.structures",
    },
    "memory.bookkeeping": {"memory.etcd_sizes", "memory.go_sizes"}
    | {"lease", "mvcc", "raft", "watch"},
    "memory.datadir": {"backend", "engine", "memory", "mvcc", "raft", "wal"},
    "memory.inspection": COMPONENTS | MODEL | {"memory.datadir"},
    "trace": COMPONENTS | MODEL | {"report", "server"},
    "embedded": COMPONENTS
    | {"client", "memory.bookkeeping", "memory.datadir", "memory.inspection", *MODEL}
    | {"pb", "server", "trace"},
    # Users catch the same startup errors, whichever process runs the member.
    "embedded.cluster": {"client", "embedded", "memory.capture", "pb", "probe"}
    | {"server.errors", "server.settings"},
    "testing": {
        "client",
        "embedded",
        "embedded.cluster",
        "node",
        "pb",
    },
    "diagnosis": set(),
    "diagnosis.evidence": MODEL
    | {"backend", "client", "memory.datadir", "pb", "probe", "server.settings", "wal"},
    "diagnosis.doctor": MODEL
    | {"client.credentials", "diagnosis.evidence", "probe", "server.settings"},
    "diagnosis.pages": MODEL | {"diagnosis.doctor", "diagnosis.evidence", "report"},
    "diagnosis.view": {"diagnosis.doctor", "diagnosis.evidence", "diagnosis.pages"}
    | {"memory", "probe", "report"},
    "tools": set(),
    "tools.comparison": CLUSTER
    | MODEL
    | {"backend", "mvcc.revision", "node", "probe", "server.errors", "server.settings"},
    "tools.explore": CLUSTER
    | MODEL
    | {"engine.compactor", "memory.inspection", "report"}
    | {"server.errors", "server.rpc.statistics"},
    "tools.lab": MODEL
    | {"client", "embedded.cluster", "memory.inspection", "probe", "report"}
    | {"server.errors"},
    # Users copy the demo, so it imports the public names from `miniet` itself.
    "tools.demo": {"__init__", "client", "embedded", "memory", "memory.inspection"}
    | {"pb", "report", "trace"},
    "evidence": {"diagnosis.evidence"},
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
# The entries of a folder in import order: each imports only from those before it.
ORDER_INSIDE = {
    "embedded": "interrupts processes setup proxy link data faults time_travel sizes "
    "budget async_server hosting controls server cluster",
    "trace": "keys data output memory_trace tracer",
}
# These modules decode entries or key-value pairs with protobuf, but no message outlives
# the decoding function.
ALSO_MAY_IMPORT = {"engine.request_codec": {"pb"}, "mvcc.bulk": {"pb"}}
# This module reads ToyNode's watch streams. The model imports nothing from the core.
ALSO_MAY_IMPORT["testing.node_target"] = {"watch"}
# This module uses the engine's copy of etcd's rule on txns that write a key twice.
ALSO_MAY_IMPORT["testing.validation"] = {"engine"}

# The folders or modules that may use each library.
ONLY_IN: dict[str, set[str]] = {
    "asyncio": {"server", "embedded", "testing.caches", "trace.tracer.block"}
    | PROGRAMS,
    "grpc": {"client", "testing"} | PROGRAMS,
    "uvloop": {"server"} | COMMANDS,
    **{name: {"common.system"} for name in ("ctypes", "fcntl", "resource")},
    "hpack": {"wire"},
    "httptools": {"server"},
    "prometheus_client": {"server", "probe.metrics"},
    "trustme": {"embedded.setup.security"},
    "google": {"pb", "embedded", "server", "client", "diagnosis.evidence", "node"}
    | {"tools.comparison"},
    "lmdb": {"backend"},
    "msgspec": {"memory.records"},
    "crc32c": {"common.checksum"},
    "sortedcontainers": COMPONENTS,
    "click": COMMANDS,
    "rich": {"common.table", "cli"},
    "plotly": {"report.html.writer"},
    "matplotlib": {"report.plot"},
    "pytest": {"pytest_plugin"},
    "hypothesis": {"testing"},
    "bcrypt": {"server.services.passwords", "server.member.logged_passwords"},
    "jwt": {"server.member.tokens"},
    "webencodings": {"common.decoding"},
    "websockets": {"server.transport.websocket"},
    "cryptography": {
        "server.member.tokens",
        "server.transport.client_certificates",
        "server.transport.own_certificate",
    },
    "yaml": {"diagnosis.evidence", "common.yaml_loader"},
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
# This shared module only wraps `os`, so the same rule applies to it.
DIRECTORIES = "miniet.common.directories"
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
    """Folders import only what `MAY_IMPORT` lists."""
    for module, found in _own_imports(modules):
        row, target = row_of(module.name), row_of(found.target)
        if row in COMMANDS or target == row:
            continue
        also = ALSO_MAY_IMPORT.get(module.name.removeprefix("miniet."), set())
        allowed = MAY_IMPORT.get(row, set()) | also
        if not _covers(allowed if row in SHARED else allowed | SHARED, found.target):
            names = ", ".join(sorted(allowed)) or "itself"
            yield (
                f"{module.at(found.line)}: {row} imports {found.target} "
                f"(it may import only {names})"
            )


def row_of(name: str) -> str:
    """Return the row of `MAY_IMPORT` that applies to a module."""
    parts = name.split(".")[1:] or ["__init__"]
    subfolder = ".".join(parts[:2])
    return subfolder if subfolder in MAY_IMPORT else parts[0]


def documented_order() -> list[str]:
    """Return the folders of `miniet/` in the import order of `docs/architecture.md`."""
    tree = (ROOT / "docs/architecture.md").read_text("utf-8").split("```")[1]
    return re.findall(r"(?m)^.{10}(\w+)/", tree)[::-1]


def upward_imports(modules: Modules) -> Iterator[str]:
    """A folder imports only from earlier ones, so there is no cycle between folders."""
    order = documented_order()
    for module, found in _own_imports(modules):
        target = row_of(found.target).partition(".")[0]
        if (
            module.package in order
            and target in order[order.index(module.package) + 1 :]
        ):
            yield (
                f"{module.at(found.line)}: {module.package} imports {found.target} "
                "(which comes later in docs/architecture.md)"
            )


def optional_imports(modules: Modules) -> Iterator[str]:
    """Only the entry points import an optional folder from outside it."""
    for module, found in _own_imports(modules):
        target = row_of(found.target).partition(".")[0]
        if target in OPTIONAL and module.package not in {target, *ENTRY_POINTS}:
            yield (
                f"{module.at(found.line)}: {module.package} imports {found.target} "
                f"(only {', '.join(sorted(ENTRY_POINTS))} import an optional folder)"
            )


def upward_imports_inside(modules: Modules) -> Iterator[str]:
    """The entries of a folder import each other in the order of `ORDER_INSIDE`."""
    for module, found in _own_imports(modules):
        order = ORDER_INSIDE.get(module.package, "").split()
        own, other = (name.split(".")[1:3] for name in (module.name, found.target))
        is_inside = order and len(own) == len(other) == 2 and own[0] == other[0]
        if is_inside and order.index(other[1]) > order.index(own[1]):
            yield (
                f"{module.at(found.line)}: {own[1]} imports {found.target} "
                "(which comes later in ORDER_INSIDE)"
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
        if library in ONLY_IN:
            users = ONLY_IN[library]
            if not _covers(users, module.name):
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
        if _covers(PROGRAMS, module.name):
            continue
        for call in _calls(module, "print"):
            yield (
                f"{module.at(call.lineno)}: {module.package} prints "
                "(only the command line does)"
            )


def patchable_calls(modules: Modules) -> Iterator[str]:
    """An embedded server uses no clock or sleep that a user's tests might patch."""
    packages = {"server", "embedded", "wal", "backend"}
    for module in modules.values():
        if (
            module.package not in packages
            and module.name != "miniet.trace.tracer.block"
        ):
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


def _own_imports(modules: Modules) -> Iterator[tuple[Module, Import]]:
    for module, found in _all_imports(modules):
        if found.target.partition(".")[0] == "miniet":
            yield module, found


def _covers(allowed: set[str], name: str) -> bool:
    """Whether a module is listed, by its row or by a longer part of its name."""
    row, parts = row_of(name), name.split(".")[1:]
    longer = range(row.count(".") + 2, len(parts) + 1)
    return row in allowed or any(".".join(parts[:n]) in allowed for n in longer)


def _reaches_out(package: str, target: str) -> bool:
    if target == DIRECTORIES:
        return package in CORE | {"engine"}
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
