"""Certificate authorities (CAs), and certificates that pass strict verification (RFC 5280)."""

from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple, Self

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pyetcd.deployment.machines import Machine

CA_LIFETIME: Final = timedelta(days=3650)
# Apple's systems reject server certificates that are valid for more than 825 days.
LIFETIME: Final = timedelta(days=730)
# Certificates are backdated, so that they work on machines whose clocks are behind.
_CLOCK_SKEW: Final = timedelta(days=1)

SERVER: Final = ExtendedKeyUsageOID.SERVER_AUTH
CLIENT: Final = ExtendedKeyUsageOID.CLIENT_AUTH


class KeyPair(NamedTuple):
    """A certificate and its private key. A CA's pair can issue others."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @classmethod
    def new_authority(cls, name: str) -> Self:
        key = _new_key()
        return cls(_self_signed(_subject(name), key), key)

    @classmethod
    def load(cls, certificate_pem: bytes, key_pem: bytes) -> Self:
        """Parse a pair. Raises ValueError if either part is unusable, or if they do not match."""
        certificate = x509.load_pem_x509_certificate(certificate_pem)
        try:
            key = serialization.load_pem_private_key(key_pem, password=None)
        except TypeError:
            raise ValueError("the key has a passphrase") from None
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError("the key is not an ECDSA key")
        if key.public_key() != certificate.public_key():
            raise ValueError("the key does not match the certificate")
        return cls(certificate, key)

    @property
    def certificate_pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )

    def extended(self) -> Self:
        """Return this CA, with a new certificate if it would expire before one that it issues now.

        The name and the key stay the same, so either certificate verifies all that the CA signs.
        """
        if self.certificate.not_valid_after_utc > datetime.now(UTC) + LIFETIME:
            return self
        return self._replace(certificate=_self_signed(self.certificate.subject, self.key))

    def issue(
        self, name: str, usages: list[x509.ObjectIdentifier], machine: Machine | None = None
    ) -> "KeyPair":
        """Return a new pair with the common name `name`, valid for the host of `machine`."""
        key = _new_key()
        builder = _builder(_subject(name), key, self.certificate.subject, self.key, is_ca=False)
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        if machine is not None:
            host = machine.host
            alternative = x509.DNSName(host) if isinstance(host, str) else x509.IPAddress(host)
            builder = builder.add_extension(
                x509.SubjectAlternativeName([alternative]), critical=False
            )
        return KeyPair(builder.sign(self.key, hashes.SHA256()), key)


def _new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _self_signed(subject: x509.Name, key: ec.EllipticCurvePrivateKey) -> x509.Certificate:
    return _builder(subject, key, subject, key, is_ca=True).sign(key, hashes.SHA256())


def _builder(
    subject: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    issuer: x509.Name,
    issuer_key: ec.EllipticCurvePrivateKey,
    *,
    is_ca: bool,
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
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
    issuer_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key())
    return (
        x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - _CLOCK_SKEW)
        .not_valid_after(now + (CA_LIFETIME if is_ca else LIFETIME))
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(issuer_id, critical=False)
    )
