"""Kubernetes' tests of its API server for custom resources, from its Go module.

Each test starts an API server that keeps its objects in etcd. Compiling them takes Go
and, the first time, many minutes.
"""

import json
import re
import zipfile
from dataclasses import dataclass
from pathlib import Path

from tests.integration.clients.suite import (
    PASSED,
    URL,
    Outcomes,
    SuiteError,
    install_with,
    run_logged,
)

_MODULE = "k8s.io/apiextensions-apiserver"
_TESTS = "test/integration"
_BINARY = "integration.test"
_ENDED = re.compile(r"^--- (PASS|FAIL|SKIP): (\S+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Kubernetes:
    """The tests of one release of the module; v0.35 belongs to Kubernetes 1.35."""

    version: str

    @property
    def title(self) -> str:
        """Name and version."""
        return f"{_MODULE} {self.version}"

    def install(self, directory: Path) -> None:
        """Compile the tests; they run beside the files that they read."""
        module = f"{_MODULE}@{self.version}"
        install_with(["go", "mod", "download", "-json", module], directory)
        told = (directory / "install.log").read_text("utf-8")
        # Lines about downloads may stand before it.
        archive = json.loads(told[told.index("{") :])["Zip"]
        with zipfile.ZipFile(archive) as opened:
            opened.extractall(directory)
        install_with(
            [
                *("go", "test", "-C", module, "-c", "-vet=off"),
                *("-o", directory / _BINARY, f"./{_TESTS}"),
            ],
            directory,
            environment={"CGO_ENABLED": "0"},
        )

    def run(self, directory: Path, log: Path) -> Outcomes:
        """Run the tests one after the other."""
        run_logged(
            [directory / _BINARY, "-test.v", "-test.timeout=55m"],
            log,
            directory=directory / f"{_MODULE}@{self.version}" / _TESTS,
            environment={"KUBE_INTEGRATION_ETCD_URL": URL},
        )
        ended = _ENDED.findall(log.read_text(errors="replace"))
        if not ended:
            raise SuiteError(f"the tests did not run: see {log}")
        return {test: PASSED if how == "PASS" else how.lower() for how, test in ended}
