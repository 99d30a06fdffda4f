"""Checks on the remote certificate that OpenSSL does not perform, or only during the handshake."""

import re
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any, NamedTuple

from pyetcd.base.certificates.authorities import Authorities

# A certificate as `getpeercert` returns it.
Certificate = Mapping[str, Any]


class Chain(NamedTuple):
    """What the checks need to know about a verified certificate and its CAs."""

    # The serial numbers of all certificates that the remote side has sent
    serials: frozenset[int]
    # The CAs that OpenSSL verified it with, in DER, and the certificate if the CA file contains it
    issuers: tuple[bytes, ...]
    # Why it is too weak, or ""
    weakness: str


class Checks(NamedTuple):
    """The additional conditions that a port imposes on certificates signed by its CAs."""

    # If not empty, the certificate must have one of these common names.
    common_names: frozenset[str] = frozenset()
    # If not empty, the certificate must be valid for one of these hosts.
    hosts: frozenset[str] = frozenset()
    revoked: frozenset[int] = frozenset()
    # The trusted CAs, or None if they are the system's
    authorities: Authorities | None = None

    def invalidity(self, chain: Chain) -> str:
        """Return why a verified certificate is no longer valid, or "" if it still is."""
        if revoked := chain.serials & self.revoked:
            return f"certificate {min(revoked):x} is revoked"
        if self.authorities is not None and not self.authorities.trust(chain.issuers):
            return "the certificate's CA is no longer trusted"
        return ""

    def refusal(self, certificate: Certificate, chain: Chain) -> str:
        """Return why a new connection's certificate is rejected, or "" if it is accepted."""
        if reason := self.invalidity(chain) or chain.weakness:
            return reason
        name = common_name_in(certificate)
        if self.common_names and name not in self.common_names:
            return f'its common name "{name}" is not allowed'
        if self.hosts and not any(is_valid_for(certificate, host) for host in self.hosts):
            return "it matches none of the allowed host names"
        return ""


def common_name_in(certificate: Certificate) -> str:
    """Return a certificate's common name, or "" if it has none.

    If there are several, the last one is used, as in Go. This matters for Active Directory, which
    lists a user's groups as additional common names before the user's own.
    """
    names = [
        value
        for fields in certificate.get("subject", ())
        for name, value in fields
        if name == "commonName"
    ]
    return str(names[-1]) if names else ""


def is_valid_for(certificate: Certificate, host: str) -> bool:
    """Return whether `host` matches a subject alternative name, using Go's matching rules."""
    try:
        return parse_address(host) in addresses_in(certificate)
    except ValueError:
        wanted = host.lower().rstrip(".")
        wildcard = re.sub(r"^[^.]+", "*", wanted)
        known = {value.lower().rstrip(".") for value in host_names_in(certificate)}
        return wanted in known or wildcard in known


def host_names_in(certificate: Certificate) -> list[str]:
    return [value for kind, value in certificate.get("subjectAltName", ()) if kind == "DNS"]


def addresses_in(certificate: Certificate) -> list[IPv4Address | IPv6Address]:
    addresses = []
    for kind, value in certificate.get("subjectAltName", ()):
        if kind == "IP Address":
            with suppress(ValueError):
                addresses.append(parse_address(value))
    return addresses


def parse_address(text: str) -> IPv4Address | IPv6Address:
    """Parse an IP address, dropping its zone and unmapping ::ffff:10.0.0.1. Raises ValueError."""
    address = ip_address(text.strip("[]").partition("%")[0])
    return (isinstance(address, IPv6Address) and address.ipv4_mapped) or address
