"""`check_history` names the test's own faults; see `disturbed_histories.py`."""

import pytest

from miniet.embedded.cluster.real_etcd import RealEtcd
from miniet.pb import rpc_pb2
from miniet.releases import CURRENT
from miniet.testing import check_history
from miniet.testing.api import OpenWatcher, Put, Restart, Watch
from tests.conformance.disturbed_histories import KINDS, verdicts
from tests.conformance.edge_histories import is_fault
from tests.support.binaries import find_binary
from tests.unit.testing.test_blame import SLOW_HISTORY, USERS, shorten_the_wait


def require_right_blame(kind, seeds):
    found = dict(verdicts(kind, seeds))
    assert {seed: text for seed, text in found.items() if is_fault(text)} == {}
    assert {"passed", "blamed"} == {each.partition(":")[0] for each in found.values()}


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["node", "server", "async"])
def test_disturbed_history_passes_or_names_its_cause(kind):
    require_right_blame(kind, range(20))


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("kind", KINDS)
def test_each_of_150_disturbed_histories_passes_or_names_its_cause(kind):
    require_right_blame(kind, range(1000, 1150))


def real_etcd(release, **settings):
    binary = find_binary("etcd", release) or pytest.skip(f"needs etcd {release}")
    return RealEtcd(binary, **settings)


@pytest.mark.etcd
@pytest.mark.parametrize("release", CURRENT)
def test_state_of_a_real_etcd_is_named(release):
    with real_etcd(release, **USERS) as etcd:
        with etcd.no_space(), pytest.raises(ValueError, match="NOSPACE alarm"):
            check_history([Put("a")], etcd)
        check_history([Put("a"), Restart(), Watch("a")], etcd)


@pytest.mark.etcd
@pytest.mark.parametrize("release", CURRENT)
def test_invalid_token_of_a_real_etcd_is_named(release):
    def change_the_password(position):  # which invalidates the user's tokens
        request = rpc_pb2.AuthUserChangePasswordRequest(name="root", password="secret")
        response_type = rpc_pb2.AuthUserChangePasswordResponse
        etcd.client().call("Auth/UserChangePassword", request, response_type)

    history = [OpenWatcher(1, "a"), OpenWatcher(2, "a")]
    with (
        real_etcd(release, users={"root": "secret"}, bcrypt_cost=4) as etcd,
        pytest.raises(ValueError, match=r"^the server rejects.*token has expired"),
    ):
        check_history(history, etcd, after=change_the_password)


@pytest.mark.etcd
@pytest.mark.parametrize("release", ["3.5", "3.6", "3.7"])
def test_check_waits_for_the_slow_compaction_of_a_real_etcd(monkeypatch, release):
    shorten_the_wait(monkeypatch)
    flags = {"compaction_batch_limit": 1, "compaction_sleep_interval_s": 0.05}
    with real_etcd(release, **flags) as etcd:
        check_history(SLOW_HISTORY, etcd)
        assert etcd.client().status().dbSize < 300_000
