"""Users' subclasses of the client keep working."""

from miniet.client import EtcdClient


def test_subclass_can_have_its_own_metaclass(etcd):
    class Registry(type):
        pass

    class Registered(EtcdClient, metaclass=Registry):
        pass

    with Registered(etcd.endpoint) as client:
        assert client.get("missing") is None


def test_client_lease_method_calls_the_grant_method_of_a_subclass(etcd):
    class FixedId(EtcdClient):
        def grant(self, ttl_s):
            return super().grant(ttl_s, lease=7)

    with FixedId(etcd.endpoint) as client:
        assert client.lease(60) == 7
