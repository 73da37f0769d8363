"""Certificate and key files from a CA that is generated for the test."""

import ssl
from pathlib import Path

import grpc
import trustme

import miniet

HTTPS = ("https://127.0.0.1:0",)


class Files:
    """A CA, with a server's and a client's certificate and key, as files."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.authority = trustme.CA()
        self.ca = str(directory / "ca.pem")
        self.authority.cert_pem.write_to_path(self.ca)
        self.cert, self.key = self.issue("server", "127.0.0.1")
        self.client_cert, self.client_key = self.issue(
            "client", "client.example", common_name="ann"
        )

    def issue(
        self, name: str, identity: str, common_name: str | None = None
    ) -> tuple[str, str]:
        """Write certificate and key; returns their paths."""
        issued = self.authority.issue_cert(identity, common_name=common_name)
        cert, key = self.directory / f"{name}.pem", self.directory / f"{name}.key"
        issued.private_key_pem.write_to_path(str(key))
        issued.cert_chain_pems[0].write_to_path(str(cert))
        return str(cert), str(key)

    def config(self, **settings: object) -> miniet.Config:
        return miniet.Config(
            **{  # type: ignore[arg-type]
                "listen_client_urls": HTTPS,
                "cert_file": self.cert,
                "key_file": self.key,
                "bcrypt_cost": 4,  # the default takes 60 ms for each login
                **settings,
            }
        )

    def context(self, *, with_certificate: bool = False) -> ssl.SSLContext:
        """Return an SSL context for a client that trusts the CA."""
        context = ssl.create_default_context(cafile=self.ca)
        if with_certificate:
            context.load_cert_chain(self.client_cert, self.client_key)
        return context

    def channel(self, endpoint: str, *, with_certificate: bool = False) -> grpc.Channel:
        key, cert = (
            (Path(self.client_key).read_bytes(), Path(self.client_cert).read_bytes())
            if with_certificate
            else (None, None)
        )
        return grpc.secure_channel(
            endpoint,
            grpc.ssl_channel_credentials(Path(self.ca).read_bytes(), key, cert),
        )
