"""An OpenSSL without CAs of its own uses those of the distribution."""

import ssl

import pytest
import trustme

from pyetcd.base.certificates import system_cas
from pyetcd.base.certificates.clients import client_context
from tests.support.platforms import needs_linux


@needs_linux("a distribution's CAs")
@pytest.mark.parametrize("other", ["", "cafile", "capath", "SSL_CERT_FILE", "SSL_CERT_DIR"])
def test_bundle_is_trusted_only_if_no_other_cas_are_chosen(other, tmp_path, monkeypatch) -> None:
    trustme.CA().cert_pem.write_to_path(tmp_path / "ca")
    monkeypatch.setattr(system_cas, "_BUNDLES", (f"{tmp_path}/missing", f"{tmp_path}/ca"))
    paths = ssl.get_default_verify_paths()._replace(cafile=None, capath=None)
    for name in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(name, raising=False)
    if other.isupper():
        monkeypatch.setenv(other, f"{tmp_path}/missing")
    elif other:
        paths = paths._replace(**{other: "found"})
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)
    assert ("trustme" in str(client_context().get_ca_certs())) == (not other)
