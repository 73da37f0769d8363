"""Simple tokens end with a restart of their member, as in etcd."""

import miniet
from tests.support.api_client import ApiClient


def test_restart_invalidates_a_token_whose_login_was_the_last_entry(tmp_path):
    with (
        miniet.Server(tmp_path, users={"root": "secret"}) as etcd,
        ApiClient(etcd.endpoint) as client,
    ):
        client.log_in("root", "secret")
        client.commit()  # a login writes nothing, so no later commit is due
        client.log_in("root", "secret")

        etcd.stop()
        etcd.start()

        with ApiClient(etcd.endpoint) as again:
            again.metadata = client.metadata
            assert again.refusal("Range", key=b"k").code == "UNAUTHENTICATED"
