"""Limit the tracing of a server in a child process to what the demo shows."""

from miniet.embedded.controls import Controls


def use_one_frame(etcd: Controls) -> None:
    """Trace one stack frame per allocation, enough if the process is only a server."""
    etcd._link().call("use_one_frame")


def trace_only_marks(etcd: Controls) -> None:
    """Trace one stack frame, and skip recording peaks and keys between marks."""
    use_one_frame(etcd)
    etcd._link().call("trace_only_marks")
