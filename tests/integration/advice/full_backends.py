"""Generates the ways in which a cluster comes to reject writes with NOSPACE."""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import count
from typing import Self

from miniet.client import ClientError, EtcdClient
from miniet.common.units import MIB
from miniet.pb import rpc_pb2
from tests.integration.advice.patient import Patient, wait_answering
from tests.support.real_etcd import RealEtcd

RELEASES = ("3.6", "3.4", "3.5", "3.7", "3.3")
CAUSES = ("history", "hot-key", "live-keys", "free-pages")
STOPPED_VIEWS = ("directory", "directory-and-settings")
WIDER_SEED = 1000
"""From this seed on, a plan has the cause `mixed`, a stopped member, or both."""
_TIMEOUT_S = 60


@dataclass(frozen=True)
class Plan:
    """One situation. Seeds 0 to 19 have each of `CAUSES` on each release."""

    release: str
    cause: str
    change: str
    """What happened to the quota: `none`, `raised` after the alarm, or `lowered`."""
    member_count: int
    view: str
    """`host`, `scrape`, or one of `STOPPED_VIEWS`."""
    quota_bytes: int
    value_bytes: int
    live_share: float = 0.0
    """For `mixed`: the share of the backend that is written once, before the rest."""
    live_value_bytes: int = 0
    is_killed: bool = False
    """Whether a stopped member got SIGKILL, and not SIGTERM."""

    @classmethod
    def of(cls, seed: int) -> Self:
        """Draw a plan."""
        draw = random.Random(seed)
        plan = cls(
            release=RELEASES[seed % len(RELEASES)],
            cause=CAUSES[seed % len(CAUSES)],
            change=draw.choice(("none", "none", "raised", "lowered")),
            member_count=draw.choice((1, 1, 3)),
            view=draw.choice(("host", "scrape")),
            quota_bytes=draw.randrange(6 * MIB, 16 * MIB),
            value_bytes=round(3000 * 100 ** draw.random()),
        )
        if seed < WIDER_SEED:
            return plan
        if seed % 3:
            view = draw.choice(STOPPED_VIEWS)
            plan = replace(plan, view=view, is_killed=draw.random() < 0.5)
        if seed % 3 == 2:
            return plan
        return replace(
            plan,
            cause="mixed",
            live_share=draw.uniform(0.2, 0.85),
            live_value_bytes=round(1000 * 100 ** draw.random()),
        )

    def __str__(self) -> str:
        words = (self.release, self.cause, self.change, self.member_count, self.view)
        return "-".join(map(str, words))


def connect(etcd: RealEtcd) -> EtcdClient:
    """Connect with a timeout that suffices on a loaded machine."""
    return EtcdClient(etcd.client_url, timeout_s=_TIMEOUT_S)


def restart(etcd: RealEtcd, flags: Sequence[str]) -> None:
    """Restart a member with further flags."""
    etcd.stop()
    etcd.flags = (*etcd.flags, *flags)
    etcd.spawn()
    wait_answering(etcd)


def prepare(plan: Plan, patient: Patient) -> None:
    """Set the quotas, before the members start. Only the last member will be full."""
    if plan.change != "lowered":
        *others, full = patient.etcds
        for etcd in [full, *others * (plan.cause == "free-pages")]:
            etcd.flags = (*etcd.flags, _quota(plan.quota_bytes))


def fill(plan: Plan, patient: Patient) -> None:
    """Bring the situation about."""
    *others, full = patient.etcds
    writes = _writes(plan)
    total_bytes = plan.quota_bytes * (3 if plan.change == "lowered" else 1)
    if plan.cause == "mixed":
        live_count = round(plan.live_share * total_bytes / plan.live_value_bytes)
        value = random.Random(live_count).randbytes(plan.live_value_bytes)
        with connect(full) as client:
            pairs = ((b"/live/%d" % n, value) for n in range(live_count))
            _write_until_full(client, pairs, max(4, MIB // 8 // len(value)))
    if plan.change == "lowered":
        with connect(full) as client:
            needed = int((1 - plan.live_share) * total_bytes) // plan.value_bytes
            client.put_all((next(writes) for _ in range(needed)), in_flight=8)
        restart(full, [_quota(plan.quota_bytes)])
    with connect(full) as client:
        _write_until_full(client, writes)
        if plan.cause == "free-pages":  # the operator has compacted, and no more
            client.compact(client.status().header.revision, physical=True)
    for etcd in others * (plan.cause == "free-pages"):
        with connect(etcd) as client:
            client.defragment()
    if plan.change == "raised":
        for etcd in patient.etcds:
            restart(etcd, [_quota(10 * plan.quota_bytes)])


def stop(plan: Plan, etcd: RealEtcd) -> None:
    """End a member, once its backend has the alarm: `Hash` commits the backend."""
    with connect(etcd) as client:
        client.call("Maintenance/Hash", rpc_pb2.HashRequest(), rpc_pb2.HashResponse)
    if plan.is_killed:
        etcd.kill()
    etcd.stop()


def _quota(size: int) -> str:
    return f"--quota-backend-bytes={size}"


def _writes(plan: Plan) -> Iterator[tuple[bytes, bytes]]:
    draw = random.Random(plan.quota_bytes)
    if plan.cause == "hot-key":
        yield from ((b"/pods/%d" % n, draw.randbytes(500)) for n in range(300))
    some = max(1, plan.quota_bytes // plan.value_bytes // 10)
    for n in count():
        key = {"hot-key": 0, "live-keys": n}.get(plan.cause, n % some)
        yield b"/data/%d" % key, draw.randbytes(plan.value_bytes)


def _write_until_full(
    client: EtcdClient, writes: Iterator[tuple[bytes, bytes]], in_flight: int = 4
) -> None:
    try:
        client.put_all(writes, in_flight=in_flight)
    except ClientError as error:
        if "space exceeded" not in str(error):
            raise
