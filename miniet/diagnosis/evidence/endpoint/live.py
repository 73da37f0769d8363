"""Collects evidence from a running server, and from its host if that is this machine.

Collection is read-only and forces no garbage collection. Memory and rates are measured
before keys are scanned. Keys come from the backend file where possible, which costs the
server nothing; otherwise from the API, if the store is small.
"""

import re
import time
from contextlib import suppress
from dataclasses import replace

from google.protobuf.json_format import MessageToDict

from miniet.client import ClientError, EtcdClient
from miniet.client.endpoint import Endpoint
from miniet.client.probing import ProbeClient
from miniet.common.commands import command
from miniet.diagnosis.evidence.configuration import configuration_of
from miniet.diagnosis.evidence.endpoint.small_scan import scan_keys
from miniet.diagnosis.evidence.errors import ForeignError
from miniet.diagnosis.evidence.formats.scrapes import parse_scrapes
from miniet.diagnosis.evidence.formats.status import status_of
from miniet.diagnosis.evidence.key_sizes import NOT_SCANNED, PARTLY_SCANNED, KeyTally
from miniet.diagnosis.evidence.model import (
    Context,
    Evidence,
    Identity,
    Kind,
    Origin,
    ProcessFacts,
)
from miniet.diagnosis.evidence.node.host import read_facts
from miniet.diagnosis.evidence.options import Options
from miniet.probe.capture import capture_etcd, own_capture
from miniet.probe.etcd_process import POD_VARIABLE, start_of
from miniet.probe.etcd_server import EtcdServer
from miniet.probe.go_heap import go_memory, read_profile
from miniet.probe.health import is_refused_by_learner
from miniet.probe.metrics import MetricSample
from miniet.probe.pages import Pages

FILE_SCAN_BYTES_MAX = 2 << 30
FILE_SCAN_REVISIONS_MAX = 1_000_000
INTERRUPTED = (
    "The member stopped responding while it was read, so this report may be incomplete."
)
_FALLBACK_TIMEOUT_S = 5.0
_NO_SERVICE = (
    "UNAVAILABLE",
    "DEADLINE_EXCEEDED",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNKNOWN",
)
"""gRPC status codes after which /metrics is tried as a fallback. A wrong password is
not such a failure."""
_PROMETHEUS = re.compile(
    r"^(?:prometheus_build_info|thanos_build_info|vm_app_version)\b", re.MULTILINE
)


def read_endpoint(target: str, options: Options) -> Evidence:
    """Read a client URL, a metrics port, or the URL of `/metrics` on either.

    Raises:
        ClientError: neither gRPC nor /metrics responds, the credentials are rejected,
            or `options.pid` is another process.
    """
    target = target.rstrip("/").removesuffix("/metrics")
    with ProbeClient(target, credentials=options.credentials) as client:
        try:
            evidence = _read_member(client, options)
        except ClientError as error:
            if error.code not in _NO_SERVICE and not is_refused_by_learner(error):
                raise
            return _read_pages(client.endpoint, options, error)
        # Most sources are optional and fail silently, so check that the server did not
        # go down while it was read.
        try:
            client.status()
        except ClientError:
            return evidence.with_notes(INTERRUPTED)
        return evidence


def _read_member(client: EtcdClient, options: Options) -> Evidence:
    url = client.endpoint.url
    origins = [Origin(Kind.ENDPOINT, url, time.time())]
    capture = own_capture(client, hashes=options.keys)
    if capture and not options.keys and not options.interval_s:
        identity = Identity.of(capture)
        return Evidence(
            capture=capture, endpoint=url, origins=tuple(origins), identity=identity
        )
    is_miniet = capture is not None
    pid = None if is_miniet else options.pid
    server = EtcdServer.open(client, pid, remote=options.remote)
    samples = _samples(server.metrics, server.pages, url, options)
    heap = None
    if capture is None:
        if len(samples) > 1:  # read the status again, to match the later scrape
            server = replace(server, status=client.status(), metrics=samples[1])
        heap = read_profile(server.pages) if options.pprof else None
        go = go_memory(server.metrics, heap)
        capture = capture_etcd(server, go, is_bounded=True, hashes=options.keys)
    status = status_of(
        url, MessageToDict(server.status, preserving_proto_field_name=True)
    )
    if server.process is not None:
        origins.append(Origin(Kind.PROCESS, str(server.process.pid), time.time()))
    evidence = Evidence(
        capture=capture,
        endpoint=url,
        origins=tuple(origins),
        identity=replace(
            Identity.of(capture), cluster_id=status.cluster_id, version=status.version
        ),
        metrics=samples,
        heap=heap,
        configuration=configuration_of(server.settings, url, server.variables),
        process=_process_facts(server),
        status=status,
        context=_context(server, is_miniet=is_miniet),
    )
    if not options.keys:
        return evidence
    evidence = _with_files(evidence, server, options)
    return evidence if evidence.keys else _with_key_scan(evidence, server)


def _read_pages(endpoint: Endpoint, options: Options, error: ClientError) -> Evidence:
    """Read only the HTTP pages after gRPC failed; raise `error` without metrics."""
    pages = Pages(endpoint, options.credentials)
    url = f"{endpoint.url}/metrics"
    text, parts = pages.read("/metrics", _FALLBACK_TIMEOUT_S) or "", []
    with suppress(ValueError, ForeignError):
        parts = parse_scrapes(text, url)
    if len(parts) != 1 or not parts[0].identity.version:
        if _PROMETHEUS.search(text):
            hint = command("miniet", "doctor", "--prometheus", endpoint.url)
            raise ClientError(
                f"{endpoint.address} is a Prometheus server, not etcd; to read etcd's "
                f"metrics from it, run `{hint}`",
                error.code,
            ) from error
        raise error
    is_client_port = pages.read("/version", _FALLBACK_TIMEOUT_S) is not None
    first = replace(parts[0].metrics[0], time_s=time.time())
    note = (
        f"Only metrics were read, because the etcd API failed: {error}."
        if is_client_port
        else f"{endpoint.address} serves only metrics. Pass the client URL to also "
        "check keys, alarms and members."
    )
    return replace(
        parts[0],
        endpoint=endpoint.url if is_client_port else "",
        origins=(Origin(Kind.METRICS, url, first.time_s),),
        metrics=_samples(first, pages, endpoint.url, options),
        heap=read_profile(pages) if options.pprof and is_client_port else None,
        notes=(note,),
    )


def _samples(
    first: MetricSample, pages: Pages, url: str, options: Options
) -> tuple[MetricSample, ...]:
    samples = [first]
    if first.series and options.interval_s:
        time.sleep(options.interval_s)
        samples.append(pages.scrape())
    return tuple(replace(each, origin=url) for each in samples if each.series)


def _process_facts(server: EtcdServer) -> ProcessFacts | None:
    process = server.process
    if process is None:
        return None
    return read_facts(process, server.client_ports, start_of(process.pid))


def _context(server: EtcdServer, *, is_miniet: bool) -> Context:
    def exists(key: bytes) -> bool | None:
        try:
            response = server.client.range(key, count_only=True, serializable=True)
        except ClientError:
            return None
        return bool(response.count)

    compacts = exists(b"compact_rev_key")
    sign = "compact_rev_key exists" if compacts else ""
    if not sign and exists(b"/registry/namespaces/kube-system"):
        sign = "/registry/namespaces/kube-system exists"
    return Context(
        kubernetes=sign,
        has_apiserver_compaction=compacts,
        embedded_in="" if is_miniet else server.settings.embedded_in,
        in_pod=POD_VARIABLE in (server.variables or {}),
    )


def _with_files(evidence: Evidence, server: EtcdServer, options: Options) -> Evidence:
    """Add the facts from the backend file and the WAL of a local process."""
    if server.process is None or (snap := server.process.snap_directory) is None:
        return evidence
    from miniet.diagnosis.evidence.disk.stored import read_keys, read_wal

    counts = evidence.capture.counts
    if wal := server.process.wal_directory:
        evidence = replace(evidence, wal=read_wal(wal, snap, counts.raft_first_index))
    if (
        counts.backend_in_use_bytes <= FILE_SCAN_BYTES_MAX
        and counts.index_revision_count <= FILE_SCAN_REVISIONS_MAX
    ):
        evidence = evidence.with_keys(read_keys(snap / "db", evidence.capture, options))
    return evidence


def _with_key_scan(evidence: Evidence, server: EtcdServer) -> Evidence:
    """Add key sizes from the API, unless the scan could overload the server."""
    try:
        keys = scan_keys(server, evidence.capture, KeyTally())
    except ClientError as error:
        return evidence.with_notes(f"{NOT_SCANNED}: {error}.")
    if keys is None or not keys.is_complete:
        evidence = evidence.with_notes(
            f"{PARTLY_SCANNED if keys else NOT_SCANNED}, to limit the load "
            "on the server. For sizes by prefix, run `miniet keys` on a snapshot file "
            "or on the endpoint."
        )
    return evidence.with_keys(keys)
