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

    docs/doctor-reference.md has the main limitations. The advised memory limit can be
    too high if txns put several keys, or if a stalled backup makes unusable pages count
    as data.

    The doctor can also miss the cause of high memory usage, or name a wrong one:

    - Without a heap profile, an old keys-only read can be sized by values that have
      grown since.
    - Without a full heap profile, unread responses look like large ones.
    - Without a heap profile or the host, a raft log that was read at startup looks like
      v2 data or deleted keys, and a few large lists among small reads can be missed.
    - Without a heap profile or the log, a past peak from ranges can stay unexplained.
    - Without a heap profile, the endpoint and the data, keys-only reads can be missed,
      unless they list nearly all revisions.
    - Without the log or the settings, messages that are queued for a slow follower look
      like the raft log.
    - Without the host, page cache and deleted keys are not seen, and peak RSS is
      estimated from the largest size of Go's heap.
    - Before 3.6, without the host or the settings, a low `GOGC` or `GOMEMLIMIT` is
      missed, and a high `GOGC` is only inferred.
    - Without the host or the log, `ETCD_CONFIG_FILE` is noticed only if the quota in
      the metrics differs from the flag.
    - After a restart, a scrape does not show the size of the history.
    - From 3.6 on, a long raft log's size is an estimate even on the host, and the
      metric for alarms can outlast a disarm.
    - A finished defragmentation can be missed, and WAL replay can look like ranges.
    - On an overloaded machine, a healthy member can get a finding, and a follower that
      takes over 3 s to respond can appear down.
    - No source names the client of a slow watch or, on 3.4, of a slow request.
    - A txn with many keys is attributed to none of them.
    - A cgroup that the member shares with other programs is not broken down.
    - On a miniet server without memory tracing, all parts are estimates.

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
