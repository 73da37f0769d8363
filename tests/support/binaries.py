"""Which etcds and their tools this machine has.

Programs of releases that no package brings are built once, by
`tests/conformance/api/install_etcd`, and kept in `CACHE`.
"""

import os
import shutil
import subprocess
from functools import cache
from pathlib import Path

CACHE = Path.home() / ".cache/miniet/etcd"
"""A directory per version: `3.6.14/etcd`."""
_VERSION_ARGUMENT = {"etcd": "--version", "etcdctl": "version", "etcdutl": "version"}


@cache
def find_binary(name: str, release: str) -> str | None:
    """Return the `name` of `release`, such as "3.4", with the latest patch here.

    It is looked for in PATH and in `CACHE`; None where there is none.
    """
    directories = [*os.get_exec_path(), *map(str, CACHE.glob("*"))]
    found = (shutil.which(name, path=directory) for directory in directories)
    versions = {_version(name, path): path for path in dict.fromkeys(found) if path}
    fitting = [each for each in versions if each.startswith(release + ".")]
    newest = max(fitting, key=lambda v: int(v.rpartition(".")[2]), default=None)
    return None if newest is None else versions[newest]


def etcd_version(path: str) -> str:
    """Ask an etcd binary for its version, such as "3.4.23"; "" where it is none."""
    return _version("etcd", path)


@cache
def _version(name: str, path: str) -> str:
    directory = Path(path).parent
    if directory.parent == CACHE:  # spares a dozen processes in every worker
        return directory.name
    run = subprocess.run(
        [path, _VERSION_ARGUMENT[name]],
        env={"ETCDCTL_API": "3"},  # what 3.3 needs to know its own `version`
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )
    # etcd Version: 3.4.23
    return run.stdout.partition("\n")[0].rpartition(" ")[2]
