"""Finds the installed etcd, etcdctl and etcdutl binaries.

Releases that no system package provides are built once, by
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
    """Return the path of program `name` for a release such as "3.4", or None.

    Search PATH and `CACHE`, and choose the newest patch version.
    """
    directories = [*os.get_exec_path(), *map(str, CACHE.glob("*"))]
    found = (shutil.which(name, path=directory) for directory in directories)
    versions = {_version(name, path): path for path in dict.fromkeys(found) if path}
    fitting = [each for each in versions if each.startswith(release + ".")]
    newest = max(fitting, key=lambda v: int(v.rpartition(".")[2]), default=None)
    return None if newest is None else versions[newest]


def etcd_version(path: str) -> str:
    """Return an etcd binary's version, such as "3.4.23", or "" if it prints none."""
    return _version("etcd", path)


@cache
def _version(name: str, path: str) -> str:
    directory = Path(path).parent
    if directory.parent == CACHE:  # avoids a dozen subprocesses per pytest worker
        return directory.name
    run = subprocess.run(
        [path, _VERSION_ARGUMENT[name]],
        env={"ETCDCTL_API": "3"},  # etcdctl 3.3 needs this for its `version` command
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )
    # The first line looks like "etcd Version: 3.4.23".
    return run.stdout.partition("\n")[0].rpartition(" ")[2]
