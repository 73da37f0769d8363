"""`miniet.diagnose`: collect evidence about a member and diagnose it."""

import os

from miniet.client.credentials import NO_CREDENTIALS, Credentials
from miniet.diagnosis.doctor import diagnosis
from miniet.diagnosis.evidence import Evidence, Prometheus, collect
from miniet.memory.capture import Capture


def diagnose(
    *sources: str | os.PathLike[str] | Prometheus | Evidence | Capture,
    credentials: Credentials = NO_CREDENTIALS,
    pid: int | None = None,
    wal_dir: str | os.PathLike[str] | None = None,
    listing_clients: int = 1,
) -> diagnosis.Diagnosis:
    """Explain the memory of one etcd or miniet member, as `miniet doctor` does.

        for finding in miniet.diagnose("metrics.txt", "heap.pb.gz").findings:
            print(finding.kind, finding.confidence, finding.title)

    Args:
        sources: any number of endpoints, paths and `Prometheus` objects, or else a
            single `Evidence` or `Capture`.
        credentials: TLS files and user for an endpoint.
        pid: the process ID of a local etcd, if it is not found automatically.
        wal_dir: the WAL directory, if it is outside the data directory.
        listing_clients: how many clients may list all keys concurrently. The
            recommended memory limit allows for them.
    Raises:
        MinietError: a source cannot be read.
        TypeError: there is no source, or an `Evidence` or `Capture` is combined with
            other sources.
    """
    names = [s for s in sources if not isinstance(s, Evidence | Capture)]
    if len(sources) == 1 and isinstance(sources[0], Evidence | Capture):
        evidence = sources[0]
    elif names and len(names) == len(sources):
        wal = None if wal_dir is None else os.fspath(wal_dir)
        evidence = collect(*names, credentials=credentials, pid=pid, wal_dir=wal)
    else:
        raise TypeError("pass endpoints and paths, or a single Evidence or Capture")
    access = ""
    if isinstance(evidence, Evidence) and evidence.endpoint:
        access = credentials.login_flags(credentials.endpoint(evidence.endpoint))
    return diagnosis.diagnose(evidence, access=access, listing_clients=listing_clients)
