"""Disturbs a correct server during a history, and checks who gets the blame.

    python -m tests.conformance.disturbed_histories --seeds 0-99 node server async

Each seed draws a history, a server's settings, and one thing that the test does to the
server in `after` or `outage`, such as to inject a fault, expire the auth token or stop
the server. The history must pass, or fail with an error that names that cause.
"""

import asyncio
import re
import sys
from contextlib import ExitStack, contextmanager, nullcontext
from inspect import isawaitable
from random import Random

import grpc

import miniet
from miniet.releases import CURRENT
from miniet.testing import check_history
from miniet.testing.api import Grant, MeasureSpace, Restart, StreamRequest
from miniet.testing.generator import random_history
from tests.conformance.edge_histories import score
from tests.integration.embedded.modes import running_loop

KINDS = ["node", "server", "process", "async", "cluster", "member"]
METHODS = [None, "Put", "Range", "Txn", "DeleteRange", "Compact", "Watch", "HashKV"]
METHODS += ["LeaseGrant", "LeaseRevoke", "Defragment", "Status"]
CODES = [each.name for each in grpc.StatusCode if each.name != "OK"]
_DISCONNECTED = "must leave server.client.. connected"
CAUSES = {
    "failing": "the test has injected",
    "losing_responses": "the test has injected",
    "no_space": "NOSPACE",
    "advance": "auth token|lease .* has expired",
    "cancel_watches": r"cancel_watches\(\)",
    "stop": f"has closed the toy node|not running|is stopped|no member|{_DISCONNECTED}",
    "reset": f"has been reset|{_DISCONNECTED}",
    **dict.fromkeys(["restart", "drop_connections", "unreachable"], _DISCONNECTED),
    **dict.fromkeys(["slow", "hold", "black_hole", "holding_calls"], _DISCONNECTED),
}
"""For each action, what the error must say."""


class Controls:
    """Calls a server's methods from the test's thread, even if they are async."""

    def __init__(self, blocks, loop=None):
        self.blocks, self.loop = blocks, loop

    def wait(self, result):
        if not isawaitable(result):
            return result
        return asyncio.run_coroutine_threadsafe(result, self.loop).result()

    def enter(self, block):
        """Enter a context manager for the rest of the history."""
        if not hasattr(block, "__aenter__"):
            return self.blocks.enter_context(block)
        value = self.wait(block.__aenter__())
        self.blocks.callback(lambda: self.wait(block.__aexit__(None, None, None)))
        return value


@contextmanager
def running(kind, **settings):
    """Start a server of one of `KINDS`; yield it with its `Controls`."""
    with ExitStack() as blocks:
        loop = blocks.enter_context(running_loop()) if kind == "async" else None
        controls = Controls(blocks, loop)
        if kind == "node":
            server = miniet.ToyNode(emulate=settings.get("emulate"))
        elif kind == "async":
            server = miniet.AsyncServer(**settings)
        elif kind in ("cluster", "member"):
            quick = {"heartbeat_interval_ms": 20, "election_timeout_ms": 200}
            server = miniet.Cluster(1, has_gates=False, **quick, **settings)
        else:
            server = miniet.Server(process=kind == "process", **settings)
        controls.enter(server)
        yield server.members[0] if kind == "member" else server, controls


def draw_action(random, kind):
    """Return the name of a server's method, its arguments and its keywords."""
    if kind == "node":
        return random.choice([("stop", (), {}), ("advance", (4000,), {})])
    name = random.choice(["failing"] * 6 + ["advance"] * 2 + [*CAUSES])
    if name in ("advance", "reset") and kind in ("cluster", "member"):
        name = "stop"  # a member has neither method
    if name == "advance":
        return name, (400,), {}
    if name == "slow":
        return name, (0.001, random.choice(METHODS)), {}
    if name == "hold":
        return name, (random.choice(["commit", "commit", "apply"]),), {}
    if name == "holding_calls":
        return name, (random.choice(METHODS),), {}
    if name in ("failing", "losing_responses"):
        methods = [m for m in METHODS if name == "failing" or m != "Watch"]
        times = random.choice([None, 1, 2])
        return name, (random.choice(methods), random.choice(CODES)), {"times": times}
    return name, (), {}


def act(server, controls, name, arguments, keywords):
    if name == "stop" and isinstance(server, miniet.ToyNode):
        name = "close"
    elif isinstance(server, miniet.Cluster):
        server = server.leader
    result = getattr(server, name)(*arguments, **keywords)
    if hasattr(result, "__enter__") or hasattr(result, "__aenter__"):
        controls.enter(result)
    else:
        controls.wait(result)


def verdict(kind, seed):
    """Play the history of a seed, and classify the result."""
    random = Random(seed)
    history = random_history(random, random.choice([5, 20]))
    history = [Grant(77), *history, MeasureSpace()]
    if kind == "node":
        history = [each for each in history if not isinstance(each, StreamRequest)]
    if random.random() < 0.5:  # a restart would end the fault
        history = [each for each in history if not isinstance(each, Restart)]
    settings = {"emulate": random.choice([*CURRENT])}
    if random.random() < 0.2 and settings["emulate"] != "3.4":
        settings |= {"compaction_batch_limit": 3, "compaction_sleep_interval_s": 0.05}
    if random.random() < 0.5:
        settings |= {"users": {"app": "secret"}, "bcrypt_cost": 4}
    name, arguments, keywords = draw_action(random, kind)
    position = random.randrange(len(history))
    with running(kind, **settings) as (server, controls):

        def after(completed):
            if completed == position:
                act(server, controls, name, arguments, keywords)

        def outage():
            after(position)
            return nullcontext()

        is_outage = kind != "node" and random.random() < 0.3
        try:
            options = {"outage": outage} if is_outage else {"after": after}
            check_history(history, server, **options)
        except AssertionError as error:
            return f"FALSE VIOLATION: {name}{arguments}: {error}"
        except Exception as error:
            is_expected = isinstance(error, ValueError | miniet.MinietError)
            is_named = re.search(CAUSES[name], str(error))
            if is_expected and is_named and "not valid" not in str(error):
                return f"blamed: {name}"
            return f"UNCLEAR ERROR: {name}{arguments}: {error!r}"
    return "passed"


def verdicts(kind, seeds):
    """Yield each seed with its verdict."""
    for seed in seeds:
        yield seed, verdict(kind, seed)


if __name__ == "__main__":
    sys.exit(score(__doc__, KINDS, verdicts))
