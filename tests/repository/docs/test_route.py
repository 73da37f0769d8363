"""A watched put runs the functions in the tour's table, in the table's order."""

import re
import sys
import threading

import pytest

import miniet
from miniet.client import ClientError, EtcdClient
from tests.repository.docs.examples import ROOT

pytestmark = [pytest.mark.traced, pytest.mark.extended]

TOUR = (ROOT / "docs/internals.md").read_text("utf-8")
ROWS = re.findall(r"(?m)^\|.*\| (?:`(\S+)`|none) \| \[`(\S+)`]\(\.\./(\S+)\) \|$", TOUR)


def watched_put(endpoint):
    with EtcdClient(endpoint) as client, client.watch("key") as events:
        with pytest.raises(ClientError):  # a round trip ends the watch's own work
            client.get("")
        client.put("key", "value")
        next(events)


def first_calls(calls, route):
    """Return the functions in the order of their first call since the put arrived."""
    return list(dict.fromkeys(calls[calls.index(route[0]) :]))


def test_toy_node_put_calls_the_documented_functions_in_order():
    route, calls = [name for name, _, _ in ROWS if name], []

    def profile(frame, event, _):
        if event == "call" and frame.f_code.co_qualname in route:
            calls.append(frame.f_code.co_qualname)

    with miniet.ToyNode() as node, node.watch("key") as events:
        sys.setprofile(profile)
        try:
            node.put("key", "value")
            next(events)
        finally:
            sys.setprofile(None)
    assert len(route) == 9
    assert first_calls(calls, route) == route


def test_full_server_put_calls_the_documented_functions_in_order(tmp_path):
    route, calls = [(name, str(ROOT / file)) for _, name, file in ROWS], []

    def profile(frame, event, _):
        call = frame.f_code.co_qualname, frame.f_code.co_filename
        if event == "call" and call in route:
            calls.append(call)

    threading.setprofile(profile)
    try:
        with miniet.Server(data_dir=tmp_path, clock="frozen") as etcd:
            watched_put(etcd.endpoint)
    finally:
        threading.setprofile(None)
    assert len(route) == 10
    assert first_calls(calls, route) == route
