"""The sample of the raft log agrees with the entries that the log holds."""

from collections import Counter
from random import Random

import pytest

from miniet.raft import Entry, MemoryStorage
from miniet.trace.keys.key_tally import range_name
from miniet.trace.tracer.logged import LoggedWrites


def largest_error(seed):
    """Return the largest error of a key's bytes, as a share of the log."""
    rng, log, writes = Random(seed), MemoryStorage(), []
    logged, kept = LoggedWrites(log), rng.choice([20, 300, 5000])
    for phase in range(3):
        sizes = [rng.choice([10, 500, 20_000]) for _ in range(rng.randint(1, 3))]
        values = [(range_name(b"%d-%d" % (phase, n)), bytes(n)) for n in sizes]
        for name, value in values * rng.randint(kept // 10, kept):
            writes.append((name, len(value)))
            log.append([Entry(1, index := len(writes), data=value)])
            logged.begin_entry(index)
            logged.add(name, len(value))
            if index > kept and index % 10 == 0:
                log.compact(index - kept)
    assert len(logged.held()) < 1500
    errors = Counter()
    for sign, amounts in (1, logged.held()), (-1, writes[log.first_index() - 1 :]):
        for name, size in amounts:
            errors[name] += sign * size
    return max(map(abs, errors.values())) / log.payload_bytes


@pytest.mark.parametrize("seed", range(20))
def test_estimated_raft_log_share_of_each_key_is_close_to_its_true_share(seed):
    assert largest_error(seed) < 0.15
