"""Reports missing programs to `.ci/run`, and fails if no real etcd is installed.

python -m tests.support.missing_programs etcd|all
"""

import shutil
import sys

from tests.support.binaries import find_binary

RELEASES = ("3.4", "3.5", "3.6", "3.7")
TOOLS = (
    "busybox", "chromium", "curl", "dash", "openssl", "prometheus", "promtool",
    "shellcheck", "victoria-metrics",
)  # fmt: skip


def main(scope):
    if not any(find_binary("etcd", release) for release in RELEASES):
        sys.exit(
            "no real etcd is installed, so nothing would be compared with etcd; put "
            "etcd and etcdctl on PATH, or install Go to build them"
        )
    missing = [
        f"{name} {release}"
        for release in RELEASES
        for name in ("etcd", "etcdctl", "etcdutl")
        if (name, release) != ("etcdutl", "3.4") and not find_binary(name, release)
    ]
    missing += [name for name in TOOLS if not shutil.which(name)]
    if missing and scope == "all":
        sys.stdout.write(f"missing, so their tests did not run: {', '.join(missing)}\n")


if __name__ == "__main__":
    main(sys.argv[1])
