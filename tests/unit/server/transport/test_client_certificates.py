import pytest

from miniet.server.transport.client_certificates import is_for

NAMES = (
    ("DNS", "client.example"),
    ("DNS", "*.pods.example"),
    ("DNS", "*"),
    ("IP Address", "10.0.0.1"),
    ("IP Address", "2001:DB8:0:0:0:0:0:1"),
)


@pytest.mark.parametrize(
    ("hostname", "expected"),
    [
        ("client.example", True),
        ("CLIENT.example.", True),
        ("other.example", False),
        ("a.pods.example", True),
        ("a.b.pods.example", False),
        ("pods.example", False),
        (".pods.example", False),
        ("anything", False),
        ("10.0.0.1", True),
        ("10.0.0.2", False),
        ("[2001:db8::1]", True),
        ("2001:db8::2", False),
        ("", False),
    ],
)
def test_certificate_hostname_matching_follows_go(
    hostname: str, expected: bool
) -> None:
    assert is_for(NAMES, hostname) is expected
