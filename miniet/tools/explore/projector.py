"""`Projector`: runs `project` in a child process, one JSON line for each graph.

The explorer's own process is traced, which makes a simulation 20 times slower.
"""

import json
import subprocess
import sys
import threading
from contextlib import suppress
from dataclasses import asdict

from miniet.embedded.processes.launch import python_command
from miniet.errors import MinietError
from miniet.tools.explore.projection import Settings, project


class Projector:
    """Owns the child process, which exits when its stdin closes. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            python_command("miniet.tools.explore.projector"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=1,
            text=True,
            start_new_session=True,  # so that Ctrl-C reaches only the parent
        )

    def project(self, settings: Settings) -> str:
        """Return the graph as JSON; raise `MinietError` if the child has exited."""
        requests, graphs = self._process.stdin, self._process.stdout
        assert requests
        assert graphs
        with self._lock, suppress(BrokenPipeError):
            requests.write(json.dumps(asdict(settings)) + "\n")
            if graph := graphs.readline():
                return graph
        raise MinietError("the simulation has stopped; run miniet explore again")

    def close(self) -> None:
        """End the process."""
        with self._lock, suppress(BrokenPipeError), self._process:
            self._process.kill()


if __name__ == "__main__":
    for line in sys.stdin:
        graph = project(Settings(**json.loads(line)), has_restart=True)
        sys.stdout.write(json.dumps(graph) + "\n")
        sys.stdout.flush()
