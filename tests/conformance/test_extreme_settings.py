"""Every number and duration of the flag table at its extremes, beside etcd 3.6.

Where etcd serves, miniet serves. Otherwise it refuses at startup and names the flag.
"""

from contextlib import suppress

import pytest
import yaml

from miniet.releases import release_of
from miniet.server.errors import ConfigError
from miniet.server.settings.command_line import (
    FLAG_OF_NAME,
    KINDS,
    read_config,
    split_arguments,
)
from miniet.server.settings.config import FIELD_OF_FLAG, Config
from miniet.server.settings.durations import NS_PER_S, parse_duration_ns
from miniet.server.settings.flag import DURATION, INT, UINT, UINT32, environment_name
from miniet.server.settings.flags import OWN_SECTION
from tests.support.api_client import ApiClient, CallRefused
from tests.support.binaries import find_binary
from tests.support.nursery import ForkedServed
from tests.support.real_etcd import RealEtcd
from tests.support.served import NotReady

ETCD = find_binary("etcd", "3.6")
RELEASE = release_of("3.6")

INT_MAX, UINT_MAX, LONGEST = 2**63 - 1, 2**64 - 1, "2562047h"

EXTREMES = {
    UINT: (0, -1, 1, INT_MAX, UINT_MAX),
    UINT32: (0, -1, 1, 2**32 - 1),
    INT: (0, -1, 1, INT_MAX),
    DURATION: (0, "-1s", "1ns", LONGEST),
}

SETTINGS = [
    (name, value)
    for name, kind in KINDS.items()
    if RELEASE.has_flag(name) and not RELEASE.successor_of(name)
    for value in EXTREMES.get(kind, ())
]

CASES = [
    *(f"--{name}={value}" for name, value in SETTINGS),
    *(
        f"--auto-compaction-retention={value} --auto-compaction-mode={mode}"
        for value in dict.fromkeys(EXTREMES[INT] + EXTREMES[DURATION])
        for mode in ("periodic", "revision")
    ),
    *(
        f"--grpc-keepalive-interval={value} --grpc-keepalive-timeout=0"
        for value in EXTREMES[DURATION]
    ),
]

REFUSED = {
    *(f"--{name}=-1" for name, kind in KINDS.items() if kind in (UINT, UINT32)),
    *(f"--heartbeat-interval={value}" for value in (0, INT_MAX, UINT_MAX)),
    *(f"--election-timeout={value}" for value in (0, 1, INT_MAX, UINT_MAX)),
    "--auto-compaction-retention=-1 --auto-compaction-mode=periodic",
    "--auto-compaction-retention=-1 --auto-compaction-mode=revision",
    "--compact-hash-check-time=0",
    "--compact-hash-check-time=-1s",
    "--compaction-batch-limit=-1",  # etcd never finishes a compaction
    "--corrupt-check-time=-1s",  # etcd panics
    "--max-raft-log-bytes=1",
    "--max-request-bytes=0",  # etcd never becomes ready
    "--max-request-bytes=1",
}
"""etcd does not serve, and miniet refuses."""

ONLY_MINIET = {
    "--auto-compaction-retention=1ns --auto-compaction-mode=periodic",
    "--max-learners=-1",
    *(f"--max-raft-log-bytes={value}" for value in (0, INT_MAX, UINT_MAX)),
    *(f"--max-request-bytes={value}" for value in (INT_MAX, UINT_MAX)),
    f"--max-snapshots={UINT_MAX}",
    f"--watch-progress-notify-interval={LONGEST}",
}
"""etcd does not serve, mostly because of an overflow. miniet's releases do."""

RACY_ON_ETCD = {
    f"--auto-compaction-retention={value} --auto-compaction-mode=periodic"
    for value in ("-1s", INT_MAX)  # the second overflows to minus one hour
}
"""etcd's compactor then runs immediately, and crashes some startups. miniet serves."""


def use(endpoint, case):
    """Put, watch, use a lease and compact."""
    # Two connections, because each may be limited to one stream.
    with ApiClient(endpoint) as client, ApiClient(endpoint) as watcher:
        if case == "--quota-backend-bytes=1":
            assert "database space exceeded" in client.refusal("Put", key=b"key").text
            return
        first = client.put(b"key", b"old")
        # Past events come from a periodic task, which also notifies of progress.
        watch = watcher.watch()
        watch.created(key=b"key", start_revision=first, progress_notify=True)
        assert watch.events(1)[0].kv.value == b"old"
        lease = client.grant(60)
        revision = client.put(b"key", b"new", lease)
        assert watch.events(1)[0].kv.value == b"new"
        if "auto-compaction" not in case:  # else the server may have been faster
            client.compact(revision, physical=True)
        client.call("LeaseRevoke", ID=lease)
        assert client.get(b"key") is None


def marked(case):
    is_zero = case.split()[0].endswith("=0")
    mark = pytest.mark.extended if is_zero else pytest.mark.slow
    return pytest.param(case, marks=mark)


@pytest.mark.parametrize("case", [*map(marked, CASES)])
def test_extreme_flag_value_either_works_or_gives_an_error_that_names_the_flag(
    tmp_path, case
):
    server = ForkedServed(tmp_path / "data", *case.split())
    if case in REFUSED:
        server.spawn()
        assert server.wait_end() in (1, 2)
        assert case[2:].partition("=")[0] in server.log
    else:
        with server:
            use(server.endpoint, case)
            assert server.stop() == 0
    assert "Traceback" not in server.log


@pytest.mark.slow
@pytest.mark.etcd
@pytest.mark.skipif(ETCD is None, reason="needs etcd 3.6")
@pytest.mark.parametrize("case", CASES)
def test_etcd_works_with_every_extreme_flag_value_except_the_listed_ones(
    tmp_path, case
):
    if case in RACY_ON_ETCD:
        pytest.skip("etcd's result varies")
    serves = False
    etcd = RealEtcd(tmp_path / "data", *case.split(), binary=ETCD)
    with suppress(NotReady, CallRefused), etcd:
        try:
            use(etcd.client_url.removeprefix("http://"), case)
            serves = not etcd.has_ended()
        finally:
            etcd.kill()
    assert serves == (case not in REFUSED | ONLY_MINIET)


@pytest.mark.parametrize("name", sorted(FLAG_OF_NAME.keys() & dict(SETTINGS)))
def test_setting_is_parsed_the_same_from_a_flag_as_from_any_other_source(
    tmp_path, name
):
    def outcome(make, *arguments, **keywords):
        with suppress(ConfigError):
            return make(*arguments, **keywords)

    def read(*arguments, **environment):
        return read_config(split_arguments(arguments), environment)[0]

    path, field = tmp_path / "etcd.yaml", FIELD_OF_FLAG[FLAG_OF_NAME[name]]
    for value in EXTREMES[KINDS[name]]:
        in_file = keyword = value
        if KINDS[name] is DURATION:
            in_file = parse_duration_ns(str(value))
            keyword = in_file / NS_PER_S
        path.write_text(yaml.safe_dump({name: in_file}))
        expected = outcome(read, f"--{name}={value}")
        assert outcome(read, **{environment_name(name): str(value)}) == expected
        assert outcome(Config, **{field: keyword}) == expected
        if FLAG_OF_NAME[name].section != OWN_SECTION:
            assert outcome(read, f"--config-file={path}") == expected
