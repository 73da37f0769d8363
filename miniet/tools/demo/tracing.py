"""Make a server in a child process trace no more than the demo shows."""

from miniet.embedded.controls import Controls


def use_one_frame(etcd: Controls) -> None:
    """Keep one frame per block, which is enough in a process that has only a server."""
    etcd._link().call("use_one_frame")


def trace_only_marks(etcd: Controls) -> None:
    """Use one frame, and record no peaks and no keys between the marks of a trace."""
    use_one_frame(etcd)
    etcd._link().call("trace_only_marks")
