"""Clients in Python: their tests are in the source packages on PyPI."""

import sys
import tarfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

from tests.integration.clients.suite import (
    PASSED,
    PIP,
    URL,
    Outcomes,
    SuiteError,
    install_python,
    install_with,
    python_of,
    reason,
    run_logged,
)

_TEST_SECONDS_MAX = 120


@dataclass(frozen=True, slots=True)
class PythonSuite:
    """A source package with tests that pytest can run.

    package, version: on PyPI.
    tests: files and directories in the source package, and options of the authors' own.
    requirements: what the tests need besides the package, and the versions of its
        dependencies that it was written for.
    environment: variables that the tests read.
    added: files that the tests need and the source package lacks.
    python: the interpreter, for a client that has no build for miniet's.
    """

    package: str
    version: str
    tests: Sequence[str]
    requirements: Sequence[str]
    environment: Mapping[str, str] = field(default_factory=dict)
    added: Mapping[str, str] = field(default_factory=dict)
    python: str = sys.executable

    @property
    def title(self) -> str:
        """Name and version."""
        return f"{self.package} {self.version}"

    def install(self, directory: Path) -> None:
        """Unpack the source package; install the package into its own environment."""
        package = f"{self.package}=={self.version}"
        install_with(
            [
                self.python,
                *(*PIP, "download", "--no-deps", "--no-binary", self.package),
                package,
            ],
            directory,
        )
        (archive,) = directory.glob("*.tar.gz")
        with tarfile.open(archive) as opened:
            opened.extractall(directory, filter="data")
        for name, text in self.added.items():
            file = self._sources(directory) / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, "utf-8")
        install_python(
            directory, [package, "pytest-timeout", *self.requirements], self.python
        )

    def run(self, directory: Path, log: Path) -> Outcomes:
        """Run pytest in the package's environment and read its report."""
        report = log.with_suffix(".xml")
        report.unlink(missing_ok=True)
        run_logged(
            [
                python_of(directory),
                *("-m", "pytest", *self.tests),
                *(f"--junitxml={report}", f"--timeout={_TEST_SECONDS_MAX}"),
                # Without the authors' own, which measure coverage.
                *("-o", "addopts="),
            ],
            log,
            directory=self._sources(directory),
            environment=self.environment,
        )
        if not report.exists():
            raise SuiteError(f"pytest did not run: see {log}")
        return read_report(report)

    def _sources(self, directory: Path) -> Path:
        # Newer packages have underscores in their files' names.
        (sources,) = directory.glob(f"{self.package.replace('-', '?')}-{self.version}/")
        return sources


def read_report(path: Path) -> Outcomes:
    """Return how each test in a JUnit report ended."""
    outcomes: Outcomes = {}
    for case in ElementTree.parse(path).iter("testcase"):
        group = case.get("classname", "").rpartition(".")[2]
        name = f"{group}::{case.get('name')}"
        ended = PASSED
        for child in case:
            if child.tag in ("failure", "error", "skipped"):
                ended = reason(f"{child.tag}: {child.get('message')}")
        # A test that passed and whose clean-up failed is there twice.
        if outcomes.get(name, PASSED) == PASSED:
            outcomes[name] = ended
    return outcomes


_ETCETRA_CONFTEST = """\
import pytest_asyncio
from etcetra import EtcdClient, HostPortPair


@pytest_asyncio.fixture
async def etcd():
    client = EtcdClient(HostPortPair("127.0.0.1", 2379))
    yield client
    async with client.connect() as communicator:
        await communicator.delete_prefix("/test")
"""

_NO_CONTAINER = """\
class DockerContainer:
    def __init__(self, *_, **__): pass
    def with_exposed_ports(self, _): return self
    def waiting_for(self, _): return self
    def get_exposed_port(self, port): return port
    def __enter__(self): return self
    def __exit__(self, *_): pass

LogMessageWaitStrategy = str
"""
"""In place of the library that starts an etcd for the tests: one is there."""

PYTHON_SUITES = {
    "python-etcd3": PythonSuite(
        "etcd3",
        "0.12.0",
        ("tests",),
        (
            # Of 2020, as the package itself.
            *("protobuf==3.20.3", "tenacity==6.1.0", "hypothesis==4.56.3"),
            *("mock", "pytest", "six"),
            "setuptools",  # provides distutils for that Hypothesis
        ),
        # Else tests of what 3.3 brought are skipped.
        {"TEST_ETCD_VERSION": "v3.6"},
    ),
    "aetcd": PythonSuite(
        "aetcd",
        "1.0.0",
        ("tests", "--with-cluster"),
        ("pytest-asyncio==1.3.0", "pytest-mock"),
    ),
    "etcd3gw": PythonSuite("etcd3gw", "2.8.0", ("etcd3gw/tests",), ("oslotest",)),
    "tooz": PythonSuite(
        "tooz",
        "9.2.0",
        ("tooz/tests/test_coordination.py", "tooz/tests/drivers/test_etcd3gw.py"),
        (
            *("etcd3gw==2.8.0", "fixtures", "testtools"),
            # Drivers that the tests import and do not run.
            *("pymemcache", "redis", "sysv-ipc"),
        ),
        {"TOOZ_TEST_URL": URL.replace("http", "etcd3+http") + "?api_version=v3"},
    ),
    "etcetra": PythonSuite(
        "etcetra",
        "0.1.19",
        ("tests",),
        # grpcio-tools 1.62 needs pkg_resources, which later setuptools lack.
        ("pytest-asyncio", "setuptools<81"),
        added={"tests/conftest.py": _ETCETRA_CONFTEST},
        python="python3.12",
    ),
    # Wraps Rust's etcd-client: another HTTP/2 than grpcio's.
    "etcd-client-py": PythonSuite(
        "etcd-client-py",
        "0.5.1",
        ("tests",),
        ("pytest-asyncio==1.3.0", "trafaret"),
        added={
            "testcontainers/core/container.py": _NO_CONTAINER,
            "testcontainers/core/wait_strategies.py": _NO_CONTAINER,
        },
        python="python3.12",
    ),
}
"""By the name that the command line takes."""
