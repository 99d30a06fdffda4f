"""The TLS settings of one port: files, protocol versions and ciphers."""

import os
import ssl
from enum import Enum, auto
from typing import Any, Final, NamedTuple

# Maps Go's TLS 1.2 cipher suites to their OpenSSL names, or to "" if OpenSSL lacks them.
CIPHERS: Final = {
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256": "ECDHE-RSA-AES128-GCM-SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384": "ECDHE-RSA-AES256-GCM-SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305": "ECDHE-RSA-CHACHA20-POLY1305",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA": "ECDHE-RSA-AES128-SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA": "ECDHE-RSA-AES256-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256": "ECDHE-ECDSA-AES128-GCM-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384": "ECDHE-ECDSA-AES256-GCM-SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": "ECDHE-ECDSA-CHACHA20-POLY1305",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA": "ECDHE-ECDSA-AES128-SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA": "ECDHE-ECDSA-AES256-SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
    # Go classifies the following as insecure.
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256": "ECDHE-RSA-AES128-SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256": "ECDHE-ECDSA-AES128-SHA256",
    "TLS_RSA_WITH_AES_128_CBC_SHA256": "AES128-SHA256",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA": "",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA": "",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA": "",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA": "",
    "TLS_RSA_WITH_RC4_128_SHA": "",
}
TLS_1_3_SUITES: Final = (
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
)

# Inode, size and modification time of a file; None if it does not exist.
FileState = tuple[int, int, int] | None


class TlsProtocol(NamedTuple):
    lowest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_2
    highest: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3
    # Colon-separated OpenSSL cipher names for TLS 1.2, or "" for OpenSSL's default
    ciphers: str = ""


class AddressCheck(Enum):
    """What happens to a connection from an address for which its certificate is not valid."""

    SKIP = auto()
    WARN = auto()
    REQUIRE = auto()


class SelfSigned(NamedTuple):
    """The parameters of a self-signed certificate to generate."""

    # The subject alternative names
    hosts: tuple[str, ...]
    years: int


class TlsFiles(NamedTuple):
    """The certificate flags for one port. A path is "" if its flag is not set.

    Invariant: `cert_file` and `key_file` are either both set or both empty.
    """

    cert_file: str = ""
    key_file: str = ""
    # The deprecated equivalent of `trusted_ca_file` combined with `client_cert_auth`
    ca_file: str = ""
    trusted_ca_file: str = ""
    client_cert_auth: bool = False
    # The prefix of this port's flags: "" or "peer-".
    prefix: str = ""
    protocol: TlsProtocol = TlsProtocol()
    # If set, outgoing connections use these instead of `cert_file` and `key_file`.
    client_cert_file: str = ""
    client_key_file: str = ""
    crl_file: str = ""
    # If not empty, the remote certificate must match one of these common names or hosts.
    allowed_names: frozenset[str] = frozenset()
    allowed_hosts: frozenset[str] = frozenset()
    # If set, a self-signed certificate is generated at startup, and renewed before it expires.
    self_signed: SelfSigned | None = None
    # Whether to accept any server certificate without verifying it.
    skips_verification: bool = False
    # Whether to choose HTTP/1.1 when a client offers both HTTP/1.1 and HTTP/2.
    prefers_http1: bool = False
    # Whether to accept remote certificates with an outdated hash or a very short key.
    allows_weak: bool = False
    # Applies only to the peer port.
    address_check: AddressCheck = AddressCheck.WARN

    @property
    def is_empty(self) -> bool:
        return not self.cert_file and not self.key_file

    @property
    def demands_client_certificates(self) -> bool:
        """Whether clients need a certificate. As in etcd, configuring a CA implies this."""
        return self.names_users or self.trusted_ca_file != ""

    @property
    def names_users(self) -> bool:
        """Whether the common name of a client certificate identifies a user."""
        return self.client_cert_auth or self.ca_file != ""

    @property
    def port(self) -> str:
        """The name of the port in log messages."""
        return "peer" if self.prefix else "client"

    @property
    def crl_flag(self) -> str:
        return f"--{self.port}-crl-file"

    def named(self) -> list[tuple[str, str]]:
        """Return a (flag, path) pair for each configured file."""
        pairs = (
            ("cert-file", self.cert_file),
            ("key-file", self.key_file),
            ("ca-file", self.ca_file),
            ("trusted-ca-file", self.trusted_ca_file),
            ("client-cert-file", self.client_cert_file),
            ("client-key-file", self.client_key_file),
        )
        flags = [(f"--{self.prefix}{name}", path) for name, path in pairs]
        return [(flag, path) for flag, path in (*flags, (self.crl_flag, self.crl_file)) if path]

    def authorities(self) -> list[tuple[str, str]]:
        """Like `named`, but only the files with trusted CAs."""
        return [pair for pair in self.named() if pair[0].endswith("ca-file")]

    def with_certificates(self) -> list[tuple[str, str]]:
        """Like `named`, but without keys and revocation lists."""
        return [pair for pair in self.named() if pair[0].endswith(("cert-file", "ca-file"))]

    def with_absolute_paths(self) -> TlsFiles:
        """Return a copy with absolute paths, which survive a change of the working directory."""
        paths: dict[str, Any] = {
            name: path and os.path.abspath(path)
            for name, path in self._asdict().items()
            if name.endswith("_file")
        }
        return self._replace(**paths)

    def __str__(self) -> str:
        """Format the settings as etcd logs them, with the value that is in effect for each."""
        has_auth = self.demands_client_certificates if self.prefix else self.names_users
        return (
            f"cert = {self.cert_file}, key = {self.key_file}, ca = {self.ca_file},"
            f" trusted-ca = {self.trusted_ca_file}, client-cert-auth = {str(has_auth).lower()}"
        )


def file_state(path: str | os.PathLike[str]) -> FileState:
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_mtime_ns
