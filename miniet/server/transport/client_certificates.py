"""`ClientCheck`: restricts which certificates from the trusted CA may connect.

OpenSSL can check a revocation list, but its rules differ from etcd's: it rejects every
client once the list is out of date. So this module checks the list as etcd does. It
compares the serial number of every certificate that the client sends, regardless of the
issuer.

`cryptography` is an optional dependency; `ClientCheck` imports it only for a revocation
list.
"""

import asyncio
import socket
import ssl
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import Any

from miniet.server.errors import ConfigError

_FAILED = "client certificate authentication failed"


def import_x509(flag: str) -> Any:
    """Import `cryptography.x509`.

    Raises:
        ConfigError: the package is not installed; the message names `flag`.
    """
    try:
        from cryptography import x509
    except ImportError:
        raise ConfigError(
            f"{flag} needs the cryptography package: pip install cryptography"
        ) from None
    return x509


class ClientCheck:
    """Checks the certificates of a client after its TLS handshake.

    Args:
        hostnames: the certificate must match one of these; empty allows any.
        common_names: the subject's common name (CN) must be one of these; empty allows
            any.
        crl: the revocation list, PEM or DER; empty: nothing is revoked.
        crl_flag: the flag that set the revocation list, for the error message.
    Raises:
        ConfigError: `cryptography` is missing.
        ValueError: `crl` is not a revocation list.
    Source: etcd v3.4.23 pkg/transport/listener.go, listener_tls.go.
    """

    def __init__(
        self,
        hostnames: Sequence[str],
        crl: bytes,
        common_names: Sequence[str] = (),
        crl_flag: str = "--client-crl-file",
    ) -> None:
        self._hostnames = hostnames
        self._common_names = common_names
        self._revoked: frozenset[int] = frozenset()
        if crl:
            self._x509 = import_x509(crl_flag)
            is_pem = crl.lstrip().startswith(b"-----BEGIN")
            load = "load_pem_x509_crl" if is_pem else "load_der_x509_crl"
            revoked = getattr(self._x509, load)(crl)
            self._revoked = frozenset(each.serial_number for each in revoked)

    def check(self, connection: ssl.SSLObject) -> None:
        """Check a client's certificates; a client without any passes.

        Raises:
            PermissionError: the client is rejected, with etcd's error text.
        """
        if self._revoked:
            for certificate in _sent_certificates(connection):
                parsed = self._x509.load_der_x509_certificate(certificate)
                serial = parsed.serial_number
                if serial in self._revoked:
                    text = f"transport: certificate serial {serial:x} revoked"
                    raise PermissionError(text)
        shown: Any = connection.getpeercert()
        if not shown:
            return
        names = shown.get("subjectAltName", ())
        subject = dict(part[0] for part in shown.get("subject", ()))
        if self._hostnames and not any(is_for(names, each) for each in self._hostnames):
            raise PermissionError(f"{_FAILED}: it is for no allowed hostname")
        name = subject.get("commonName", "")
        if self._common_names and name not in self._common_names:
            raise PermissionError(
                f"{_FAILED}: common name {name!r} is not in --peer-cert-allowed-cn"
            )


async def check_address(certificate: Any, host: str) -> None:
    """Reject a peer whose certificate does not match the address it connects from.

    As in etcd, a certificate without IP or DNS names is valid for every address.

    Args:
        certificate: as from `SSLObject.getpeercert`; None if the peer sent none.
        host: the peer's IP address.
    Raises:
        PermissionError: no subject alternative name (SAN) matches.
    """
    host = host.removeprefix("::ffff:").partition("%")[0]
    sans = (certificate or {}).get("subjectAltName", ())
    names = [text.strip() for kind, text in sans if kind in ("DNS", "IP Address")]
    if not names or is_for(sans, host):
        return
    dns_names = [text for kind, text in sans if kind == "DNS"]
    if dns_names and await _resolves_to(dns_names, host):
        return
    raise PermissionError(
        f"x509: certificate is valid for {', '.join(names)}, not {host}; add this "
        "address to the certificate or set --peer-skip-client-san-verification"
    )


async def _resolves_to(dns_names: Sequence[str], host: str) -> bool:
    """Return whether a forward or reverse DNS lookup links a name to the address."""
    loop = asyncio.get_running_loop()
    suffixes = tuple(name[1:] for name in dns_names if name.startswith("*."))
    for name in dns_names:
        if not name.startswith("*."):
            with suppress(OSError, ValueError):
                found = await loop.getaddrinfo(name, 0, type=socket.SOCK_STREAM)
                if any(address[0] == host for *_, address in found):
                    return True
    try:
        name, aliases, _ = await asyncio.to_thread(socket.gethostbyaddr, host)
    except OSError:
        return False
    return any(
        each in dns_names or each.endswith(suffixes) for each in (name, *aliases)
    )


def is_for(names: Sequence[tuple[str, str]], hostname: str) -> bool:
    """Return whether these subject alternative names match `hostname`.

    Args:
        names: as in `SSLObject.getpeercert`.
    Source: Go's crypto/x509, Certificate.VerifyHostname.
    """
    try:
        address = ip_address(hostname.removeprefix("[").removesuffix("]"))
    except ValueError:
        labels = hostname.lower().removesuffix(".").split(".")
        patterns = [text.lower().split(".") for kind, text in names if kind == "DNS"]
        return all(labels) and any(_matches(each, labels) for each in patterns)
    return any(
        kind == "IP Address" and ip_address(text.strip()) == address
        for kind, text in names
    )


def _matches(pattern: list[str], labels: list[str]) -> bool:
    """Compare label by label; `*` as a whole first label matches any one label."""
    if len(pattern) > 1 and pattern[0] == "*":
        return len(pattern) == len(labels) and pattern[1:] == labels[1:]
    return pattern == labels


def _sent_certificates(connection: ssl.SSLObject) -> set[bytes]:
    """Return all certificates that the client has sent (DER)."""
    own = connection.getpeercert(binary_form=True)
    if own is None:
        return set()
    return {own, *connection.get_unverified_chain()}
