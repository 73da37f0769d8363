"""`Credentials`: certificates and a user, for gRPC, the status pages and etcdctl."""

import os
import shlex
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from miniet.client.endpoint import Endpoint, has_scheme
from miniet.client.errors import ClientError
from miniet.common.commands import ASK_PASSWORD, has_other_password


@dataclass(frozen=True, slots=True, kw_only=True)
class Credentials:
    """TLS certificates and a login. The fields are named after etcdctl's flags."""

    cacert: str = ""
    """File with the CA certificates. If empty, the system trust store is used."""
    cert: str = ""
    """File with the client's certificate."""
    key: str = ""
    """File with the private key of `cert`."""
    insecure_skip_tls_verify: bool = False
    """Trust any certificate of the server."""
    user: str = ""
    """Name of the user, if the server has authentication enabled."""
    password: str = field(default="", repr=False)

    def endpoint(self, text: str) -> Endpoint:
        """Parse an endpoint. Without a scheme it uses TLS if a TLS option is set.

        Raises:
            ClientError: `text` is not an endpoint.
        """
        if not has_scheme(text) and (
            self.cacert or self.cert or self.insecure_skip_tls_verify
        ):
            text = f"https://{text.strip()}"
        return Endpoint.parse(text)

    def for_advertised(self, url: str, given: Endpoint) -> Credentials:
        """Return the credentials for a URL that the server at `given` advertised.

        The user and password are dropped if `url` is less secure than `given`.
        """
        other = self.endpoint(url)
        is_weaker = not other.is_tls and (
            given.is_tls or (given.is_local and not other.is_local)
        )
        return replace(self, user="", password="") if is_weaker else self

    def tls(self) -> ssl.SSLContext:
        """Return the settings of a TLS connection.

        Raises:
            ClientError: a file is missing, or holds no certificate or key.
        """
        context = None
        try:
            context = ssl.create_default_context(cafile=self.cacert or None)
            # Verify as Go does: any certificate in the file is a trust anchor, and a
            # CA needs no key usage extension, which Python 3.13 requires by default.
            context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            if self.insecure_skip_tls_verify:
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
            if self.cert or self.key:
                context.load_cert_chain(self.cert, self.key or None)
        except OSError as error:  # also an SSLError, which does not name the file
            raise ClientError(self._unreadable(is_ca=context is None)) from error
        return context

    def login_flags(self, endpoint: Endpoint) -> str:
        """Return the flags that a suggested command needs to use these credentials."""
        flags = self.access(endpoint, {})
        is_stale = has_other_password(self.user, self.password)
        return f"{flags} {ASK_PASSWORD}" if is_stale else flags

    def access(
        self, endpoint: Endpoint, environment: Mapping[str, str] | None = None
    ) -> str:
        """Return the flags that every etcdctl command for this server needs.

        For example `--endpoints=https://db:2379 --cacert=ca.pem`. Flags that are
        already set by an `ETCDCTL_*` variable are left out, because etcdctl refuses a
        flag that is set twice. The password is left out, too: etcdctl asks for it.

        Args:
            environment: the shell's variables; by default those of this process.
        """
        environment = os.environ if environment is None else environment
        flags = {"endpoints": str(endpoint), "user": self.user}
        flags |= {name: getattr(self, name) for name in ("cacert", "cert", "key")}
        if self.insecure_skip_tls_verify:
            # etcdctl 3.4 ignores --insecure-skip-tls-verify without
            # --insecure-transport=false.
            flags |= {"insecure-transport": "false", "insecure-skip-tls-verify": "true"}
        return " ".join(
            f"--{name}={shlex.quote(value)}"
            for name, value in flags.items()
            if value and f"ETCDCTL_{name.upper().replace('-', '_')}" not in environment
        )

    def _unreadable(self, *, is_ca: bool) -> str:
        """Return an error message that names the unusable certificate or key file."""
        for path in filter(None, (self.cacert, self.cert, self.key)):
            try:
                Path(path).read_bytes()
            except OSError as missing:
                return f"{path}: {missing.strerror}"
        if is_ca:
            return (
                f"{self.cacert} contains no certificate; pass a PEM CA certificate "
                "with --cacert"
            )
        if self.cert and self.key:
            return (
                f"{self.cert} and {self.key} are not a PEM certificate and its "
                "private key; check --cert and --key"
            )
        return "a client certificate needs both --cert and --key"


NO_CREDENTIALS = Credentials()
