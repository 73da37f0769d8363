"""Support bundles in their real layouts, as mappings from path to content."""

import gzip
import io
import json
import tarfile
import zipfile
from pathlib import Path

from tests.unit.diagnosis.evidence import texts
from tests.unit.diagnosis.evidence.texts import line

KILL = "Out of memory: Killed process 7 ({}) total-vm:9kB, anon-rss:2048kB\n".format
PROXY_LOG = line("listening for gRPC proxy client requests").replace(
    "etcdserver/server.go", "etcdmain/grpc_proxy.go"
)


def start(n):
    urls = {"advertise-client-urls": [f"https://10.0.0.{n}:2379"]}
    return line(
        "starting an etcd server", name=f"m{n}", **{"etcd-version": "3.5.14"}, **urls
    ) + line("restarting local member", **{"local-member-id": f"a{n}"})


def lists():
    return "".join(texts.listing(10 + n // 4, size=30_000_000 + n) for n in range(7))


def scrape(n):
    return texts.SCRAPE.replace('"a1"', f'"a{n}"')


def cri(log):
    return "".join(f"2026-01-01T00:00:00.1Z stderr F {x}\n" for x in log.splitlines())


def journal(host, program, log):
    return "".join(f"Jan 01 00:01:00 {host} {program}: {x}\n" for x in log.splitlines())


def pod(n, *, is_killed=False):
    """An OpenShift pod: its name is a variable, and its status quotes the log."""
    message = "".join(f"          {x}\n" for x in start(n).splitlines())
    return f"""\
apiVersion: v1
kind: Pod
metadata: {{name: etcd-m{n}, namespace: openshift-etcd}}
spec:
  nodeName: m{n}
  containers:
  - {{name: etcdctl, image: "release@sha256:ab", command: [sleep]}}
  - name: etcd
    image: release@sha256:ab
    command: [/bin/sh, -c, "exec nice etcd --name=${{NAME}} --logger=zap"]
status:
  containerStatuses:
  - name: etcd
    lastState:
      terminated:
        reason: {"OOMKilled" if is_killed else "Error"}
        message: |
{message}"""


def must_gather():
    """Member 2 was OOM-killed, and member 3 serves large lists."""
    rows = [
        {
            "Endpoint": f"https://10.0.0.{n}:2379",
            "Status": {"header": {"member_id": 0xA0 + n}, "dbSize": 10**7},
        }
        for n in (1, 2, 3)
    ]
    files = {"etcd_info/endpoint_status.json": json.dumps(rows)}
    for n in (1, 2, 3):
        at = f"namespaces/openshift-etcd/pods/etcd-m{n}"
        files |= {
            f"{at}/etcd-m{n}.yaml": pod(n, is_killed=n == 2),
            f"{at}/etcd/etcd/logs/previous.log": cri(start(n)),
            f"{at}/etcd/etcd/logs/current.log": cri(lists() if n == 3 else line("x")),
            f"{at}/etcd-metrics/etcd-metrics/logs/current.log": cri(PROXY_LOG),
            f"{at}/setup/setup/logs/current.log": "ETCD_SNAPSHOT_COUNT=5\n",
        }
    return files | {"nodes/worker/dmesg": KILL("etcd")}


def kind_export():
    """Member 1 was OOM-killed and serves large lists. Each log is there twice."""
    files = {"worker/journal.log": journal("worker", "kernel", KILL("etcd"))}
    for n in (1, 2):
        log = cri(start(n) + lists() * (n == 1))
        files |= {
            f"m{n}/pods/kube-system_etcd-m{n}_0a1b/etcd/0.log": log,
            f"m{n}/containers/etcd-m{n}_kube-system_etcd-05fe.log": log,
            f"m{n}/journal.log": journal(
                f"m{n}", "kernel", KILL("etcd" if n == 1 else "etcdctl")
            ),
        }
    return files


def rancher():
    """From the node of member 2, which was OOM-killed. All have a NOSPACE alarm."""
    return {f"etcd/etcd-metrics-10.0.0.{n}.txt": scrape(n) for n in (1, 2, 3)} | {
        "etcd/alarmlist": "memberID:161 alarm:NOSPACE\n",
        "journald/k3s": journal("node", "k3s[9]", start(2)),
        "systeminfo/dmesg": "[99.1] " + KILL("k3s-server"),
    }


def sosreport():
    """The only member was OOM-killed."""
    return {
        "etc/etcd/etcd.conf": 'ETCD_NAME="m1"\nETCD_SNAPSHOT_COUNT="10000"\n',
        "etc/systemd/system/etcd.service.d/limit.conf": "[Service]\nMemoryMax=1G\n",
        "sos_commands/kernel/dmesg": "[99.1] " + KILL("etcd"),
        "var/log/messages": journal("m1", "etcd[7]", start(1))
        + journal("m1", "kernel", KILL("etcd")),
    }


ALL = {each.__name__: each() for each in (must_gather, kind_export, rancher, sosreport)}
UNRELATED = {
    "empty": "",
    "binary": bytes(range(256)) * 9,
    "damaged.gz": gzip.compress(b"text" * 999)[:-20],
    "other.zst": b"\x28\xb5\x2f\xfd....",
    "dmesg.old": KILL("etcd-operator") + KILL("k3s-agent"),
    "dockerd.txt": "# TYPE engine_up gauge\nengine_up 1\n"
    "etcd_disk_wal_fsync_duration_seconds_count 0\n"
    "process_resident_memory_bytes 9e+09\n",
    "proxy.txt": 'etcd_server_version{server_version="3.5.14"} 1\n'
    "etcd_server_has_leader 0\netcd_mvcc_db_total_size_in_bytes 0\n",
    "proxy.log": PROXY_LOG,
    "apiserver.heap": texts.HEAP.replace(
        "main.main", "k8s.io/apiserver/pkg/server.New"
    ),
    "apiserver.log": '{"caller":"v3@v3.5.9/retry_interceptor.go:62","msg":"retrying",'
    '"error":"etcdserver: no space"}\nW0101 00:00:00.1 cannot reach etcd: timeout\n',
    "rook.log": "2026-01-01 00:00:00.000000 I | op-mon: etcd is not used here\n",
    "k3s.yaml": "data-dir: /var/lib/k3s\nenable-pprof: true\netcd: {}\n",
    "docker.service": "[Unit]\nAfter=etcd.service\n[Service]\nMemoryMax=64M\n",
    "invalid.yaml": "containers:\n- image: etcd:3.5.14\n   name: [\n",
    "backup.yaml": """\
kind: Pod
metadata: {name: etcd-backup}
spec:
  containers:
  - {name: save, image: "etcd:3.5.14", command: [sh, -c, etcdctl snapshot save x]}
status:
  containerStatuses: [{name: save, state: {terminated: {reason: OOMKilled}}}]
""",
    "pods.txt": "etcd-operator-5f   0/1   OOMKilled   3   2d\n",
}
FORMS = ("folder", "zip", "tar", "tar.gz", "tar.xz", "tar.bz2")


def pack(files, path, form="folder"):
    """Write a bundle in one of `FORMS`, in the order of `files`."""
    contents = {k: v.encode() if isinstance(v, str) else v for k, v in files.items()}
    if form == "folder":
        for name, content in contents.items():
            Path(path, name).parent.mkdir(parents=True, exist_ok=True)
            Path(path, name).write_bytes(content)
    elif form == "zip":
        with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
            for name, content in contents.items():
                archive.writestr(name, content)
    else:
        with tarfile.open(path, f"w:{form[4:]}") as archive:
            for name, content in contents.items():
                entry = tarfile.TarInfo(f"bundle/{name}")
                entry.size = len(content)
                archive.addfile(entry, io.BytesIO(content))
    return path
