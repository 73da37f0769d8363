"""TLS versions and cipher suites, under Go's names.

As in Go, suites can be chosen for TLS 1.2 only; TLS 1.3 always has its own three.

Source: etcd v3.6.14 client/pkg/tlsutil (tested against etcd); Go's crypto/tls,
cipher_suites.go.
"""

from miniet.server.errors import ConfigError

VERSIONS = ("TLS1.2", "TLS1.3")
"""All versions that etcd accepts, the oldest first."""

_OF_TLS_1_3 = frozenset(
    ("TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256")
)

_NAMES_OF_OPENSSL = {
    **{
        f"TLS_ECDHE_{key}_WITH_{suite}": f"ECDHE-{key}-{name}"
        for key in ("ECDSA", "RSA")
        for suite, name in (
            ("AES_128_CBC_SHA", "AES128-SHA"),
            ("AES_128_CBC_SHA256", "AES128-SHA256"),
            ("AES_128_GCM_SHA256", "AES128-GCM-SHA256"),
            ("AES_256_CBC_SHA", "AES256-SHA"),
            ("AES_256_GCM_SHA384", "AES256-GCM-SHA384"),
            ("CHACHA20_POLY1305", "CHACHA20-POLY1305"),
            ("CHACHA20_POLY1305_SHA256", "CHACHA20-POLY1305"),
        )
    },
    "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256": "AES128-SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384": "AES256-GCM-SHA384",
}

_BROKEN = frozenset(
    (
        "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
        "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
        "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
        "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
        "TLS_RSA_WITH_RC4_128_SHA",
    )
)
"""Suites that Go still has, but OpenSSL does not."""


def check_versions(lowest: str, highest: str, suites: str) -> None:
    """Reject unknown TLS versions, and conflicts between the versions and suites.

    Args:
        highest: the maximum version; empty means the newest.
        suites: the cipher suites; empty means the defaults.

    Raises:
        ConfigError: with etcd's error text.
    """
    for version in (lowest, highest):
        if version and version not in VERSIONS:
            raise ConfigError(
                f'unexpected TLS version "{version}" (must be one of: TLS1.2, TLS1.3)'
            )
    if highest and lowest > highest:
        raise ConfigError(
            f"min version ({lowest}) is greater than max version ({highest})"
        )
    if suites and lowest == "TLS1.3":
        raise ConfigError(
            "cipher suites cannot be configured when only TLS1.3 is enabled"
        )


def openssl_suites(suites: str) -> list[str]:
    """Return OpenSSL's names of the suites for TLS 1.2 in a comma-separated list.

    Raises:
        ConfigError: a suite is unknown, or OpenSSL does not support it.
    """
    names = []
    for suite in filter(None, suites.split(",")):
        if suite in _BROKEN:
            raise ConfigError(
                f"cipher suite {suite} is not supported by miniet: it is insecure; "
                "remove it from --cipher-suites"
            )
        if suite in _NAMES_OF_OPENSSL:
            names.append(_NAMES_OF_OPENSSL[suite])
        elif suite not in _OF_TLS_1_3:
            raise ConfigError(f'unexpected TLS cipher suite "{suite}"')
    return names
