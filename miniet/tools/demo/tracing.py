"""Limit the tracing of a server in a child process to what the demo shows."""

from miniet.embedded.controls import Controls


def use_one_frame(etcd: Controls) -> None:
    """Record one stack frame per allocation; enough in a server-only process."""
    etcd._link().call("use_one_frame")


def trace_only_marks(etcd: Controls) -> None:
    """Record one stack frame, and measure only at each `trace.mark()` and both ends.

    This skips the peak sizes and the usage by key.
    """
    use_one_frame(etcd)
    etcd._link().call("trace_only_marks")
