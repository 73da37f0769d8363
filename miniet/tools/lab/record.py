"""`Record`: the stages of one member, with their contents and etcd's prediction."""

from collections.abc import Mapping
from dataclasses import replace

from miniet.client import ClientError, EtcdClient
from miniet.client.calls import LONG_TIMEOUT_S
from miniet.memory.capture import Capture
from miniet.memory.inspection.model import Inspection
from miniet.memory.predict import GoModel, model_of, step_capture
from miniet.probe.capture import read_capture
from miniet.tools.lab.figures import byte_limit
from miniet.tools.lab.run import Stage
from miniet.tools.lab.target import Server

_ITEMS = 8
"""The most items, such as keys or raft entries, that a stage's inspection lists for
each structure."""


class Record:
    """Takes the captures of one member, and collects them as stages.

    Args:
        prefix: inspect only the keys with this prefix, so that the report names no
            other clients' keys.
    """

    def __init__(self, server: Server, prefix: bytes = b"") -> None:
        self._prefix = prefix
        self._is_warm = False
        self._pid = server.pid
        self.server = server
        self.stages: list[Stage] = []
        self._model: GoModel | None = None

    def read(
        self, label: str = "", *, collect: bool = False, new_peak: bool = False
    ) -> Capture:
        """Take a capture without adding a stage; see `Subject.read`."""
        if not self._is_warm or self._pid != self.server.pid:
            # A server's first inspection loads code, which must not count as growth.
            self._inspect()
            self._is_warm, self._pid = True, self.server.pid
        return read_capture(
            self.server.endpoint,
            pid=self.server.pid,
            label=label,
            collect=collect,
            new_peak=new_peak,
            # Skip the sampling of keys and leases. It only gives estimates, and the
            # scenario knows its own workload.
            samples=False,
        )

    def add(self, capture: Capture, known: Mapping[str, int], idle_s: float) -> Capture:
        """Add a stage and return its capture; see `Subject.stage`."""
        capture = _with_known(capture, known)
        model = self._model = self._model or model_of(capture)
        if capture.go is not None and capture.go.is_collected:
            model.collect()
        # Hide the backend's measured resident size, or the model would copy it instead
        # of predicting it.
        process = capture.process and replace(capture.process, mapped_bytes=None)
        # The scenario knows its counts, so it needs no bounds either.
        blind = replace(capture, process=process, bounds={})
        prediction = step_capture(model, blind, idle_s=idle_s)
        stage = Stage(
            name=capture.label,
            capture=capture,
            # etcd has no --max-raft-log-bytes, so with that flag there is nothing to
            # predict.
            prediction=None if byte_limit(capture) else prediction,
            inspection=None if capture.go else self._inspect(),
        )
        self.stages.append(stage)
        return capture

    def note_restart(self) -> None:
        """Record a restart, so that later predictions are for a new process."""
        if self._model is not None:
            self._model.restart()

    def _inspect(self) -> Inspection | None:
        """Return the member's contents; None for a real etcd or an older miniet."""
        # Use a long timeout: under tracing, the first inspection loads code slowly.
        with EtcdClient(self.server.endpoint, timeout_s=LONG_TIMEOUT_S) as client:
            try:
                return client.inspect(
                    self._prefix or None, bool(self._prefix), limit=_ITEMS
                )
            except ClientError as error:
                if error.code != "UNIMPLEMENTED":
                    raise
                return None


def _with_known(capture: Capture, known: Mapping[str, int]) -> Capture:
    """Replace missing and estimated counts with those known from the workload."""
    doubtful = {*capture.unseen, *capture.estimated}
    # etcd reports neither deleted keys nor their lengths. So if the key count is
    # uncertain, the keys' total size is too.
    if "index_key_count" in doubtful:
        doubtful.add("index_key_bytes")
    added = {name: value for name, value in known.items() if name in doubtful}
    if not added:
        return capture
    return replace(
        capture,
        counts=replace(capture.counts, **added),
        unseen=tuple(name for name in capture.unseen if name not in added),
        estimated={**capture.estimated, **dict.fromkeys(added, "the lab's workload")},
    )
