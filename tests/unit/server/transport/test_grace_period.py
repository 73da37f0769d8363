"""A stop spends its grace period once, whatever a client does."""

import asyncio
from unittest.mock import Mock

from miniet.server.transport.clients import Clients


def test_stalled_client_is_aborted_after_one_grace_period(monkeypatch):
    async def stop():
        now_s, stalled, clients = 0.0, Mock(call_count=1), Clients(1)
        for method in stalled.drain, stalled.end_streams, stalled.close, stalled.abort:
            method.return_value = None  # compiled callers check the type
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now_s)
        clients.admit(stalled)
        leaving = asyncio.ensure_future(clients.leave(7))
        while not leaving.done():
            now_s += 0.01
            await asyncio.sleep(0)
        await leaving
        stalled.abort.assert_called_once()
        return now_s

    assert 7 < asyncio.run(stop()) < 8
