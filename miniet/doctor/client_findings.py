"""Rules about memory that clients cause: connections, watches, ranges, leases."""

from miniet.commands import command
from miniet.doctor.case import BUDGET_BYTES, Case
from miniet.doctor.finding import Finding, by_hand, run, run_at_server
from miniet.memory.components import Component
from miniet.units import MIB, counted, number, size

SLOW_EVENTS = 100
"""Waiting events from which watchers count as slow. A stream's channel takes 128
responses; a client that is only busy has a few waiting."""
LARGE_RANGE_BYTES = 16 * MIB
"""Range response that is too large: ten times the largest request. A client has listed
keys without a limit."""
PAGE_BYTES = MIB
"""Advised size of a range response, if clients read in pages."""


def slow_watchers(case: Case) -> Finding | None:
    """Find watchers that do not read: they cost memory when they catch up."""
    counts = case.counts
    events = counts.pending_event_count
    if case.knows("held_event_count"):
        events = max(events, counts.held_event_count)
    if not counts.slow_watcher_count or events < SLOW_EVENTS:
        return None
    held = events * case.mean_put_bytes
    if case.knows("held_event_bytes"):
        held = counts.held_event_bytes
    return Finding(
        kind="slow-watchers",
        title=f"{counted(counts.slow_watcher_count, 'watcher')} behind",
        evidence=(
            f"{counted(events, 'event')} wait, {size(held)}, for "
            f"{number(counts.slow_watcher_count)} of "
            f"{counted(counts.watcher_count, 'watcher')}.",
            "It costs more when they read again: history since their revision is "
            "read and decoded anew every 100 ms until they are up to date.",
        ),
        at_stake_bytes=held,
        basis="events that wait; catching up may need the whole history at once",
        steps=[
            run_at_server(
                f"ss -Htn state established '( sport = :{_port(case)} )' | sort -rnk2"
            ),
            by_hand("Let the first ones read their watches at once, or close them."),
        ],
        price="Shows the clients; those that do not read are at the top (second "
        "column, Send-Q).",
    )


def large_ranges(case: Case) -> Finding | None:
    """Find large range responses: the server builds them whole before it sends them."""
    counts = case.counts
    largest = counts.range_response_bytes_max
    if largest < LARGE_RANGE_BYTES:
        return None
    at_once = max(largest, counts.response_in_flight_bytes_max)
    limit = max(1, PAGE_BYTES // case.mean_put_bytes)
    return Finding(
        kind="large-ranges",
        title=f"A range response had {size(largest)}",
        evidence=(
            f"Most at once since the start: {size(at_once)}; now "
            f"{size(counts.response_in_flight_bytes)}.",
            "Go needs twice that while it builds the responses, and keeps the freed "
            "heap for minutes; --keys-only reads the values all the same.",
        ),
        at_stake_bytes=2 * at_once,
        basis="peak of a Go etcd: twice the responses at once",
        steps=[
            run(case.ctl("get", "", "--prefix", f"--limit={limit}")),
            by_hand("Let clients ask for pages like this one."),
        ],
        price=(
            f"A page has about {size(PAGE_BYTES)} at this server's mean put. No flag "
            "of the server bounds a response. The largest one counts until a restart."
        ),
    )


def idle_leases(case: Case) -> Finding | None:
    """Find leases without keys: the server keeps them until they expire."""
    counts = case.counts
    idle = counts.lease_count - counts.keyed_lease_count
    if idle <= counts.lease_count // 2:
        return None
    held, basis = case.held(Component.LEASE)
    inspect = case.ctl("lease", "timetolive", "{}", "--keys")
    return Finding(
        kind="leases-without-keys",
        title=f"{counted(idle, 'lease')} without a key",
        evidence=(
            f"{counted(counts.lease_count, 'lease')}, "
            f"{number(counts.keyed_lease_count)} of them with keys.",
        ),
        at_stake_bytes=held * idle // counts.lease_count,
        basis=basis,
        steps=[
            run(
                case.ctl("lease", "list")
                | command("sed", "-n", "2,11p")
                | command("xargs", "-I{}", *inspect.stages[0])
            ),
            by_hand(
                "Let the clients that grant them revoke them, or choose a shorter TTL: "
                "what nobody renews ends by itself."
            ),
        ],
        price="Shows ten of them, with their TTL.",
    )


def many_leases(case: Case) -> Finding | None:
    """Find too many leases: each is an object, two map entries and a heap element."""
    counts = case.counts
    if not counts.lease_count:
        return None
    held, basis = case.held(Component.LEASE)
    if held <= BUDGET_BYTES:
        return None
    evidence = f"{size(held // counts.lease_count)} each."
    if case.knows("attached_key_count"):
        per_lease = counts.attached_key_count / counts.lease_count
        attached = counted(counts.attached_key_count, "key")
        evidence = f"{attached} attached, {per_lease:.1f} per lease."
    return Finding(
        kind="leases",
        title=f"{counted(counts.lease_count, 'lease')} are held",
        evidence=(evidence,),
        at_stake_bytes=held,
        basis=basis,
        steps=[
            run(
                case.ctl("lease", "list")
                | command("tail", "-n", "+2")
                | command("wc", "-l")
            ),
            by_hand(
                "Let each client take one lease for all its keys, with a TTL as short "
                "as its absence may last."
            ),
        ],
        price="Counts them.",
    )


def connections(case: Case) -> Finding | None:
    """Find too many connections: their buffers take more than most clients send."""
    counts = case.counts
    if not counts.connection_count:
        return None
    held, basis = case.held(Component.SERVER)
    if held <= BUDGET_BYTES:
        return None
    return Finding(
        kind="connections",
        title=f"{counted(counts.connection_count, 'connection')} are open",
        evidence=(
            f"{counted(counts.stream_count, 'watch stream')} and "
            f"{counted(counts.calls_in_flight, 'call')} on them.",
        ),
        at_stake_bytes=held,
        basis=basis,
        steps=[
            run_at_server(
                f"ss -Htn state established '( sport = :{_port(case)} )' |\n"
                "  awk '{sub(/:[0-9]+$/, \"\", $4); print $4}' |\n"
                "  sort | uniq -c | sort -rn"
            ),
            by_hand("Let each process on those hosts share one client."),
        ],
        price="Shows which hosts hold them. etcd grpc-proxy joins those of many.",
    )


def watchers(case: Case) -> Finding | None:
    """Find too many watchers: streams and watchers take memory even while idle."""
    counts = case.counts
    if not counts.watcher_count:
        return None
    held, basis = case.held(Component.WATCH)
    if held <= BUDGET_BYTES:
        return None
    return Finding(
        kind="watchers",
        title=f"{counted(counts.watcher_count, 'watcher')} are open",
        evidence=(f"On {counted(counts.stream_count, 'stream')}.",),
        at_stake_bytes=held,
        basis=basis,
        steps=[
            by_hand(
                f"Start a proxy, etcd grpc-proxy start --endpoints={case.endpoint}, "
                "and let the clients connect to it, at 127.0.0.1:23790."
            ),
        ],
        price="There they share one watcher per key or range at the server.",
    )


def _port(case: Case) -> str:
    return case.endpoint.rpartition(":")[2]
