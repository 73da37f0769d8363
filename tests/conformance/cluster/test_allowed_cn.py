"""`--peer-cert-allowed-cn` keeps out a member with another common name, as on etcd."""

from contextlib import ExitStack

import pytest

from miniet.client import EtcdClient
from miniet.embedded.cluster.ports import free_ports
from tests.support.binaries import find_binary
from tests.support.real_etcd import RealEtcd
from tests.support.served import Served, wait_until
from tests.support.tls_files import Files


def member(program, directory, *flags):
    if program == "miniet":
        return Served(directory, *flags)
    binary = find_binary("etcd", program) or pytest.skip(f"needs etcd {program}")
    return RealEtcd(directory, *flags, binary=binary)


@pytest.mark.parametrize(
    ("insiders", "outsider", "reason"),
    [
        ("miniet", "miniet", "it may have rejected this member's certificate"),
        pytest.param("3.6", "miniet", "bad certificate", marks=pytest.mark.slow),
        pytest.param("3.6", "3.6", "bad certificate", marks=pytest.mark.slow),
        pytest.param("3.4", "3.4", "bad certificate", marks=pytest.mark.slow),
    ],
)
def test_peer_with_another_common_name_is_rejected(
    insiders, outsider, reason, tmp_path
):
    files = Files(tmp_path / "tls")
    urls = [f"https://127.0.0.1:{port}" for port in free_ports(3)]
    peers = ",".join(f"m{number}={url}" for number, url in enumerate(urls))
    plan = [(insiders, "inside"), (insiders, "inside"), (outsider, "outside")]
    members = []
    with ExitStack() as stack:
        for number, (program, name) in enumerate(plan):
            cert, key = files.issue(f"m{number}", "127.0.0.1", common_name=name)
            each = member(
                program,
                tmp_path / f"m{number}",
                f"--name=m{number}",
                f"--listen-peer-urls={urls[number]}",
                f"--initial-advertise-peer-urls={urls[number]}",
                f"--initial-cluster={peers}",
                f"--peer-cert-file={cert}",
                f"--peer-key-file={key}",
                f"--peer-trusted-ca-file={files.ca}",
                "--peer-client-cert-auth",
                f"--peer-cert-allowed-cn={name}",
            )
            each.spawn()
            stack.callback(each.kill)
            members.append(each)
        first, _, refused = members
        wait_until(lambda: reason in refused.log, "the refused member logs why")
        refusal = "client certificate authentication failed"
        wait_until(lambda: refusal in first.log, "the refusing member logs why")
        with EtcdClient(first.endpoint) as client:
            client.put("key")

            def joined():
                return {each.name for each in client.members() if each.clientURLs}

            wait_until(lambda: joined() == {"m0", "m1"}, "the other two join")
