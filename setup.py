"""The optional compiled build; all other packaging is in pyproject.toml.

    MINIET_COMPILE=1 pip install .

makes C extensions of the modules below with mypyc, which needs a C compiler and
Python's headers. The modules themselves stay beside them, and `MINIET_INTERPRETED=1`
runs those: tracemalloc does not see which compiled line allocates. With
`MINIET_OPTIMIZE=0` the build is much faster and its result slower, which is enough
for tests.
"""

import os
from pathlib import Path

from setuptools import setup

_PACKAGES = (
    "auth",
    "backend",
    "engine",
    "lease",
    "mvcc",
    "peer",
    "raft",
    "wal",
    "watch",
    "wire",
)
"""The storage core; every module of these packages is compiled."""

_MODULES = (
    "miniet/common/dict_like.py",
    "miniet/common/protowire.py",
    "miniet/common/schema.py",
    "miniet/common/steps.py",
    "miniet/server/rpc/calls.py",
    "miniet/server/transport/clients.py",
    "miniet/server/services/auth.py",
    "miniet/server/services/range_stream.py",
    "miniet/server/services/cluster.py",
    "miniet/server/services/convert.py",
    "miniet/server/member/driver.py",
    "miniet/server/services/kv.py",
    "miniet/server/services/large_responses.py",
    "miniet/server/services/lease.py",
    "miniet/server/services/maintenance.py",
    "miniet/server/transport/open_call.py",
    "miniet/server/rpc/recorders.py",
    "miniet/server/services/service.py",
    "miniet/server/services/watch.py",
    "miniet/server/services/watch_encoder.py",
    "miniet/server/member/watch_turns.py",
    "miniet/server/transport/stream_call.py",
    "miniet/server/transport/unary_call.py",
    "miniet/server/transport/wire_protocol.py",
)
"""The modules that carry a request to the core, and its response back."""

_OPTIONS = (
    "--strict",
    # The build environment lacks miniet's dependencies, so their types are Any.
    "--ignore-missing-imports",
    "--follow-imports=silent",
    "--allow-subclassing-any",
    "--allow-untyped-decorators",
    "--no-warn-return-any",
    "--no-warn-unused-ignores",
)


def _throw_with_one_argument(runtime: Path) -> None:
    """Correct the build's copy of mypyc's runtime, which calls a deprecated `throw`.

    If warnings are errors, that call makes every cancelled `await` fail.
    """
    source = runtime.read_text(encoding="utf-8")
    corrected = source.replace(
        "(_m, type, value, traceback, NULL)", "(_m, value, NULL)"
    )
    runtime.write_text(corrected, encoding="utf-8")


def _compiled() -> dict[str, object]:
    try:
        from mypyc.build import mypycify
    except ImportError:
        # pip first runs this file to learn the build requirements, and again with them.
        # Code from mypyc 2.5.0 crashes during garbage collection.
        return {"setup_requires": ["mypy==2.4.*"]}
    modules = list(_MODULES)
    for package in _PACKAGES:
        modules += sorted(map(str, Path("miniet", package).glob("*.py")))
    extensions = mypycify(
        [*_OPTIONS, *modules],
        opt_level=os.environ.get("MINIET_OPTIMIZE", "3"),
        debug_level="0",
        multi_file=True,
    )
    _throw_with_one_argument(Path("build/misc_ops.c"))
    return {"ext_modules": extensions}


setup(**(_compiled() if os.environ.get("MINIET_COMPILE") else {}))
