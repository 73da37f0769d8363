"""Rules about memory that clients cause: watches, calls, leases and tokens."""

from miniet.common.commands import command
from miniet.common.units import counted, number, rough_size
from miniet.diagnosis.doctor.case import Case, NotKnownError
from miniet.diagnosis.doctor.finding import (
    Confidence,
    Finding,
    Step,
    by_hand,
    run,
    run_at_server,
)
from miniet.diagnosis.doctor.remedies import change_settings, lease_renewals
from miniet.diagnosis.doctor.thresholds import FLOOR_BYTES, NAMES_SHOWN
from miniet.diagnosis.doctor.usage import Usage, is_large, usage_of
from miniet.memory.go_numbers import go_integer
from miniet.memory.open_calls import call_remedy
from miniet.memory.parts import Part
from miniet.probe.traffic import LEASES_REVOKED
from miniet.releases import TOKEN_TTL_S

_ALIKE_SHARE = 0.8
"""Each watch is assumed to have its own connection if the smallest of the connection,
stream and watcher counts exceeds this share of the largest. The counts are not exactly
equal, because other clients share their connections."""
_LEASE_RESIDENT_BYTES = 1600
"""RSS per lease with one key: its live heap, plus the same amount of garbage."""
_REVOKED_LEASE_BYTES = 120
"""Heap that stays allocated per revoked lease: 91 to 144 bytes on etcd 3.4 to 3.7."""
_ONE_WATCH_EACH = (
    "If the program leaks etcd clients, make it close those that it no longer uses. "
    "Otherwise, make it watch one common prefix, or share a gRPC connection among its "
    "watches. If it uses the JSON gateway, where each POST to /v3/watch takes a "
    "connection, `etcd grpc-proxy` does not help."
)


def slow_watchers(case: Case) -> Finding | None:
    """Find a backlog of events for watch clients that do not read them."""
    usage, counts = usage_of(case, Part.WATCH_BACKLOG), case.facts.counts
    if usage is None:
        # Report stalled watchers even while the backlog is small, because catching up
        # takes far more memory than the queued events do.
        held = case.ledger.size(Part.WATCH_BACKLOG)
        is_stalled = case.counts.slow_watcher_count and case.facts.has_backlog
        if not is_stalled or held < FLOOR_BYTES:
            return None
        usage = Usage(held, held, Confidence.LIKELY, "events that wait")
    replayed = rough_size(case.facts.replayed_bytes)
    waiting = (
        f"etcd reports {counted(counts.pending_event_count, 'pending event')}, and "
        f"{number(counts.slow_watcher_count)} of "
        f"{counted(counts.watcher_count, 'watcher')} as slow."
    )
    culprits = "Restart or fix the clients that do not read their watch events."
    if case.knows("pending_event_count") and not case.facts.has_backlog:
        culprits = (
            "Fix the clients that watch from an old revision, or stop reading such a "
            "watch. Compacting more often limits how far back they can start."
        )
    return usage.finding(
        "slow-watchers",
        f"A backlog of watch events takes {usage.amount}",
        evidence=(
            waiting if case.facts.has_backlog else "",
            f"Watchers that were behind were sent about {replayed} of events."
            if case.facts.replayed_bytes > FLOOR_BYTES
            else "",
            "While a watcher lags, etcd decodes the missed revisions every 100 ms.",
            _client_hosts(case),
        ),
        steps=[
            *_list_clients(case),
            by_hand(
                f"{culprits} A client that is far behind should read the keys again, "
                "then watch from the revision of that read."
            ),
        ],
    )


def watchers(case: Case) -> Finding | None:
    """Find leaked watches: watchers and streams take memory even while idle."""
    usage, counts = usage_of(case, Part.WATCHERS), case.facts.counts
    if usage is None:
        case.require("watcher_count")
        return None
    opened = (
        f"Clients hold {counted(counts.watcher_count, 'watcher')} on "
        f"{counted(counts.stream_count, 'stream')}."
    )
    return usage.finding(
        "watchers",
        f"Open watches take {usage.amount}",
        evidence=(opened if case.knows("watcher_count") else "", _client_hosts(case)),
        steps=[
            *_list_clients(case),
            by_hand(
                "If a client opens watches without canceling them, restart it and fix "
                "the leak. If all are needed, watch prefixes instead of single keys."
            ),
        ],
    )


def open_calls(case: Case) -> Finding | None:
    """Find leaked streams and blocked calls, each of which has its own goroutines."""
    usage, counts = usage_of(case, Part.OPEN_CALLS), case.facts.open_call_counts
    if usage is None or not counts:
        return None
    [(method, count)] = counts.most_common(1)
    return usage.finding(
        "open-calls",
        f"Open {method} calls take {usage.amount}",
        evidence=(
            f"Clients have {counted(count, f'{method} call')} open.",
            _client_hosts(case),
        ),
        steps=[by_hand(call_remedy(method))],
    )


def connections(case: Case) -> Finding | None:
    """Find leaked connections, each of which has its own buffers and goroutines."""
    usage, count = usage_of(case, Part.CONNECTIONS), case.facts.counts.connection_count
    if usage is None:
        case.require("connection_count")
        return None
    return usage.finding(
        "connections",
        f"Client connections take {usage.amount}",
        evidence=(
            f"Clients hold {counted(count, 'connection')}." if count else "",
            "There is about one watch for each." * _has_connection_per_watch(case),
            _client_hosts(case),
        ),
        steps=[
            *_list_clients(case),
            by_hand(
                _ONE_WATCH_EACH
                if _has_connection_per_watch(case)
                else "Make each process share one etcd client, and close unused ones."
            ),
        ],
    )


def leases(case: Case) -> Finding | None:
    """Find leaked leases, which stay in memory until they expire."""
    usage, counts = usage_of(case, Part.LEASES), case.facts.counts
    is_listed = case.facts.is_exact("lease_count")
    uncounted = 0 if is_listed else case.facts.earlier_leases_max
    if usage is None:
        if not uncounted or case.facts.sample.get(LEASES_REVOKED) is None:
            case.require("lease_count")
        most = _LEASE_RESIDENT_BYTES * (counts.lease_count + uncounted)
        if uncounted and is_large(case, most):
            raise NotKnownError("lease_count")
        return None
    count, idle = counts.lease_count, 0
    has_bound = is_listed and case.knows("key_count")
    if case.knows("keyed_lease_count") or has_bound:
        idle = count - counts.keyed_lease_count
    least = "" if case.knows("keyed_lease_count") else "At least "
    held = "at least " * bool(uncounted) + counted(count, "lease")
    is_idle = idle > count / 2
    inspect = case.ctl("lease", "timetolive", "{}", "--keys").stages[0]
    sample = (
        case.ctl("lease", "list")
        | command("sed", "-n", "2,11p")
        | command("xargs", "-I{}", *inspect)
    )
    price = [] if is_idle else ["Revoking a lease deletes its keys."]
    if kept := 0 if case.is_miniet else _REVOKED_LEASE_BYTES * count:
        price.append(
            f"About {rough_size(kept)} can stay until etcd restarts, because its maps "
            "do not shrink."
        )
    return usage.finding(
        "leases-without-keys" if is_idle else "leases",
        f"Leases{' without keys' if is_idle else ''} take {usage.amount}",
        evidence=(
            f"The member holds {held}." if count else "",
            f"{least}{number(idle)} of them have no key." if idle else "",
        ),
        steps=[
            run(sample, precondition="Show the TTL and keys of ten leases:"),
            *lease_renewals(case),
            by_hand(
                "Make the client reuse one lease, revoke those it no longer needs, or "
                "choose a shorter TTL."
            ),
        ],
        price=" ".join(price),
        remaining_bytes=kept,
    )


def auth_tokens(case: Case) -> Finding | None:
    """Find simple tokens that pile up: each login adds one until its TTL ends."""
    usage, facts = usage_of(case, Part.AUTH_TOKENS), case.facts
    if usage is None:
        return None
    ttl_s, logins = go_integer(facts.setting("auth-token-ttl")), facts.login_count
    if ttl_s == 0:
        ttl_s = TOKEN_TTL_S
    steps = [by_hand("Make the client log in once and reuse its token, or use JWT.")]
    if ttl_s is None or ttl_s > TOKEN_TTL_S:
        steps += change_settings(case, {"auth-token-ttl": TOKEN_TTL_S})
    return usage.finding(
        "auth-tokens",
        f"Auth tokens take {usage.amount}",
        evidence=(
            f"Clients logged in {counted(logins, 'time')}." if logins else "",
            "Every member keeps each token until it has been unused for "
            + (f"{number(ttl_s)} s." if ttl_s else "--auth-token-ttl."),
        ),
        steps=steps,
        price="A client whose token has expired must log in again.",
    )


def _has_connection_per_watch(case: Case) -> bool:
    counts = case.facts.counts
    sizes = (counts.connection_count, counts.stream_count, counts.watcher_count)
    return min(sizes) > _ALIKE_SHARE * max(sizes)


def _client_hosts(case: Case) -> str:
    sockets = case.evidence.process.sockets if case.evidence.process else ()
    hosts = [
        f"{host.client} ({counted(host.connection_count, 'connection')})"
        for host in sorted(sockets, key=lambda host: -host.connection_count)[
            :NAMES_SHOWN
        ]
    ]
    return f"Busiest client hosts: {', '.join(hosts)}." if hosts else ""


def _list_clients(case: Case) -> list[Step]:
    """Return a step that counts connections by client host, if the port is known."""
    port = case.ctl.endpoint.rpartition(":")[2]
    if not port.isdigit() or case.ctl.endpoint.startswith("unix"):
        return []
    hosts = (
        command("ss", "-Htn", "state", "established", f"( sport = :{port} )")
        | command("awk", '{sub(/:[0-9]+$/, "", $4); print $4}')
        | command("sort")
        | command("uniq", "-c")
        | command("sort", "-rn")
    )
    return [run_at_server(hosts, precondition="Count the connections of each client.")]
