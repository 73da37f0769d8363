"""Time and peak RSS to diagnose a support bundle of 50,000 files and 2 GiB.

The bundle is a `.tar.gz` in the layout of OpenShift's must-gather. By size, it is 45%
logs of other pods, 20% manifests, 15% node journals, 10% audit logs and 10% logs of
three etcd members. Every kind of file mentions etcd. A second bundle, a tenth of the
size, shows how the time scales.
"""

import io
import json
import random
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path

from workloads.log_reading import overload_lines

TARGETS = ("miniet",)
_FILES, _BYTES = 50_000, 2 << 30
_DIAGNOSE = """
import sys, time
from miniet.diagnosis.doctor.diagnosis import diagnose
from miniet.diagnosis.evidence import collect_members
from miniet.memory.process import read_process
times = [time.monotonic()]
advance = lambda *_: times.append(time.monotonic())
members = collect_members(sys.argv[1], on_progress=advance)
kinds = [{finding.kind for finding in diagnose(each).findings} for each in members]
assert ["memory-limit" in each for each in kinds] == [False, True, False], kinds
assert all("large-ranges" in each for each in kinds), kinds
pause_s = max(b - a for a, b in zip(times, times[1:]))
print(read_process().peak_resident_bytes, time.process_time(), pause_s)
"""
_POD_LOG = (
    "2026-01-01T00:00:{0:02}.{1:09}Z I0101 00:00:{0:02}.{2:06} 1 controller.go:{3}] "
    '"Synced" namespace="ns-{3}" object="item-{1:x}" took="{2}us"\n'
)
_JOURNAL = (
    "Jan 01 00:00:{0:02}.{2:06} m1 kubenswrapper[2210]: I0101 00:00:{0:02}.{2:06} "
    'prober.go:107] "Probe succeeded" pod="ns-{3}/web-{1:x}" probeType="Readiness"\n'
)
_AUDIT = (
    '{{"kind":"Event","auditID":"{1:x}","verb":"get","requestURI":"/api/v1/namespaces/'
    'ns-{3}/pods/web-{2}","user":{{"username":"system:node:m1"}},"stage":"Done{0}"}}\n'
)
_ENVIRONMENT = "    - name: OPTION_{2}\n      value: {1:x}-{0}-{3}\n"
_MANIFEST = """\
apiVersion: v1
kind: Pod
metadata: {{name: web, namespace: ns}}
spec:
  containers:
  - name: web
    image: example.test/web:1
    args: [--etcd-servers=https://10.0.0.1:2379]
    env:
{}"""
_KILL = (
    "Jan 01 00:01:00 m1 kernel: Out of memory: Killed process 7 (etcd) anon-rss:9kB\n"
)


def measure(target: str, directory: Path) -> dict[str, float]:
    """Run one round and return its metrics."""
    directory.mkdir()
    small, whole = (_diagnose(directory / f"{n}.tar.gz", n) for n in (10, 1))
    return whole | {"tenth_cpu_share": small["cpu_s"] / whole["cpu_s"]}


def _diagnose(path: Path, divisor: int) -> dict[str, float]:
    write_bundle(path, divisor)
    started = time.monotonic()
    output = subprocess.check_output([sys.executable, "-c", _DIAGNOSE, str(path)])
    peak_bytes, cpu_s, pause_s = map(float, output.split())
    return {
        "wall_s": time.monotonic() - started,
        "cpu_s": cpu_s,
        "peak_rss_mib": peak_bytes / 2**20,
        "progress_pause_s": pause_s,
    }


def write_bundle(path: Path, divisor: int) -> None:
    """Write the bundle, with `divisor` times fewer files and bytes."""
    with tarfile.open(path, "w:gz", compresslevel=1) as archive:
        for name, text in _files(_FILES // divisor, _BYTES // divisor):
            entry = tarfile.TarInfo(f"must-gather/{name}")
            entry.size = len(text)
            archive.addfile(entry, io.BytesIO(text.encode()))


def _files(count: int, size: int) -> Iterator[tuple[str, str]]:
    generator = random.Random(0)
    mention = "cannot reach etcd: etcdserver: request timed out"
    pod_log = _block(_POD_LOG, generator, f"2026-01-01T00:00:00Z E0101 {mention}\n")
    journal = _block(_JOURNAL, generator, f"Jan 01 00:00:00 m1 crio[9]: {mention}\n")
    audit = _block(_AUDIT, generator, '{"objectRef":{"namespace":"openshift-etcd"}}\n')
    environment = _block(_ENVIRONMENT, generator, "")
    etcd = "".join(overload_lines(5000))
    for n in range(3):
        member = {"caller": "etcdserver/raft.go:1", "msg": ""}
        start = json.dumps(member | {"local-member-id": f"a{n}"}) + "\n"
        at = f"namespaces/openshift-etcd/pods/etcd-m{n}/etcd/etcd/logs"
        yield f"{at}/current.log", start + _filled(etcd, size // 30)
        yield f"nodes/m{n}/journal", _filled(journal, size // 20) + _KILL * (n == 1)
        yield f"audit_logs/m{n}-audit.log", _filled(audit, size // 30)
    for n in range(count // 2):
        at, scale = f"namespaces/ns-{n % 500}/pods/web-{n}", generator.expovariate(1)
        text = _filled(pod_log, int(0.9 * size / count * scale))
        yield f"{at}/web/web/logs/current.log", text
        text = _filled(environment, int(0.4 * size / count * scale))
        yield f"{at}/web-{n}.yaml", _MANIFEST.format(text)


def _block(template: str, generator: random.Random, mention: str) -> str:
    draw = generator.randrange
    return "".join(
        template.format(draw(60), draw(10**9), draw(10**6), draw(500))
        + mention * (n % 200 == 0)
        for n in range(20_000)
    )


def _filled(block: str, size: int) -> str:
    """Repeat whole lines up to about `size` characters."""
    repeats, rest = divmod(size, len(block))
    return block * repeats + block[: block.find("\n", rest) + 1]
