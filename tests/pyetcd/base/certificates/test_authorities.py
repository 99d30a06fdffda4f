"""Which changes to the CA file leave a verified chain trusted."""

import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from pyetcd.base.certificates.authorities import Authorities


def encoded(ca: trustme.CA, *, signer: trustme.CA | None = None) -> bytes:
    """Return a CA's certificate, or another one with its name for the key of `signer`."""
    certificate = x509.load_pem_x509_certificate(ca.cert_pem.bytes())
    if signer is not None:
        key = serialization.load_pem_private_key(signer.private_key_pem.bytes(), None)
        name = certificate.subject
        period = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        builder = x509.CertificateBuilder(name, name, key.public_key(), 1, *period)
        certificate = builder.sign(key, hashes.SHA256())
    return certificate.public_bytes(serialization.Encoding.DER)


def test_chain_is_trusted_as_long_as_it_leads_to_a_trusted_key() -> None:
    root, other = trustme.CA(), trustme.CA()
    middle = root.create_child_ca()
    issuers = (encoded(middle),)
    for same_key in (encoded(middle), encoded(middle, signer=middle), encoded(root)):
        assert Authorities([encoded(other), same_key]).trust(issuers)
    sibling = encoded(root.create_child_ca())
    for other_key in (sibling, encoded(middle, signer=other), encoded(root, signer=other)):
        assert not Authorities([other_key]).trust(issuers)


def test_any_ca_of_the_file_can_vouch_for_any_issuer_of_the_chain() -> None:
    roots = trustme.CA(), trustme.CA()
    authorities = Authorities(map(encoded, roots))
    assert len({*authorities.subjects().values()}) == 2
    for root in roots:
        upper = root.create_child_ca()
        assert authorities.trust((encoded(upper.create_child_ca()), encoded(upper)))
