"""Certificates for servers and clients on this machine."""

import ssl
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from pyetcd.base.certificates.clients import client_context


class Authority:
    """A certificate authority (CA) that writes the certificates it issues to files."""

    def __init__(self, directory: Path, name: str = "ca") -> None:
        """Create a CA, and write its certificate to `directory`."""
        try:
            # Imported here, because only tests with TLS need it.
            import trustme
        except ImportError:
            raise RuntimeError("TLS needs the package trustme: pip install trustme") from None
        self._key_type = trustme.KeyType.ECDSA
        self._ca = trustme.CA(key_type=self._key_type)
        self._directory = directory
        self.path = str(directory / f"{name}.pem")
        self._ca.cert_pem.write_to_path(self.path)

    def issue(self, name: str, *hosts: str) -> tuple[str, str]:
        """Issue a certificate for this machine and `hosts`. Return the certificate and key paths.

        Any earlier certificate that was issued for `name` is overwritten.
        """
        leaf = self._ca.issue_cert(
            "127.0.0.1", "::1", *hosts, common_name=name, key_type=self._key_type
        )
        cert, key = self._directory / f"{name}.pem", self._directory / f"{name}-key.pem"
        cert.write_bytes(b"".join(blob.bytes() for blob in leaf.cert_chain_pems))
        key.write_bytes(leaf.private_key_pem.bytes())
        return str(cert), str(key)


class Certificates:
    """The certificates shared by all servers in this process. The files are deleted at exit."""

    def __init__(self) -> None:
        self._directory = TemporaryDirectory(prefix="etcd-tls-")
        authority = Authority(Path(self._directory.name))
        self.ca_file = authority.path
        cert_file, key_file = authority.issue("server", "localhost")
        self.flags = [f"--cert-file={cert_file}", f"--key-file={key_file}"]

    def context(self) -> ssl.SSLContext:
        """Return a client-side TLS context that trusts the CA."""
        return client_context(self.ca_file)


certificates = cache(Certificates)
