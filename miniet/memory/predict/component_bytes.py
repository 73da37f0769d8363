"""Bytes of a component in etcd: predicted, or measured by its heap profile."""

from collections.abc import Sequence

from miniet.memory.capture import Capture
from miniet.memory.predict.prediction import NOTHING, Band, Prediction


def measured_bytes(capture: Capture, parts: Sequence[str]) -> int | None:
    """Return the total bytes of the Go components `parts` in the heap profile."""
    if capture.go is None or capture.go.bytes_by_component is None:
        return None
    return sum(capture.go.bytes_by_component.get(part, 0) for part in parts)


def predicted_bytes(prediction: Prediction | None, parts: Sequence[str]) -> Band | None:
    """Return the total predicted bytes of the Go components `parts`."""
    if prediction is None:
        return None
    bands = [prediction.components.get(part, NOTHING) for part in parts]
    return sum(bands, NOTHING)
