"""Whom a new member believes when the others give different member lists."""

import asyncio
from contextlib import ExitStack

import miniet
from miniet.embedded.cluster.ports import free_ports
from miniet.server.peers.joining import ask_members
from tests.support.api_client import ApiClient


def test_joining_member_prefers_a_member_list_that_includes_itself() -> None:
    # Two clusters of one voter stand for two members, of which one is behind.
    urls = [f"http://127.0.0.1:{port}" for port in free_ports(2)]
    learners = ["http://127.0.0.1:1", "http://127.0.0.1:2"]
    with ExitStack() as stack:
        for url, learner in zip(urls, learners, strict=True):
            config = miniet.Config(
                listen_client_urls=("http://127.0.0.1:0",), listen_peer_urls=(url,)
            )
            server = stack.enter_context(miniet.Server(config=config))
            with ApiClient(server.endpoint) as client:
                client.call("MemberAdd", peerURLs=[learner], isLearner=True)
        for learner in learners:
            existing = asyncio.run(ask_members(urls, own_urls=[learner]))
            assert existing is not None
            assert any(learner in member.peer_urls for member in existing.members)
