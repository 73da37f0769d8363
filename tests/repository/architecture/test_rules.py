"""Each rule finds its breach in a made-up tree, and lets its neighbour pass."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.repository.architecture import rules
from tests.repository.architecture.sources import read_tree

Rule = Callable[[rules.Modules], Iterator[str]]

LONG_BODY = "def f():\n" + "    pass\n" * 60
AWAITING = "async def f(x):\n    try:\n        x()\n    {where}:\n        await x\n"
LONG_DOCSTRING = 'def f():\n    """Say.\n' + "\n" * 60 + '    """\n    pass\n'

# (name, rule, {file: source}, file:line of the breach or None)
CASES: list[tuple[str, Rule, dict[str, str], str | None]] = [
    (
        "the server sleeps in a way that tests mock",
        rules.patchable_calls,
        {"server/node.py": "import asyncio\nasyncio.sleep(1)\n"},
        "server/node.py:2",
    ),
    (
        "the server reads a clock that tests freeze",
        rules.patchable_calls,
        {"server/node.py": "from time import monotonic\n"},
        "server/node.py:1",
    ),
    (
        "a package imports from a later layer",
        rules.upward_imports,
        {"trace/page.py": "import miniet.memory.predict\nimport miniet.tools.lab\n"},
        "trace/page.py:2",
    ),
    (
        "a tool imports the doctor, even lazily",
        rules.optional_imports,
        {"tools/lab/run.py": "def f():\n    import miniet.diagnosis.doctor\n"},
        "tools/lab/run.py:2",
    ),
    (
        "the plugin imports a tool",
        rules.optional_imports,
        {"pytest_plugin.py": "import miniet.tools.lab\n"},
        "pytest_plugin.py:1",
    ),
    (
        "a command joins a tool and the doctor",
        rules.optional_imports,
        {"cli/lab.py": "import miniet.tools.lab\nimport miniet.diagnosis.pages\n"},
        None,
    ),
    (
        "a trace's data imports its output",
        rules.upward_imports_inside,
        {"trace/data/end.py": "import miniet.trace.keys\nimport miniet.trace.output\n"},
        "trace/data/end.py:2",
    ),
    (
        "a folder imports its own later subfolder",
        rules.foreign_imports,
        {"memory/capture.py": "from . import counts\nimport miniet.memory.datadir\n"},
        "memory/capture.py:2",
    ),
    (
        "an allowed folder does not allow a subfolder that has a row",
        rules.foreign_imports,
        {"server/web.py": "import miniet.memory\nimport miniet.memory.predict\n"},
        "server/web.py:2",
    ),
    (
        "one tool imports another",
        rules.foreign_imports,
        {"tools/lab/runner.py": "import miniet.tools.explore\n"},
        "tools/lab/runner.py:1",
    ),
    (
        "a shared module imports another folder",
        rules.foreign_imports,
        {"common/units.py": "import miniet.errors\n"},
        "common/units.py:1",
    ),
    (
        "the core uses the file system through a shared module",
        rules.forbidden_libraries,
        {"mvcc/store.py": "import miniet.common.directories\n"},
        "mvcc/store.py:1",
    ),
    (
        "core imports core",
        rules.foreign_imports,
        {"mvcc/store.py": "\nfrom miniet.lease import Lessor\n"},
        "mvcc/store.py:2",
    ),
    (
        "core imports core by the root",
        rules.foreign_imports,
        {"raft/log.py": "from miniet import mvcc\n", "mvcc/__init__.py": ""},
        "raft/log.py:1",
    ),
    (
        "core imports the public face",
        rules.foreign_imports,
        {"raft/log.py": "from miniet import __version__\n"},
        "raft/log.py:1",
    ),
    (
        "relative import leaves the package",
        rules.foreign_imports,
        {"raft/log.py": "from ..wal import Wal\n"},
        "raft/log.py:1",
    ),
    (
        "import for typing counts too",
        rules.foreign_imports,
        {
            "lease/lessor.py": "from typing import TYPE_CHECKING\n"
            "if TYPE_CHECKING:\n    import miniet.mvcc\n"
        },
        "lease/lessor.py:3",
    ),
    (
        "wal imports more than messages",
        rules.foreign_imports,
        {"wal/wal.py": "from miniet.raft.log import RaftLog\n"},
        "wal/wal.py:1",
    ),
    (
        "a subpackage imports one above it",
        rules.imports_inside_server,
        {"server/rpc/calls.py": "from miniet.server.member.driver import Driver\n"},
        "server/rpc/calls.py:1",
    ),
    (
        "a subpackage imports one below it",
        rules.imports_inside_server,
        {"server/http/pages.py": "from miniet.server.member.driver import Driver\n"},
        None,
    ),
    (
        "engine imports generated code",
        rules.foreign_imports,
        {"engine/apply.py": "from miniet.pb import rpc_pb2\n"},
        "engine/apply.py:1",
    ),
    (
        "a package without a row",
        rules.foreign_imports,
        {"attic/box.py": "import miniet.raft\n"},
        "attic/box.py:1",
    ),
    (
        "arrows of the drawing",
        rules.foreign_imports,
        {
            "watch/stream.py": "from miniet.mvcc.kv import Event\n",
            "wal/wal.py": "from miniet.raft.messages import Entry\n",
            "engine/engine.py": "from miniet import lease, common\n",
            "engine/request_codec.py": "from miniet.pb import rpc_pb2\n",
            "server/services/kv.py": "from miniet.engine import Engine\n",
            "mvcc/store.py": "from .txn import ReadTxn\nimport miniet.errors\n",
            "cli.py": "import miniet.diagnosis.pages\n",
            "lease/__init__.py": "",
            "common/__init__.py": "",
        },
        None,
    ),
    (
        "asyncio outside the server",
        rules.forbidden_libraries,
        {"engine/engine.py": "import asyncio.events\n"},
        "engine/engine.py:1",
    ),
    (
        "lmdb outside the backend",
        rules.forbidden_libraries,
        {"server/member/bootstrap.py": "from lmdb import Environment\n"},
        "server/member/bootstrap.py:1",
    ),
    (
        "a checksum in the wrong module",
        rules.forbidden_libraries,
        {"mvcc/hash.py": "from crc32c import crc32c\n"},
        "mvcc/hash.py:1",
    ),
    (
        "a library nobody decided on",
        rules.forbidden_libraries,
        {"report/text.py": "import numpy\n"},
        "report/text.py:1",
    ),
    (
        "the core reads the wall clock",
        rules.forbidden_libraries,
        {"lease/lessor.py": "from time import monotonic\n"},
        "lease/lessor.py:1",
    ),
    (
        "the core rolls its own dice",
        rules.forbidden_libraries,
        {"raft/raft.py": "import random\n"},
        "raft/raft.py:1",
    ),
    (
        "libraries in their packages",
        rules.forbidden_libraries,
        {
            "server/member/driver.py": "import asyncio, threading, time\n",
            "backend/backend.py": "import lmdb, os\n",
            "mvcc/hash.py": "from miniet.common.checksum import crc32c\n",
            "raft/raft.py": "from random import Random\n",
            "engine/engine.py": "import logging\n",
            "clock.py": "import time\n",
        },
        None,
    ),
    (
        "the core opens a file",
        rules.opened_files,
        {"mvcc/store.py": "x = 1\nopen('f')\n"},
        "mvcc/store.py:2",
    ),
    (
        "an edge opens a file; a core's method is called open",
        rules.opened_files,
        {"wal/wal.py": "open('f')\n", "mvcc/store.py": "self.open()\n"},
        None,
    ),
    (
        "two modules import each other",
        rules.import_cycles,
        {
            "raft/a.py": "from miniet.raft import b\n",
            "raft/b.py": "from .a import A\n",
        },
        "raft/b.py:1",
    ),
    (
        "module imports from its own package's face",
        rules.import_cycles,
        {
            "raft/__init__.py": "from miniet.raft.log import RaftLog\n",
            "raft/log.py": "from miniet.raft import Entry\n",
        },
        "raft/log.py:1",
    ),
    (
        "cycle for typing only",
        rules.import_cycles,
        {
            "raft/a.py": "from miniet.raft.b import B\n",
            "raft/b.py": "if TYPE_CHECKING:\n    from miniet.raft.a import A\n",
        },
        None,
    ),
    (
        "the server prints",
        rules.prints,
        {"server/server.py": "def f():\n    print('x')\n"},
        "server/server.py:2",
    ),
    ("the command line prints", rules.prints, {"cli.py": "print('x')\n"}, None),
    (
        "a kept NamedTuple",
        rules.unslotted_records,
        {"mvcc/kv.py": "class R(NamedTuple):\n    main: int\n"},
        "mvcc/kv.py:1",
    ),
    (
        "a dataclass with a dictionary",
        rules.unslotted_records,
        {"mvcc/kv.py": "@dataclass(frozen=True)\nclass R:\n    main: int\n"},
        "mvcc/kv.py:2",
    ),
    (
        "a slotted dataclass",
        rules.unslotted_records,
        {"mvcc/kv.py": "@dataclass(slots=True)\nclass R:\n    main: int\n"},
        None,
    ),
    ("a long function", rules.long_functions, {"cli.py": LONG_BODY}, "cli.py:1"),
    (
        "a long docstring",
        rules.long_functions,
        {"cli.py": LONG_DOCSTRING},
        None,
    ),
    (
        "compiled coroutine waits in a finally",
        rules.waits_in_handlers,
        {"server/member/driver.py": AWAITING.format(where="finally")},
        "server/member/driver.py:5",
    ),
    (
        "compiled coroutine waits in an except",
        rules.waits_in_handlers,
        {"engine/engine.py": AWAITING.format(where="except OSError")},
        "engine/engine.py:5",
    ),
    (
        "interpreted coroutine waits in an except",
        rules.waits_in_handlers,
        {"server/server.py": AWAITING.format(where="except OSError")},
        None,
    ),
    (
        "compiled coroutine leaves a context that waits",
        rules.waits_in_handlers,
        {"server/services/kv.py": "async def f(x):\n    async with x:\n        pass\n"},
        "server/services/kv.py:2",
    ),
    (
        "compiled coroutine waits where errors come from",
        rules.waits_in_handlers,
        {
            "server/services/kv.py": "async def f(x):\n    try:\n        await x\n"
            "    except OSError:\n        raise\n    finally:\n        x()\n"
        },
        None,
    ),
]


@pytest.mark.parametrize(
    ("rule", "files", "place"),
    [case[1:] for case in CASES],
    ids=[case[0] for case in CASES],
)
def test_each_rule_reports_violating_code_and_accepts_similar_valid_code(
    rule: Rule, files: dict[str, str], place: str | None, tmp_path: Path
) -> None:
    for name, source in files.items():
        path = tmp_path / "miniet" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(source)

    breaches = list(rule(read_tree(tmp_path)))

    if place is None:
        assert breaches == []
    else:
        [breach] = breaches
        assert breach.startswith(f"{tmp_path}/miniet/{place}: ")
