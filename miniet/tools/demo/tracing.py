"""Speed up a child server's memory tracing by recording only what the demo needs."""

from miniet.embedded.controls import Controls


def use_one_frame(etcd: Controls) -> None:
    """Make tracemalloc record only one stack frame per allocation.

    That is enough for a process that runs nothing but the server.
    """
    etcd._link().call("use_one_frame")


def trace_only_marks(etcd: Controls) -> None:
    """Record one stack frame, and measure only at each `trace.mark()` and both ends.

    This skips the peak sizes and the usage by key.
    """
    use_one_frame(etcd)
    etcd._link().call("trace_only_marks")
