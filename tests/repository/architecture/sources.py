"""The sources of a tree as modules with their imports; nothing is executed."""

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]


@dataclass(frozen=True, slots=True)
class Import:
    """One imported name: `target` is a dotted module, or a name in one."""

    target: str
    line: int
    is_for_typing: bool  # below `if TYPE_CHECKING:`


@dataclass(frozen=True, slots=True)
class Module:
    """One source file."""

    name: str  # dotted; that of the package for an `__init__.py`
    path: Path
    nodes: tuple[ast.AST, ...]  # all of its syntax tree
    imports: tuple[Import, ...]

    @property
    def package(self) -> str:
        """The part of miniet it belongs to: `raft`; for a file at the root its stem.

        The root's own `__init__.py` is `__init__`.
        """
        parts = self.name.split(".")
        return parts[1] if len(parts) > 1 else "__init__"

    def at(self, line: int) -> str:
        """A place in the form that editors and terminals open."""
        path = self.path
        return f"{path.relative_to(ROOT) if path.is_relative_to(ROOT) else path}:{line}"


def read_tree(root: Path = ROOT) -> dict[str, Module]:
    """Read all modules of `root/miniet` by name, generated code left out."""
    paths = sorted(root.glob("miniet/**/*.py"))
    names = {path: _name(path.relative_to(root)) for path in paths}
    known = set(names.values())
    return {
        name: _read(name, path, known)
        for path, name in names.items()
        if not name.startswith("miniet.pb.")
    }


def _name(path: Path) -> str:
    parts = path.with_suffix("").parts
    return ".".join(parts[:-1] if parts[-1] == "__init__" else parts)


def _read(name: str, path: Path, known: set[str]) -> Module:
    text = path.read_text()
    tree = ast.parse(text, str(path))
    base = name if path.name == "__init__.py" else name.rpartition(".")[0]
    imports = tuple(_imports(tree, base, known, False))
    return Module(name, path, tuple(ast.walk(tree)), imports)


def _imports(
    node: ast.AST, base: str, known: set[str], for_typing: bool
) -> Iterator[Import]:
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.Import | ast.ImportFrom):
            for target in _targets(child, base, known):
                yield Import(target, child.lineno, for_typing)
            continue
        if isinstance(child, ast.expr):  # it cannot contain an import
            continue
        typing = for_typing or (
            isinstance(child, ast.If) and "TYPE_CHECKING" in ast.unparse(child.test)
        )
        yield from _imports(child, base, known, typing)


def _targets(
    node: ast.Import | ast.ImportFrom, base: str, known: set[str]
) -> Iterator[str]:
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
        return
    source = node.module or ""
    if node.level:
        above = base.split(".")[: len(base.split(".")) - node.level + 1]
        source = ".".join([*above, *([source] if source else [])])
    for alias in node.names:
        # `from miniet import clock` and `from miniet.clock import Clock` both target
        # the module. A name from another library is kept in full.
        full = f"{source}.{alias.name}"
        is_ours = source.split(".")[0] == "miniet"
        yield full if full in known or not is_ours else source


def makefiles(root):
    """Return the Makefile and the files that it includes."""
    return [root / "Makefile", *sorted(root.glob("tests/*.mk"))]


def targets_in(makefile):
    return re.findall(r"(?m)^([a-z-]+):", makefile.read_text("utf-8"))
