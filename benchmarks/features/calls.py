"""The built-in client's calls, on a toy node and on each kind of server."""

from contextlib import ExitStack
from functools import partial
from itertools import islice
from random import Random

from features.interfaces import SERVERS, Start, client_of, node, real_etcd, thread
from features.row import PREFIX, Alternative, Row, Run, key_count, put_in_txns


def puts_and_gets(start: Start, run: Run) -> None:
    pairs = run.pairs()
    with start() as member:
        client = client_of(member)
        with run.timed():
            for key, value in pairs.items():
                client.put(key, value)
            found = {key: client.get(key) for key in pairs}
    assert found == pairs


def bulk(start: Start, run: Run) -> None:
    """Write keys in txns, list, delete and compact them, and defragment."""
    pairs = run.pairs()
    with start() as member:
        client = client_of(member)
        with run.timed():
            put_in_txns(client, pairs.items())
            listed = client.range(PREFIX, prefix=True)
            deleted = client.delete(PREFIX, prefix=True)
            client.compact(client.put("last"))
            client.defragment()
    assert len(listed.kvs) == deleted == run.size


def pages(start: Start, run: Run) -> None:
    """List all keys in pages of 100."""
    with start() as member:
        client = client_of(member)
        put_in_txns(client, run.pairs().items())
        key, count, has_more = PREFIX.encode(), 0, True
        with run.timed():
            while has_more:
                page = client.range(key, range_end=b"\0", limit=100)
                key, has_more = page.kvs[-1].key + b"\0", page.more
                count += len(page.kvs)
    assert count == run.size


def versions(start: Start, run: Run) -> None:
    """Overwrite one key, read each revision, and replay them all to a watcher."""
    values = list(run.pairs().values())
    with start() as member:
        client = client_of(member)
        with run.timed():
            revisions = [client.put("hot", value) for value in values]
            read = [client.get("hot", revision=revision) for revision in revisions]
            with client.watch("hot", start_revision=revisions[0]) as events:
                watched = [event.value for event in islice(events, run.size)]
    assert read == watched == values


def leases(start: Start, run: Run) -> None:
    """Grant leases with a key each, renew them, revoke half and expire the rest."""
    pairs, draw = run.pairs(), Random(run.seed)
    with start() as member:
        client = client_of(member)
        with run.timed():
            granted = [client.lease(draw.randrange(600, 1200)) for _ in pairs]
            for lease, (key, value) in zip(granted, pairs.items(), strict=True):
                client.put(key, value, lease=lease)
                assert client.keep_alive(lease) >= 600
            for lease in granted[::2]:
                client.revoke(lease)
            member.advance(1200)
        assert key_count(client) == 0


def watchers(start: Start, run: Run) -> None:
    """Open a watcher for each key, put the key, read the event, and cancel."""
    pairs = run.pairs()
    with start() as member:
        client = client_of(member)
        with run.timed(), ExitStack() as stack:
            opened = [stack.enter_context(client.watch(key)) for key in pairs]
            for key, value in pairs.items():
                client.put(key, value)
            seen = [next(iter(watcher)).value for watcher in opened]
    assert seen == list(pairs.values())


def resumed_watchers(run: Run) -> None:
    pairs = run.pairs()
    with node() as member:
        put_in_txns(member, pairs.items())
        with run.timed():
            seen = [next(iter(member.watch(key, start_revision=1))) for key in pairs]
    assert [event.value for event in seen] == list(pairs.values())


def compactions(run: Run) -> None:
    pairs = run.pairs()
    with node() as member:
        with run.timed():
            for key, value in pairs.items():
                member.compact(member.put(key, value))
        assert len(member.backend) == run.size


def queue(run: Run) -> None:
    """Put a key, find it as the first of its prefix, and delete it."""
    pairs = run.pairs()
    with node() as member, run.timed():
        for key, value in pairs.items():
            member.put(key, value)
            [first] = member.range(PREFIX, prefix=True, limit=1).kvs
            assert member.delete(first.key) == 1


def restart(start: Start, run: Run) -> None:
    with start() as member:
        put_in_txns(client_of(member), run.pairs().items())
        with run.timed():
            member.restart()
        assert key_count(client_of(member)) == run.size


_JOBS = (
    # The name, the work, its unit, and its size on a node and on a server.
    ("put and get", puts_and_gets, "keys", 500, 50),
    ("txns, list, delete, compact, defragment", bulk, "keys", 2000, 2000),
    ("list in pages of 100", pages, "keys", 2000, 2000),
    ("versions of a key, read and watched", versions, "puts", 500, 50),
    ("leases, renewed, revoked and expired", leases, "leases", 300, 30),
    ("watchers of one key each", watchers, "watchers", 500, 30),
)
_BESIDE_ETCD = puts_and_gets, bulk, pages, versions, watchers

ROWS = [
    *(
        Row(f"ToyNode: {name}", partial(work, node), size, unit)
        for name, work, unit, size, _ in _JOBS
    ),
    Row("ToyNode: restart", partial(restart, node), 2000, "keys"),
    Row(
        "ToyNode: watchers that resume one after another",
        resumed_watchers,
        40,
        "watchers and keys",
        note="Each catch-up reads all revisions since its start",
    ),
    Row(
        "ToyNode: a compaction after each put",
        compactions,
        60,
        "keys",
        note="Each compaction visits every key",
    ),
    Row(
        "ToyNode: a queue that is never compacted",
        queue,
        150,
        "keys",
        note="A range passes over the deleted keys until a compaction",
    ),
    *(
        Row(
            f"Server: {name}",
            partial(work, thread),
            size,
            unit,
            Alternative("etcd", partial(work, real_etcd))
            if work in _BESIDE_ETCD
            else None,
        )
        for name, work, unit, _, size in _JOBS
    ),
    # The other kinds of server handle calls with the same code. These two jobs cover
    # what differs: the way of a request, and that of `advance`.
    *(
        Row(f"{kind}: {name}", partial(work, start), size, unit)
        for kind, start in SERVERS.items()
        for name, work, unit, _, size in _JOBS
        if start is not thread and work in (puts_and_gets, leases)
    ),
    *(
        Row(f"{kind}: restart", partial(restart, start), 2000, "keys")
        for kind, start in SERVERS.items()
    ),
]
