"""miniet's own clients stay checked under rules that skip checks during an alarm."""

import asyncio

import pytest

from miniet import AsyncServer, Server
from miniet.auth.errors import PermissionDeniedError
from miniet.engine.errors import LeaderChangedError
from miniet.pb import rpc_pb2
from tests.support import alarm_histories
from tests.support.alarm_histories import alarm_fields
from tests.support.api_client import ApiClient
from tests.unit.server.services.test_read_permissions import call, prepare

DELETE = rpc_pb2.DeleteRangeRequest(key=b"1")


@pytest.fixture(params=["3.4.23", "3.5.35", "3.5.36"])
def clients(request):
    """Clients of `root` and `guest`."""
    with (
        Server(emulate=request.param, bcrypt_cost=4) as server,
        ApiClient(server.endpoint) as root,
        ApiClient(server.endpoint) as guest,
    ):
        alarm_histories.add_users(root)
        root.log_in("root", "pw")
        guest.log_in("guest", "pw")
        alarm_histories.add_targets(root, 1)
        yield root, guest


def test_clients_get_the_errors_of_etcd_3_6_after_each_history_of_alarms(clients):
    root, guest = clients
    for history in alarm_histories.HISTORIES:
        if "restart" in history:
            continue
        for step in history.split():
            root.call("Alarm", **alarm_fields(step))
        expected = alarm_histories.outcomes_after(history, "3.6.0")
        assert alarm_histories.try_requests(guest, 1) == expected, history
        for step in ("-NOSPACE1", "-NOSPACE2", "-CORRUPT1"):
            root.call("Alarm", **alarm_fields(step))


def test_permitted_delete_succeeds_during_nospace(clients):
    root, _ = clients
    root.call("Alarm", **alarm_fields("+NOSPACE1"))
    assert root.call("DeleteRange", key=b"delete/1").deleted == 1


def test_size_limit_is_checked_before_alarms_and_permissions(clients):
    root, guest = clients
    root.call("Alarm", **alarm_fields("+NOSPACE1"))
    for method in ("Put", "DeleteRange"):
        refusal = guest.refusal(method, key=bytes(1_600_000))
        assert refusal.text == "etcdserver: request is too large"


def test_delete_is_checked_although_the_alarm_is_not_applied_yet():
    async def main():
        async with AsyncServer(emulate="3.4") as server:
            token = await prepare(server)
            server._driver.engine.auth.revoke_role("ann", "root")
            alarm = rpc_pb2.AlarmRequest(**alarm_fields("+NOSPACE1"))
            raising = asyncio.create_task(
                call(server, "Maintenance/Alarm", alarm, token)
            )
            await asyncio.sleep(0)
            assert not server._driver.engine.alarms.is_any_up
            with pytest.raises(PermissionDeniedError):
                await call(server, "KV/DeleteRange", DELETE, token)
            await raising

    asyncio.run(main())


@pytest.mark.patching
def test_delete_is_checked_after_catching_up_across_an_election(monkeypatch):
    async def main():
        async with AsyncServer(emulate="3.4") as server:
            engine, token = server._driver.engine, await prepare(server)
            alarm = rpc_pb2.AlarmRequest(**alarm_fields("+NOSPACE1"))
            await call(server, "Maintenance/Alarm", alarm, token)
            errors = [LeaderChangedError()]

            async def read_point():
                if errors:
                    raise errors.pop()
                engine.auth.revoke_role("ann", "root")

            monkeypatch.setattr(server._driver, "read_point", read_point)
            with pytest.raises(PermissionDeniedError):
                await call(server, "KV/DeleteRange", DELETE, token)

    asyncio.run(main())
