"""Certificate authorities (CAs), and certificates that pass strict verification (RFC 5280)."""

import re
import warnings
from codecs import BOM_UTF8
from collections.abc import Collection, Iterable
from contextlib import AbstractContextManager, suppress
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple, Self, TypeAlias

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.utils import CryptographyDeprecationWarning
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pyetcd.base.certificates.parsing import common_name_of
from pyetcd.base.certificates.pem import read_blocks
from pyetcd.base.system.logs import one_line
from pyetcd.deployment.machines import Host

CA_LIFETIME: Final = timedelta(days=3650)
# Apple's systems reject server certificates that are valid for more than 825 days.
LIFETIME: Final = timedelta(days=730)
# Certificates are backdated, so that they work on machines whose clocks are behind.
_CLOCK_SKEW: Final = timedelta(days=1)

SERVER: Final = ExtendedKeyUsageOID.SERVER_AUTH
CLIENT: Final = ExtendedKeyUsageOID.CLIENT_AUTH

PrivateKey: TypeAlias = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
Certificates: TypeAlias = list[x509.Certificate]

_PEM_BLOCK: Final = re.compile(
    rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----[ \t]*\r?\n?", re.DOTALL
)
# The names of the CAs that `pyetcd init` creates
_GENERATED_NAME: Final = re.compile(r"pyetcd-[0-9a-f]{16} (client|peer) CA")


class KeyPair(NamedTuple):
    """A certificate and its private key. A CA's pair can issue others."""

    certificate: x509.Certificate
    key: PrivateKey
    # The certificates of the CAs above this one, the nearest first
    issuers: tuple[x509.Certificate, ...] = ()

    @classmethod
    def new_authority(cls, name: str) -> Self:
        key = _new_key()
        return cls(_self_signed(_subject(name), key), key)

    @classmethod
    def load(cls, certificate_pem: bytes, key_pem: bytes) -> Self:
        """Parse a key, and find its certificate and the issuers in a bundle. Raises ValueError."""
        bundle = parse_certificates(certificate_pem)
        try:
            key = serialization.load_pem_private_key(b"".join(read_blocks(key_pem)), password=None)
        except TypeError:
            raise ValueError("the key has a passphrase") from None
        except ValueError, UnsupportedAlgorithm:
            raise ValueError(
                "the key is not a valid private key in PEM format, saved as UTF-8"
            ) from None
        if not isinstance(key, PrivateKey):
            raise ValueError("the key is neither an ECDSA nor an RSA key")
        # A bundle may have several versions of a certificate.
        bundle.sort(key=lambda certificate: certificate.not_valid_after_utc, reverse=True)
        chain = [certificate for certificate in bundle if has_key(certificate, key)][:1]
        if not chain:
            raise ValueError("the key does not match the certificate")
        while not _is_root(chain[-1]) and (
            above := [
                issuer
                for issuer in bundle
                if issuer not in chain and _is_issued_by(chain[-1], issuer)
            ]
        ):
            chain.append(above[0])
        return cls(chain[0], key, tuple(chain[1:]))

    @property
    def chain(self) -> Certificates:
        return [self.certificate, *self.issuers]

    @property
    def certificate_pem(self) -> bytes:
        """The certificate, followed by the intermediate CAs that lead to a root."""
        intermediates = [issuer for issuer in self.issuers if not _is_root(issuer)]
        return as_bundle([self.certificate, *intermediates])

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )

    @property
    def name(self) -> str:
        """The common name, which is the user that a client's certificate logs in as."""
        return common_name_of(self.certificate)

    @property
    def expiry(self) -> datetime:
        """When the certificate expires, or one of the CAs above it."""
        return min(certificate.not_valid_after_utc for certificate in self.chain)

    @property
    def is_generated_authority(self) -> bool:
        """Whether `pyetcd init` has created this CA, as opposed to a company's own."""
        return is_generated_authority(self.certificate)

    @property
    def looks_issued(self) -> bool:
        """Whether the certificate has the exact lifetime and the one host that `issue` sets."""
        hosts = _extension(self.certificate, x509.SubjectAlternativeName) or ()
        return has_usual_lifetime(self.certificate) and len(hosts) <= 1

    @property
    def signs_lists(self) -> bool:
        """Whether this CA may sign certificate revocation lists."""
        usage = _extension(self.certificate, x509.KeyUsage)
        return usage is None or usage.crl_sign

    @property
    def identifier(self) -> x509.AuthorityKeyIdentifier:
        return x509.AuthorityKeyIdentifier(key_id(self.certificate), None, None)

    def check_authority(self) -> None:
        """Raise ValueError unless certificates that this pair issues would be accepted."""
        constraints = _extension(self.certificate, x509.BasicConstraints)
        usage = _extension(self.certificate, x509.KeyUsage)
        if constraints is None or not constraints.ca or (usage and not usage.key_cert_sign):
            raise ValueError("the certificate may not sign others")
        self.check([SERVER, CLIENT])

    def check(self, usages: list[x509.ObjectIdentifier], host: Host | None = None) -> None:
        """Raise ValueError unless the certificate is valid now, for `usages` and on `host`."""
        for certificate in self.chain:
            start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
            name = certificate.subject.rfc4514_string()
            if not start <= datetime.now(UTC) <= end:
                raise ValueError(f"{name} is valid only from {start:%F %R} to {end:%F %R} UTC")
            allowed = _extension(certificate, x509.ExtendedKeyUsage)
            for usage in usages:
                if allowed is not None and usage not in allowed:
                    purpose = "serverAuth" if usage == SERVER else "clientAuth"
                    raise ValueError(f"the extended key usage of {name} lacks {purpose}")
        if host is not None and not self.is_valid_for(host):
            raise ValueError(f"it is not valid for {host}")

    def is_trusted_by(self, bundle: Certificates) -> bool:
        """Return whether a CA in a bundle has issued the certificate, or one of its issuers."""
        return any(
            certificate in bundle or any(_is_issued_by(certificate, issuer) for issuer in bundle)
            for certificate in self.chain
        )

    def extended(self) -> Self:
        """Return this CA, with a new certificate if it would expire before one that it issues now.

        The name and the key stay the same, so either certificate verifies all that the CA signs.
        A company's own CA is returned as it is.
        """
        if self.expiry > datetime.now(UTC) + LIFETIME or not self.is_generated_authority:
            return self
        return self._replace(certificate=_self_signed(self.certificate.subject, self.key))

    def issue(
        self, name: str, usages: list[x509.ObjectIdentifier], hosts: Collection[Host] = ()
    ) -> KeyPair:
        """Return a new pair with the common name `name`, if any, for `hosts`."""
        key, now = _new_key(), datetime.now(UTC)
        # A certificate outlasts no CA above it, so that the members' expiry warnings cover those.
        period = now, min(now + LIFETIME, self.expiry)
        builder = _builder(_subject(name), key, self.certificate.subject, period, is_ca=False)
        builder = builder.add_extension(self.identifier, critical=False)
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        if hosts:
            names = x509.SubjectAlternativeName([*map(_host_name, dict.fromkeys(hosts))])
            builder = builder.add_extension(names, critical=False)
        return KeyPair(builder.sign(self.key, hashes.SHA256()), key, tuple(self.chain))

    def has_issued(self, pair: KeyPair) -> bool:
        return _is_issued_by(pair.certificate, self.certificate)

    def names_exactly(self, hosts: Collection[Host]) -> bool:
        names = _extension(self.certificate, x509.SubjectAlternativeName) or ()
        return {*names} == {*map(_host_name, hosts)}

    def is_valid_for(self, host: Host) -> bool:
        """Return whether the certificate names a host, directly or with a wildcard."""
        names = _extension(self.certificate, x509.SubjectAlternativeName)
        if names is None or not isinstance(host, str):
            return _host_name(host) in (names or ())
        accepted = (host, f"*.{host.partition('.')[2]}")
        return any(name.lower() in accepted for name in names.get_values_for_type(x509.DNSName))


def parse_certificates(pem: bytes) -> Certificates:
    """Return the certificates in a PEM file. Raises ValueError if it has none, or a damaged one."""
    try:
        with _allowing_serial_zero():
            return x509.load_pem_x509_certificates(b"".join(read_blocks(pem)))
    except ValueError:
        raise ValueError("the file is not a valid certificate in PEM format") from None


def first_certificate(pem: bytes | None) -> x509.Certificate | None:
    """Return the first certificate in a PEM file, or None if the file is missing or damaged."""
    try:
        return parse_certificates(pem or b"")[0]
    except ValueError:
        return None


def trusts(bundle_pem: bytes, chain_pem: bytes) -> bool:
    """Return whether a CA in a bundle has issued a certificate, or an intermediate CA after it."""
    try:
        bundle, chain = parse_certificates(bundle_pem), parse_certificates(chain_pem)
    except ValueError:
        return False
    return any(_is_issued_by(certificate, issuer) for certificate in chain for issuer in bundle)


def is_generated_authority(certificate: x509.Certificate) -> bool:
    return _is_root(certificate) and bool(_GENERATED_NAME.fullmatch(common_name_of(certificate)))


def created_at(certificate: x509.Certificate) -> datetime:
    """Return when `pyetcd init` has issued a certificate."""
    return certificate.not_valid_before_utc + _CLOCK_SKEW


def has_usual_lifetime(certificate: x509.Certificate) -> bool:
    """Return whether a certificate lasts exactly as long as those from `pyetcd init`."""
    lifetime = certificate.not_valid_after_utc - certificate.not_valid_before_utc
    return lifetime == LIFETIME + _CLOCK_SKEW


def is_supplied(certificate: x509.Certificate, authorities: Certificates) -> bool:
    """Return whether a certificate on a machine comes from another tool than `pyetcd init`."""
    expiries = [authority.not_valid_after_utc for authority in authorities]
    return not has_usual_lifetime(certificate) and certificate.not_valid_after_utc not in expiries


def hosts_of(certificate: x509.Certificate) -> list[str]:
    return [str(name.value) for name in _extension(certificate, x509.SubjectAlternativeName) or ()]


def read_authorities(bundle_pem: bytes | None) -> dict[bytes, x509.Certificate]:
    """Return the CAs in a bundle by `key_id`, or none if the file is missing or damaged."""
    try:
        return {key_id(authority): authority for authority in parse_certificates(bundle_pem or b"")}
    except ValueError:
        return {}


def describe_subjects(certificates: Iterable[x509.Certificate]) -> str:
    return " and ".join(
        sorted(one_line(certificate.subject.rfc4514_string()) for certificate in certificates)
    )


def as_bundle(certificates: Certificates) -> bytes:
    return b"".join(map(_pem, certificates))


def serial_of(certificate: x509.Certificate) -> int:
    with _allowing_serial_zero():
        return certificate.serial_number


def issuer_id(certificate: x509.Certificate) -> bytes:
    """Return the identifier of the key that has signed a certificate, or b"" if it has none."""
    identifier = _extension(certificate, x509.AuthorityKeyIdentifier)
    return (identifier and identifier.key_identifier) or b""


def key_id(authority: x509.Certificate) -> bytes:
    """Return the `issuer_id` of the certificates that a CA issues."""
    # Other tools derive the identifier differently, so a CA's own takes precedence.
    identifier = _extension(authority, x509.SubjectKeyIdentifier)
    return (identifier or x509.SubjectKeyIdentifier.from_public_key(authority.public_key())).digest


def has_key(certificate: x509.Certificate, key: PrivateKey) -> bool:
    with suppress(ValueError, UnsupportedAlgorithm):
        return certificate.public_key() == key.public_key()
    return False


def without(bundle_pem: bytes, unwanted: Certificates) -> bytes:
    """Return a bundle without some certificates. The rest stays as written, including comments."""
    return _PEM_BLOCK.sub(
        lambda block: b"" if parse_certificates(block[0])[0] in unwanted else block[0], bundle_pem
    )


def merged(bundle_pem: bytes, other_pem: bytes) -> bytes:
    """Return a bundle followed by what only another one has, including comments."""
    added = without(other_pem, parse_certificates(bundle_pem)).removeprefix(BOM_UTF8)
    if added.strip() in bundle_pem:
        return bundle_pem
    return bundle_pem.removesuffix(b"\n") + b"\n" + added


def _allowing_serial_zero() -> AbstractContextManager[object]:
    # Some widely trusted roots have the serial number 0, which causes a warning.
    return warnings.catch_warnings(action="ignore", category=CryptographyDeprecationWarning)


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _is_root(certificate: x509.Certificate) -> bool:
    return certificate.issuer == certificate.subject


def _is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def _extension[Extension: x509.ExtensionType](
    certificate: x509.Certificate, kind: type[Extension]
) -> Extension | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def _host_name(host: Host) -> x509.GeneralName:
    return x509.DNSName(host) if isinstance(host, str) else x509.IPAddress(host)


def _new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def _subject(name: str) -> x509.Name:
    if not name:  # A subject must not be empty.
        return x509.Name([x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, "pyetcd proxy")])
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _self_signed(subject: x509.Name, key: PrivateKey) -> x509.Certificate:
    now = datetime.now(UTC)
    builder = _builder(subject, key, subject, (now, now + CA_LIFETIME), is_ca=True)
    own_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    return builder.add_extension(own_id, critical=False).sign(key, hashes.SHA256())


def _builder(
    subject: x509.Name,
    key: PrivateKey,
    issuer: x509.Name,
    period: tuple[datetime, datetime],
    *,
    is_ca: bool,
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(period[0] - _CLOCK_SKEW)
        .not_valid_after(period[1])
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
