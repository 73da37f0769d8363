"""Seeded random histories of the page's actions.

A history follows just enough state to draw only actions that succeed, on the page and
on etcd. Faults hit a follower, so that the same member leads in every run.
"""

from dataclasses import dataclass
from random import Random

from miniet.common.units import KIB, MIB
from miniet.tools.explore.actions import PUT_BYTES_MAX, PUTS_MAX, READERS_MAX
from miniet.tools.explore.sandbox import QUOTA_BYTES

ACTION_COUNT = 16
_REST_S = 300
_SIZES = (10, KIB, 16 * KIB, 64 * KIB, 256 * KIB, 256 * KIB, 512 * KIB, MIB, MIB)
_COUNTS = (1, 2, 4, 8, 12, 16, 16, 30, 60, PUTS_MAX)
_KEYS = ("foo", "bar", "pod/", "job/")
_STORED_BYTES_MAX = 0.6 * QUOTA_BYTES  # bbolt's file also has copies of leaves
_FAULTS = {"pause": "unpause", "isolate": "reconnect", "kill": "start"}


@dataclass(frozen=True)
class History:
    """Actions, and the lesson whose members run them."""

    lesson: str
    actions: tuple[dict[str, str], ...]

    @property
    def has_rest(self):
        return any(each.get("seconds") == str(_REST_S) for each in self.actions)


def history_of(seed):
    random = Random(seed)
    lesson = {0: "followers", 1: "crash"}.get(seed % 6, "raft-log")
    author = _Author(random, lesson, may_rest=seed % 4 == 3)
    author.put()
    while len(author.actions) < ACTION_COUNT:
        weights = author.choices()
        (draw,) = random.choices(list(weights), list(weights.values()))
        draw()
    return History(lesson, tuple(author.actions))


class _Author:
    def __init__(self, random, lesson, may_rest):
        self.actions = []
        self._random = random
        self._lesson = lesson
        self._may_rest = may_rest
        self._values = {}
        self._stored_bytes = 0
        self._revision = self._compacted = 1
        self._is_stalled = {}
        self._unread = 0
        self._fault = None

    def choices(self):
        """Return the weight of each action; 0 if it is not possible now."""
        is_alone = self._lesson != "followers"
        return {
            self.put: 10,
            self.step: 0.4 * is_alone,
            self.delete: 1,
            self.compact: 3 * (self._revision > self._compacted),
            self.defragment: 2,
            self.lease: 0.7,
            self.advance: 0.7 + 1.5 * self._may_rest,
            self.watch: 2 * (len(self._is_stalled) < READERS_MAX),
            self.use_watcher: 3 * bool(self._is_stalled),
            self.range: 3,
            self.slow_range: 2 * (self._unread < READERS_MAX),
            self.read: 3 * bool(self._unread),
            self.restart: 1 * is_alone,
            self.fault: 0 if is_alone else 5,
        }

    def _do(self, action, **fields):
        texts = {name: str(value) for name, value in fields.items()}
        self.actions.append({"action": action, **texts})

    def _some_keys(self):
        key = self._random.choice(_KEYS)
        return {"key": key, "prefix": "on" * key.endswith("/")}

    def _read_keys(self):
        everything = {"key": "", "prefix": "on"}
        return everything if self._random.random() < 0.5 else self._some_keys()

    def _write(self, keys, size):
        """Note puts; return False if they might exceed the quota."""
        if self._stored_bytes + len(keys) * size > _STORED_BYTES_MAX:
            return False
        self._values |= dict.fromkeys(keys, size)
        self._stored_bytes += len(keys) * size
        self._revision += len(keys)
        return True

    def put(self):
        target, size = self._some_keys(), self._random.choice(_SIZES)
        count = min(self._random.choice(_COUNTS), PUT_BYTES_MAX // size)
        suffixes = range(1, count + 1) if target["prefix"] else [""] * count
        if self._write([f"{target['key']}{each}" for each in suffixes], size):
            self._do("put", **target, size=size, count=count)

    def step(self):
        if self._write(["one"], size := self._random.choice(_SIZES)):
            self._do("step", key="one", size=size)
            for _ in range(3):
                self._do("step")

    def lease(self):
        if self._write(["lock"], size := self._random.choice(_SIZES)):
            seconds = self._random.choice((100, 3600))
            self._do("lease", key="lock", size=size, seconds=seconds)

    def delete(self):
        target = self._some_keys()
        kept = {k: v for k, v in self._values.items() if target["key"] not in k}
        self._revision += kept != self._values
        self._values = kept
        self._do("delete", **target)

    def compact(self):
        self._compacted = self._revision
        self._stored_bytes = sum(self._values.values())
        self._do("compact")

    def defragment(self):
        self._do("defragment")

    def advance(self):
        self._do("advance", seconds=_REST_S if self._may_rest else 10)
        self._may_rest = False

    def watch(self):
        start = {}
        if self._random.random() < 0.4:
            start["revision"] = self._random.randint(self._compacted, self._revision)
        number = min(set(range(1, READERS_MAX + 1)) - set(self._is_stalled))
        self._is_stalled[number] = False
        self._do("watch", **self._read_keys(), **start)

    def use_watcher(self):
        number = self._random.choice(list(self._is_stalled))
        chance = self._random.random()
        if chance < 0.15:
            del self._is_stalled[number]
            self._do("close", watcher=number)
        elif not self._is_stalled[number]:
            self._is_stalled[number] = True
            self._do("stall", watcher=number)
            self.put()
        elif chance < 0.5:
            self._do("resume", watcher=number, count=10)
        else:
            self._is_stalled[number] = False
            self._do("resume", watcher=number)

    def range(self):
        self._do("range", **self._read_keys(), limit=self._random.choice(("", "", 4)))

    def slow_range(self):
        count = self._random.randint(1, READERS_MAX - self._unread)
        self._unread += count
        self._do("slow-range", **self._read_keys(), count=count)

    def read(self):
        self._unread = 0
        self._do("read")

    def restart(self):
        self._is_stalled, self._unread = {}, 0
        if self._lesson == "crash":
            self._do("kill", member="infra1")
            self._do("start", member="infra1")
        else:
            self._do("restart")

    def fault(self):
        if self._fault:
            self._do(_FAULTS[self._fault], member="infra3")
            self._fault = None
        else:
            self._fault = self._random.choice(list(_FAULTS))
            self._do(self._fault, member="infra3")
