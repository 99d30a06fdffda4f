"""Only OpenSSL decides whether the dates of a client certificate are acceptable."""

import ssl
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.testing.certificates import Authority
from tests.pyetcd.base.certificates.helpers import handshake, server_of


def write_self_signed(path: Path, start: bytes) -> None:
    """Write a key and its certificate, with a start date that cryptography would refuse."""
    key, name = rsa.generate_private_key(65537, 2048), x509.Name.from_rfc4514_string("CN=app")
    placeholder, end = datetime(2051, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, tzinfo=UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, placeholder, end)
    draft = builder.sign(key, hashes.SHA256())
    content = draft.tbs_certificate_bytes.replace(b"20510101000000Z", start)
    encoded = (
        draft.public_bytes(serialization.Encoding.DER)
        .replace(draft.tbs_certificate_bytes, content)
        .replace(draft.signature, key.sign(content, padding.PKCS1v15(), hashes.SHA256()))
    )
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    path.write_text(ssl.DER_cert_to_PEM_cert(encoded))
    path.with_suffix(".key").write_bytes(private)


# Go writes the year 1 if NotBefore is not set, and Python's dates have no year 0.
@pytest.mark.slow
@pytest.mark.parametrize("start", [b"00010101000000Z", b"00000101000000Z"])
def test_client_certificate_without_a_start_date_is_accepted(tmp_path, caplog, start):
    authority, path = Authority(tmp_path), tmp_path / "app.pem"
    write_self_signed(path, start)
    files = TlsFiles(*authority.issue("member"), trusted_ca_file=str(path), client_cert_auth=True)
    client = ssl.create_default_context(cafile=authority.path)
    client.load_cert_chain(path, path.with_suffix(".key"))
    assert handshake(server_of(Certificates(files)), client)
    assert "Traceback" not in caplog.text
