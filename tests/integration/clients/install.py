"""Installs miniet beside each Python client, and runs a user's tests there.

`lowest` has no client; it pins miniet's dependencies to their lower bounds.
"""

import argparse
import re
import shutil
import subprocess
import sys
import tomllib
import venv
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).parents[3]
PROJECTS = Path(__file__).with_name("projects")
DECLARED = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
REQUIREMENTS = {
    "python-etcd3": ["etcd3==0.12.0", "protobuf==3.20.3", "trustme", "hypothesis"],
    "aetcd": ["aetcd==1.0.0"],
    "etcd3gw": ["etcd3gw==2.8.0"],
    "patroni": ["patroni[etcd3]==4.1.5", "psycopg[binary]", "hypothesis"],
    "patroni-4.0.6": ["patroni[etcd3]==4.0.6", "psycopg[binary]", "hypothesis"],
    "lowest": [each.replace(">=", "==") for each in DECLARED["dependencies"]],
}
PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check")


def run(*command, cwd=None):
    return subprocess.check_output(
        command, cwd=cwd, stderr=subprocess.STDOUT, text=True, timeout=3600
    )


def build_wheel(directory):
    """Build from a copy, because setuptools writes next to the sources."""
    source = directory / "source"
    ignore = shutil.ignore_patterns("__pycache__")
    shutil.copytree(ROOT / "miniet", source / "miniet", ignore=ignore)
    for name in ("pyproject.toml", "setup.py", "README.md", *DECLARED["license-files"]):
        shutil.copy(ROOT / name, source)
    run(*PIP, "wheel", "--no-deps", "--wheel-dir", directory, source)
    return next(directory.glob("miniet-*.whl"))


def check(name, wheel, directory):
    """Return the versions in a new environment, and pytest's summary."""
    venv.create(directory / "venv", symlinks=True)
    python = directory / "venv/bin/python"
    pip = (*PIP, "--python", python)
    run(*pip, "install", "--no-compile", "pytest", *REQUIREMENTS[name])
    # A second step, as for a user: it must not break what is installed.
    run(*pip, "install", "--no-compile", wheel)
    run(*pip, "check")
    project = PROJECTS / f"{re.sub(r'-[0-9.]+$', '', name).replace('-', '_')}.py"
    shutil.copy(project, directory / "test_project.py")
    summary = run(python, "-m", "pytest", "-q", "test_project.py", cwd=directory)
    versions = [
        path.stem
        for package in ("protobuf", "grpcio")
        for path in directory.glob(f"venv/lib/*/site-packages/{package}-*.dist-info")
    ]
    return ", ".join([*versions, summary.splitlines()[-1]])


def main() -> int | str:
    parser = argparse.ArgumentParser(
        prog="python -m tests.integration.clients.install", description=__doc__
    )
    choices = f"{', '.join(REQUIREMENTS)} (default: all)"
    parser.add_argument("names", nargs="*", metavar="NAME", help=choices)
    names = parser.parse_args().names
    if unknown := set(names) - REQUIREMENTS.keys():
        return f"unknown: {', '.join(unknown)}; choose from {', '.join(REQUIREMENTS)}"
    status = 0
    with TemporaryDirectory() as directory:
        wheel = build_wheel(Path(directory))
        for name in names or REQUIREMENTS:
            try:
                result = check(name, wheel, Path(directory, name))
            except subprocess.CalledProcessError as error:
                status, result = 1, f"FAILED\n{error.output}"
            sys.stdout.write(f"{name}: {result}\n")
            sys.stdout.flush()
    return status


if __name__ == "__main__":
    sys.exit(main())
