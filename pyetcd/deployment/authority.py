"""Certificate authorities (CAs), and certificates that pass strict verification (RFC 5280)."""

import re
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple, Self, TypeAlias, TypeVar

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pyetcd.deployment.machines import Machine

CA_LIFETIME: Final = timedelta(days=3650)
# Apple's systems reject server certificates that are valid for more than 825 days.
LIFETIME: Final = timedelta(days=730)
# Certificates are backdated, so that they work on machines whose clocks are behind.
_CLOCK_SKEW: Final = timedelta(days=1)

SERVER: Final = ExtendedKeyUsageOID.SERVER_AUTH
CLIENT: Final = ExtendedKeyUsageOID.CLIENT_AUTH

_Extension = TypeVar("_Extension", bound=x509.ExtensionType)
PrivateKey: TypeAlias = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
Certificates: TypeAlias = list[x509.Certificate]

_PEM_BLOCK: Final = re.compile(
    rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----[ \t]*\r?\n?", re.DOTALL
)
# The names of the CAs that `pyetcd init` creates
_OWN_NAME: Final = re.compile(r"CN=pyetcd-[0-9a-f]{16} (client|peer) CA")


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
            key = serialization.load_pem_private_key(key_pem, password=None)
        except TypeError:
            raise ValueError("the key has a passphrase") from None
        except (ValueError, UnsupportedAlgorithm):
            raise ValueError("the key is not a valid private key in PEM format") from None
        if not isinstance(key, PrivateKey):
            raise ValueError("the key is neither an ECDSA nor an RSA key")
        matching = [each for each in bundle if each.public_key() == key.public_key()]
        if not matching:
            raise ValueError("the key does not match the certificate")
        chain = [max(matching, key=lambda each: each.not_valid_after_utc)]
        while not _is_issued_by(chain[-1], chain[-1]) and (
            above := [
                each for each in bundle if each not in chain and _is_issued_by(chain[-1], each)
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
        intermediates = [each for each in self.issuers if not _is_issued_by(each, each)]
        return b"".join(map(_pem, [self.certificate, *intermediates]))

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )

    def check_authority(self) -> None:
        """Raise ValueError unless certificates that this pair issues would be accepted."""
        constraints = _extension(self.certificate, x509.BasicConstraints)
        if constraints is None or not constraints.ca:
            raise ValueError("the certificate is not a CA's")
        for certificate in self.chain:
            if certificate.not_valid_after_utc < datetime.now(UTC):
                raise ValueError(f"{certificate.subject.rfc4514_string()} has expired")

    def extended(self) -> Self:
        """Return this CA, with a new certificate if it would expire before one that it issues now.

        The name and the key stay the same, so either certificate verifies all that the CA signs.
        A company's own CA is returned as it is.
        """
        subject = self.certificate.subject
        is_lasting = self.certificate.not_valid_after_utc > datetime.now(UTC) + LIFETIME
        if is_lasting or self.issuers or not _OWN_NAME.fullmatch(subject.rfc4514_string()):
            return self
        return self._replace(certificate=_self_signed(subject, self.key))

    def issue(
        self, name: str, usages: list[x509.ObjectIdentifier], machine: Machine | None = None
    ) -> "KeyPair":
        """Return a new pair with the common name `name`, valid for the host of `machine`."""
        key = _new_key()
        # A certificate outlasts no CA above it, so that the members' expiry warnings cover those.
        ends = [datetime.now(UTC) + LIFETIME, *(each.not_valid_after_utc for each in self.chain)]
        builder = _builder(_subject(name), key, self.certificate.subject, min(ends), is_ca=False)
        builder = builder.add_extension(self._identifier(), critical=False)
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        if machine is not None:
            names = x509.SubjectAlternativeName([_host_name(machine)])
            builder = builder.add_extension(names, critical=False)
        return KeyPair(builder.sign(self.key, hashes.SHA256()), key, tuple(self.chain))

    def has_issued(self, pair: "KeyPair") -> bool:
        return _is_issued_by(pair.certificate, self.certificate)

    def is_valid_for(self, machine: Machine) -> bool:
        """Return whether the certificate names a machine's host, directly or with a wildcard."""
        names = _extension(self.certificate, x509.SubjectAlternativeName) or ()
        wildcard = x509.DNSName(f"*.{str(machine.host).partition('.')[2]}")
        return _host_name(machine) in names or wildcard in names

    def _identifier(self) -> x509.AuthorityKeyIdentifier:
        # Verifiers compare this with the CA's own identifier, which other tools derive differently.
        if identifier := _extension(self.certificate, x509.SubjectKeyIdentifier):
            return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())


def parse_certificates(pem: bytes) -> Certificates:
    """Return the certificates in a PEM file. Raises ValueError if it has none, or a damaged one."""
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError:
        raise ValueError("the file is not a valid certificate in PEM format") from None


def trusts(bundle_pem: bytes, chain_pem: bytes) -> bool:
    """Return whether a CA in a bundle has issued a certificate, or an intermediate CA after it."""
    try:
        bundle, chain = parse_certificates(bundle_pem), parse_certificates(chain_pem)
    except ValueError:
        return False
    return any(_is_issued_by(certificate, issuer) for certificate in chain for issuer in bundle)


def replace_in_bundle(bundle_pem: bytes, old: Certificates, new: Certificates) -> bytes:
    """Return a bundle that has `new`, and none of the other `old`. The rest stays as written."""

    def keep(block: re.Match[bytes]) -> bytes:
        certificate = x509.load_pem_x509_certificate(block[0])
        return block[0] if certificate in new or certificate not in old else b""

    present = parse_certificates(bundle_pem)
    kept = _PEM_BLOCK.sub(keep, bundle_pem)
    added = b"".join(_pem(certificate) for certificate in new if certificate not in present)
    return kept + b"\n" + added if kept and added and not kept.endswith(b"\n") else kept + added


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True


def _extension(certificate: x509.Certificate, kind: type[_Extension]) -> _Extension | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def _host_name(machine: Machine) -> x509.GeneralName:
    host = machine.host
    return x509.DNSName(host) if isinstance(host, str) else x509.IPAddress(host)


def _new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _self_signed(subject: x509.Name, key: PrivateKey) -> x509.Certificate:
    builder = _builder(subject, key, subject, datetime.now(UTC) + CA_LIFETIME, is_ca=True)
    own_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    return builder.add_extension(own_id, critical=False).sign(key, hashes.SHA256())


def _builder(
    subject: x509.Name, key: PrivateKey, issuer: x509.Name, end: datetime, *, is_ca: bool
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
        .not_valid_before(datetime.now(UTC) - _CLOCK_SKEW)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )
