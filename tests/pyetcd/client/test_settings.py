"""Every combination of TLS flags encrypts and verifies what the user has asked for."""

import ssl
from itertools import product

import pytest

from pyetcd.client.errors import BadSetting
from pyetcd.client.settings import ConnectionSettings
from pyetcd.testing.certificates import Authority


@pytest.fixture
def authority(tmp_path, monkeypatch) -> Authority:
    monkeypatch.setenv("SSL_CERT_FILE", Authority(tmp_path, "system").path)
    return Authority(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("skips", [False, True])
def test_server_is_verified_unless_the_user_opts_out(authority, skips):
    cert, key = authority.issue("ann")
    plain, secure, bare = "http://a", "https://a", "a"
    for flags, urls, user in product(
        [{}, {"cacert": authority.path}, {"cert": cert, "key": key}, {"insecure_transport": False}],
        product([plain, secure, bare, "unix:a"], repeat=2),
        ["", "ann"],
    ):
        settings = ConnectionSettings(**flags, insecure_skip_tls_verify=skips)
        assert settings.default_scheme == ("https" if flags else "http")
        # With a context, `Endpoints` refuses to send a password to a plain URL.
        affected = (
            {secure, bare, *([plain] if user else [])} if flags else ({secure} if skips else set())
        )
        context = settings.find_tls(urls, user)
        assert (context is None) == affected.isdisjoint(urls), (flags, urls, user)
        if context is not None:
            assert context.check_hostname != skips
            assert context.verify_mode == (ssl.CERT_NONE if skips else ssl.CERT_REQUIRED)
            assert context.minimum_version == ssl.TLSVersion.TLSv1_2
            # Only a private cluster may have weak certificates.
            assert (context.security_level == 0) == bool(settings.cacert or settings.cert)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["cert"], "must both be present"),
        (["key"], "must both be present"),
        (["cacert"], r"missing\.pem: No such file"),
        (["cert", "key"], r"missing\.pem: No such file"),
    ],
)
def test_unusable_flag_is_an_error_instead_of_a_weaker_connection(authority, flags, message):
    with pytest.raises(BadSetting, match=message):
        ConnectionSettings(**dict.fromkeys(flags, "missing.pem")).find_tls(["a"], "")
