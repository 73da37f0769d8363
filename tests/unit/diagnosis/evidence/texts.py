"""Small examples of each kind of text evidence, all of one member."""

import json

SCRAPE = """\
# TYPE etcd_server_id gauge
etcd_server_id{server_id="a1"} 1
etcd_server_version{server_version="3.5.14"} 1
etcd_server_has_leader 1
etcd_server_proposals_applied_total 25000
etcd_debugging_mvcc_keys_total 1200
grpc_server_started_total{grpc_method="Range"} 70
grpc_server_started_total{grpc_method="Put"} 30
process_cpu_seconds_total 10
process_resident_memory_bytes 1.073741824e+09
"""
HEAP = """\
heap profile: 2: 67108864 [4: 134217728] @ heap/1048576
2: 67108864 [4: 134217728] @ 0x1 0x2
#\t0x1\tetcdserverpb.(*InternalRaftRequest).Marshal+0x4b\ta.go:1
#\t0x2\tmain.main+0x1\tb.go:2

# runtime.MemStats
# HeapAlloc = 70000000
# NextGC = 140000000
"""
TOP = """\
Type: inuse_space
(pprof) top
Showing nodes accounting for 1.50GB, 75% of 2GB total
      flat  flat%   sum%        cum   cum%
       1GB 50.00% 50.00%        1GB 50.00%  mvccpb.(*KeyValue).Unmarshal
     512MB 25.00% 75.00%      512MB 25.00%  bytes.growSlice (inline)
         0     0% 75.00%        1GB 50.00%  main.main
"""
STATUS = """\
+----------+----+---------+---------+-----------+---------------+
| ENDPOINT | ID | VERSION | DB SIZE | IS LEADER |    ERRORS     |
+----------+----+---------+---------+-----------+---------------+
| one:2379 | a1 |  3.5.14 |  2.1 GB |      true |  memberID:161 |
|          |    |         |         |           | alarm:NOSPACE |
+----------+----+---------+---------+-----------+---------------+
"""
POD = """\
kind: Pod
metadata: {name: etcd-one, labels: {tier: control-plane}}
spec:
  containers:
  - name: etcd
    image: example.test/etcd:3.5.14-0
    command:
    - etcd
    - --name=one
    - --snapshot-count=10000
    - --initial-cluster-token=SECRET
    env:
    - {name: GOGC, value: "50"}
    - {name: ETCD_ROOT_PASSWORD, value: SECRET}
    resources:
      limits:
        memory: 2G
status:
  containerStatuses:
  - {name: etcd, restartCount: 3, lastState: {terminated: {reason: OOMKilled}}}
"""
DESCRIBED = """\
Name:         etcd-one
Containers:
  etcd:
    Image:         example.test/etcd:3.5.14-0
    Command:
      etcd
      --snapshot-count=10000
    Last State:     Terminated
      Reason:       OOMKilled
    Restart Count:  3
    Limits:
      cpu:     1
      memory:  1Gi
    Requests:
      memory:  100Mi
    Environment:
      GOGC:  50
Volumes:
"""
CONFIG = "name: one\nsnapshot-count: 10000\ndiscovery-password: SECRET\n"
UNIT = """\
[Service]
Environment="GOGC=50" "ETCD_ROOT_PASSWORD=SECRET"
# ExecStart=/usr/bin/etcd --snapshot-count 1
ExecStart=/usr/bin/etcd --name %H \\
  --enable-pprof --snapshot-count 10000
MemoryMax=2G
"""
COMPOSE = """\
services:
  web: {image: nginx}
  store:
    image: example.test/etcd:v3.5.14
    environment: [ETCD_SNAPSHOT_COUNT=10000]
    mem_limit: 512m
"""


def line(message, second=0, **fields):
    head = {"ts": f"2026-01-01T00:00:{second:02}Z", "caller": "etcdserver/server.go:1"}
    return json.dumps({**head, "msg": message, **fields}) + "\n"


def listing(second, key="/registry/pods/", size=10**7):
    fields = {
        "time spent": "2.5s",
        "remote": f"10.0.0.7:{40000 + second}",
        "response type": "/etcdserverpb.KV/Range",
        "response size": size,
        "request content": f'key:"{key}" range_end:"/registry/pods0" ',
    }
    return line("request stats", second, **fields)


LOG = (
    line("starting an etcd server", name="one", **{"etcd-version": "3.5.14"})
    + line("starting local member", **{"local-member-id": "a1", "cluster-id": "c1"})
    + line("deleted a simple token", token="SECRET")
    + listing(10)
    + listing(11, "/registry/pods/prod/web\\000")
    + listing(30)
)
TEXT_LOG = (
    "2026-01-01 00:00:00.000000 I | etcdmain: etcd Version: 3.4.9\n"
    "2026-01-01 00:00:00.000000 I | embed: snapshot count = 10000\n"
    "2026-01-01 00:00:09.000000 W | etcdserver: read-only range request "
    r'"key:\"/caf\\303\\251/\" range_end:\"/caf\\303\\2510\" " with result '
    '"range_response_count:9 size:5000" took too long (1m2.5s) to execute\n'
)
ALL = {
    "scrape": SCRAPE,
    "heap": HEAP,
    "top": TOP,
    "status": STATUS,
    "pod": POD,
    "config": CONFIG,
    "unit": UNIT,
    "described": DESCRIBED,
    "compose": COMPOSE,
    "log": LOG,
    "text": TEXT_LOG,
}
