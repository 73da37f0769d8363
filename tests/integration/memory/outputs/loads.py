"""Small programs with known causes. Each yields when a second of its time has passed.

Keep a load's sizes well away from the summary's thresholds, and from each other.
"""

import ssl
from contextlib import closing
from http.client import HTTPSConnection
from itertools import islice
from random import Random

from miniet.client import SlowClient
from miniet.client.watch import watcher_of
from miniet.common.units import MIB
from miniet.pb.rpc_pb2 import RangeRequest, TxnRequest

LOADS = {}


def load(older=(), **settings):
    """Register a load; each dict in `older` is written before the trace begins."""

    def register(function):
        LOADS[function.__name__] = function, older, settings
        return function

    return register


def random_ids():
    rng = Random(0)
    while True:
        yield rng.randbytes(8).hex().encode()


@load()
def article(etcd, client, left_open):
    """One large key is overwritten, compacted and defragmented."""
    for _ in range(20):
        yield client.put("key", bytes(MIB // 4))
    etcd.compact()
    client.defragment()


@load()
def growing_document(etcd, client, left_open):
    """One object is rewritten whole for each item that it gains."""
    yield client.put_together((b"/registry/roles/r%d" % n, b"rule") for n in range(60))
    for n in range(24):
        yield client.put("/registry/configmaps/inventory", bytes(12_000 * n))


@load()
def contended_key(etcd, client, left_open):
    """Eight members compare and swap one key, and seven fail in each round."""
    put = {"request_put": {"key": b"cluster/members", "value": bytes(100_000)}}
    for version in range(4):
        compare = {"key": b"cluster/members", "version": version}
        for _ in range(8):
            yield client.txn(TxnRequest(compare=[compare], success=[put]))


@load()
def long_leases(etcd, client, left_open):
    """Each login leaves a key with a lease of a day."""
    ids = random_ids()
    for lease in range(1, 211):
        client.grant(86_400, lease=lease)
        yield client.put(b"logins/" + next(ids), bytes(500), lease=lease)


@load()
def listed_tokens(etcd, client, left_open):
    """Tokens pile up under two prefixes, and one of them is listed whole."""
    ids = random_ids()
    for _ in range(20):
        yield client.put_together(
            (prefix + next(ids), bytes(size))
            for prefix, size in [(b"/auth/expiry/", 8000), (b"/auth/token/", 6000)] * 25
        )
    client.range("/auth/expiry/", prefix=True)


@load()
def wrong_delete(etcd, client, left_open):
    """Small replies stay, because the delete names the wrong key. Sensors are fine."""
    for n in range(40):
        readings = {f"/sensors/{kind}/{n % 5}": bytes(4000) for kind in ("air", "sun")}
        yield client.txn(success=readings | {f"/reply/{n}/a": "", f"/reply/{n}": None})
    etcd.compact()


@load()
def full_backend(etcd, client, left_open):
    """Hosts rewrite their reports, and nothing compacts, until NOSPACE."""
    for n in range(14):
        yield client.put(f"10.0.0.{n % 3}/report", bytes(280_000))
    # Under a real quota, the number of puts would depend on the timing of commits.
    left_open.enter_context(etcd.no_space())


@load()
def probes(etcd, client, left_open):
    """Each health probe creates and deletes keys, and nothing compacts."""
    ids = random_ids()
    for _ in range(12):
        keys = [b"probes/" + each for each in islice(ids, 25)]
        client.txn(success=dict.fromkeys(keys, bytes(400)))
        yield client.txn(success=dict.fromkeys(keys))


@load()
def replay(etcd, client, left_open):
    """A consumer watches from revision 1."""
    for n in range(30):
        yield client.put(f"/ledger/account-{n % 6}", bytes(100_000))
        client.put("/status", bytes(200_000))
    with client.watch("/ledger/", prefix=True, start_revision=1) as events:
        assert len([*islice(events, 30)]) == 30


@load()
def leaked_watchers(etcd, client, left_open):
    """Each retry has added a watcher of the same key."""
    events = left_open.enter_context(client.watch([watcher_of(b"/schema", b"")] * 250))
    events.wait_created()
    yield client.put("/schema", bytes(2000))
    assert len([*islice(events, 250)]) == 250


@load()
def tenants(etcd, client, left_open):
    """The removal of a tenant forgets its secrets."""
    for tenant in islice(random_ids(), 16):
        client.put_together(
            (b"/tenant_%b/%b/%d" % (tenant, kind, n), bytes(2000))
            for kind in (b"pods", b"secrets")
            for n in range(4)
        )
        yield client.delete(b"/tenant_%b/pods/" % tenant, prefix=True)
    etcd.compact()


@load()
def leak_beside_sessions(etcd, client, left_open):
    """Audit records pile up. The sessions are newer, but their number is steady."""
    for n in range(24):
        client.delete(f"/sessions/{n - 2}/", prefix=True)
        client.put_together((b"/sessions/%d/%d" % (n, m), b"user") for m in range(20))
        client.put_together((b"/audit/%d/%d" % (n, m), b"login") for m in range(5))
        yield
    etcd.compact()


@load()
def log_beside_ranges(etcd, client, left_open):
    """Two causes: large writes, and then three unread ranges that take more."""
    for n in range(20):
        yield client.put(f"/images/{n}", bytes(200_000))
    request = RangeRequest(key=b"/images/", range_end=b"/images0")
    with SlowClient(etcd.endpoint) as slow:
        reads = []
        for _ in range(3):  # two are too close to half of the estimated peak
            reads.append(slow.send_range(request))
            slow.wait_for_range()
        for read in reads:
            read()


@load(snapshot_count=10, snapshot_catchup_entries=20)
def truncated_log(etcd, client, left_open):
    """The heartbeats have more bytes, but the log has dropped them for the blobs."""
    for _ in range(70):
        yield client.put("/heartbeat", bytes(70_000))
    for _ in range(16):
        yield client.put("/blob", bytes(280_000))


@load(snapshot_count=10, snapshot_catchup_entries=20)
def flushed_log(etcd, client, left_open):
    """Small writes have pushed the blobs out of the log."""
    for _ in range(16):
        yield client.put("/blob", bytes(280_000))
    for _ in range(35):
        yield client.put("/heartbeat", bytes(100))


@load(max_raft_log_bytes=3 * MIB)
def limited_log(etcd, client, left_open):
    """The raft log has a limit in bytes."""
    for _ in range(24):
        yield client.put("/blob", bytes(250_000))


@load(tls=True)
def tls_connections(etcd, client, left_open):
    """Twenty TLS connections stay open and idle."""
    context = ssl.create_default_context(cafile=etcd.certificates.ca)
    for _ in range(20):
        connection = HTTPSConnection(etcd.endpoint, context=context)
        left_open.enter_context(closing(connection)).request("GET", "/version")
        yield connection.getresponse().read()


@load()
def loaded_once(etcd, client, left_open):
    """Large values are loaded early, and then only a small key changes."""
    for n in range(15):
        client.put(f"/models/{n}", bytes(250_000))
    for n in range(8):
        yield client.put("/current", str(n))


@load()
def deleted_and_compacted(etcd, client, left_open):
    """1,000 keys are deleted, and compacted at the revision of that delete."""
    yield etcd.load({f"/jobs/{n}": "" for n in range(1000)})
    yield etcd.delete("/jobs/", prefix=True)
    etcd.compact()


@load()
def leak_beside_bulk_load(etcd, client, left_open):
    """Rules are loaded at startup. A few handles are never closed."""
    yield etcd.load({f"/rules/{n}": "allow" for n in range(600)})
    for n in range(24):
        yield client.put(f"/handles/{n}", "")
        client.put_together((b"/rules/%d" % (n + m), b"deny") for m in range(2))


@load()
def leak_beside_flat_rows(etcd, client, left_open):
    """Many small keys are loaded at startup. Fewer uploads are never deleted."""
    for kind in "routes", "users":
        etcd.load({f"/{kind}/{n}": "on" for n in range(110)})
    for n in range(40):
        yield client.put(f"/uploads/{n}", bytes(4000))
    client.put("/users/late")


@load()
def leaks_that_stop(etcd, client, left_open):
    """A large and a small leak stop early, and two smaller ones go on."""
    for n in range(30):
        pairs = {f"/audit/{n}": "", f"/marks/{n}": "x"}
        if n < 12:
            pairs |= {f"/dumps/{n}": bytes(20_000), f"/jobs/{n}": bytes(100)}
        yield client.txn(success=pairs)


@load()
def leases_beside_flat_rows(etcd, client, left_open):
    """Small keys are loaded at startup. Leases are never revoked."""
    yield etcd.load({f"/routes/{n}": "on" for n in range(600)})
    for n in range(1, 221, 20):
        yield client.grant_all(600, range(n, n + 20))


@load()
def live_keys_fill_quota(etcd, client, left_open):
    """Reports are never overwritten or deleted, until NOSPACE."""
    for n in range(12):
        yield client.put(f"/reports/{n}", bytes(250_000))
    left_open.enter_context(etcd.no_space())


@load(older=[{f"/reports/{n}": bytes(250_000) for n in range(4)}])
def older_keys_fill_quota(etcd, client, left_open):
    """The keys that cause NOSPACE are older than the trace."""
    yield client.put("/last")
    left_open.enter_context(etcd.no_space())


@load()
def history_fills_quota(etcd, client, left_open):
    """The history of one key causes NOSPACE, while small events pile up."""
    for n in range(12):
        yield client.txn(success={"/state": bytes(250_000), f"/events/{n}": ""})
    left_open.enter_context(etcd.no_space())


@load(older=[{f"/todo/{n}": "" for n in range(30)}] * 5)
def store_with_data(etcd, client, left_open):
    """Older history is compacted. Each older task then becomes two new keys."""
    etcd.compact()
    for n in range(20):
        done = {f"/todo/{n}": None, f"/done/{n}": "", f"/log/{n}": ""}
        yield client.txn(success=done | {f"/todo/{20 + n // 2}": "touched"})


@load(older=[{f"/pods/{n}": "" for n in range(50)}])
def leak_beside_replaced_keys(etcd, client, left_open):
    """New pods replace older ones, and every other rollout leaves a record."""
    for n in range(20):
        pods = {f"/pods/{n}": None, f"/pods/{50 + n}": ""}
        yield client.txn(success=pods | {f"/rollouts/{n // 2}": ""})


@load()
def watchers_on_six_prefixes(etcd, client, left_open):
    """Watchers are spread evenly over six prefixes."""
    kinds = b"nodes", b"pools", b"rules", b"hosts", b"links", b"zones"
    watchers = [watcher_of(b"/net/%b/" % kind, b"/net/%b0" % kind) for kind in kinds]
    yield left_open.enter_context(client.watch(watchers * 40)).wait_created()


@load()
def watched_routes(etcd, client, left_open):
    """A watcher of a wide prefix receives the updates of a narrower one."""
    events = left_open.enter_context(client.watch("/gateway/", prefix=True))
    for n in range(30):
        yield client.put(f"/gateway/routes/{n % 10}", bytes(20_000))
        next(events)


@load()
def healthy_sessions(etcd, client, left_open):
    """Healthy: sessions expire, and compaction runs."""
    ids = random_ids()
    for n in range(16):
        pairs = [(b"session:" + each, bytes(1000)) for each in islice(ids, 10)]
        client.put_together(pairs, lease=client.lease(35))
        yield etcd.advance(10)
        if n % 5 == 3:
            etcd.compact()


@load()
def healthy_flags(etcd, client, left_open):
    """Healthy: flags are loaded once, read by key, and seldom changed."""
    keys = [b"flags.%b.%d" % (team, n) for team in (b"web", b"pay") for n in range(50)]
    client.put_together((key, bytes(300)) for key in keys)
    for n, key in enumerate(keys[::3]):
        yield client.get(key)
        if n % 10 == 9:
            client.put(key, bytes(300))


@load()
def healthy_queue(etcd, client, left_open):
    """Healthy: a queue fills and drains, and the trace ends while it fills."""
    for n in range(23):
        yield client.put_together((b"/queue/%d-%d" % (n, m), b"job") for m in range(8))
        if n % 6 == 5:
            client.delete("/queue/", prefix=True)
            etcd.compact()
