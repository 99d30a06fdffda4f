"""A flag that restricts connections either reaches its own port unchanged, or is reported."""

import os
import re
import ssl
from itertools import permutations, product

import pytest

from pyetcd.base.certificates.files import CIPHERS, AddressCheck, SelfSigned, TlsFiles, TlsProtocol
from pyetcd.config import ConfigError, parse
from pyetcd.config.proxies import parse_grpc_proxy

# The flag of each field, and the value that it sets
FIELDS = {
    "cert_file": ("--{prefix}cert-file=c", "c"),
    "key_file": ("--{prefix}key-file=k", "k"),
    "self_signed": ("--{prefix}auto-tls", None),
    "ca_file": ("--{prefix}ca-file=a", "a"),
    "trusted_ca_file": ("--{prefix}trusted-ca-file=t", "t"),
    "client_cert_auth": ("--{prefix}client-cert-auth", True),
    "crl_file": ("--{port}-crl-file=r", "r"),
    "allowed_names": ("--{port}-cert-allowed-cn=m,N", frozenset("mN")),
    "allowed_hosts": ("--{port}-cert-allowed-hostname=g,h", frozenset("gh")),
}
PAIR = "cert_file key_file"
OWN = ["", "cert_file", "key_file", PAIR, "self_signed", f"{PAIR} self_signed"]
LIMITS = ["", "crl_file", "allowed_names", "allowed_hosts", "allowed_names allowed_hosts"]
PEER = ["--peer-cert-file=c", "--peer-key-file=k", "--peer-ca-file=a"]


def flags_for(fields: set[str], port: str) -> list[str]:
    prefix = "peer-" if port == "peer" else ""
    return [FIELDS[field][0].format(prefix=prefix, port=port) for field in sorted(fields)]


def expected_files(fields: set[str], port: str, *, has_tls: bool) -> TlsFiles | None:
    """Return the settings of a port, or None if the flags must be rejected."""
    files = TlsFiles(
        prefix="peer-" if port == "peer" else "", **{key: FIELDS[key][1] for key in fields}
    )
    own = fields & {"cert_file", "key_file"}
    if own and port == "client" and not has_tls:
        return None if files.client_cert_auth else TlsFiles()
    if "self_signed" in fields and has_tls and not own:
        cert, key = (f"/d/fixtures/{port}/{name}.pem" for name in ("cert", "key"))
        files = files._replace(cert_file=cert, key_file=key, self_signed=SelfSigned(("a",), 1))
    trust = fields & {"ca_file", "trusted_ca_file", "client_cert_auth"}
    problems = (
        len(own) == 1,
        not files.cert_file and (has_tls or files.client_cert_auth),
        fields >= {"allowed_names", "allowed_hosts"},
        fields & {*LIMITS} and not (files.cert_file and trust),
        has_tls and trust == {"client_cert_auth"},
    )
    return None if any(problems) else files


def unless_rejected(flags: list[str]):
    try:
        return parse(["--data-dir=/d", "--advertise-client-urls=http://z:1", *flags], {})
    except ConfigError:
        return None


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("port", "listener"), [("client", "client"), ("client", "metrics"), ("peer", "peer")]
)
@pytest.mark.parametrize("urls", ["http://b:2", "http://b:2,https://a:1"])
def test_each_combination_of_certificate_flags_applies_or_is_rejected(port, listener, urls):
    for words in product(OWN, ["", "ca_file", "trusted_ca_file"], ["", "client_cert_auth"], LIMITS):
        fields = {*" ".join(words).split()}
        config = unless_rejected([f"--listen-{listener}-urls={urls}", *flags_for(fields, port)])
        files = expected_files(fields, port, has_tls="https" in urls)
        both = (TlsFiles(), files) if port == "peer" else (files, TlsFiles(prefix="peer-"))
        assert (config and (config.client_tls, config.peer_tls)) == (files and both), fields


@pytest.mark.sampled
def test_grpc_proxy_restricts_its_clients_as_a_member_does():
    suites = "--listen-cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA"
    for own, limit in product(OWN[3:], LIMITS[:-1]):
        fields = {"trusted_ca_file", *own.split(), *limit.split()}
        flags = ["start", "--data-dir=/d", "--listen-addr=a:1", *flags_for(fields, "client")]
        files = expected_files(fields, "client", has_tls=True)
        files = files._replace(prefers_http1=True, protocol=TlsProtocol(ciphers="AES128-SHA"))
        assert parse_grpc_proxy([*flags, suites]).client_tls == files


@pytest.mark.sampled
def test_each_further_flag_changes_only_its_own_setting():
    skips = {"address_check": AddressCheck.SKIP}
    settings = {
        "--allow-weak-certificates": {"allows_weak": True},
        "--tls-min-version=TLS1.3": {"protocol": TlsProtocol(ssl.TLSVersion.TLSv1_3)},
        "--peer-require-address-match": {"address_check": AddressCheck.REQUIRE},
        "--peer-skip-client-san-verification": skips,
        "--experimental-peer-skip-client-san-verification": skips,
        "--peer-client-cert-file=e --peer-client-key-file=f": {
            "client_cert_file": "e",
            "client_key_file": "f",
        },
    }
    for (first, one), (second, other) in permutations(settings.items(), 2):
        config = unless_rejected([*PEER, "--cert-file=ignored", *f"{first} {second}".split()])
        if one.keys() == other.keys():
            assert config is None
        else:
            assert config.peer_tls == TlsFiles("c", "k", "a", prefix="peer-", **one | other)
            assert config.client_tls == TlsFiles(protocol=config.peer_tls.protocol)
    for half in ("cert", "key"):
        assert unless_rejected([*PEER, f"--peer-client-{half}-file=e"]) is None


@pytest.mark.slow
def test_only_the_listed_cipher_suites_and_versions_remain():
    names = {
        "TLS_RSA_WITH_AES_128_CBC_SHA": "AES128-SHA",
        "TLS_RSA_WITH_AES_256_CBC_SHA": "AES256-SHA",
        "TLS_RSA_WITH_RC4_128_SHA": "",
        "TLS_AES_128_GCM_SHA256": "",
        "unknown": "",
        "": "",
    }
    versions = {"2": ssl.TLSVersion.TLSv1_2, "3": ssl.TLSVersion.TLSv1_3}
    for *suites, lowest, highest in product(names, names, versions, versions):
        limits = f"--tls-min-version=TLS1.{lowest}", f"--tls-max-version=TLS1.{highest}"
        config = unless_rejected([f"--cipher-suites={', '.join(suites)}", *limits])
        ciphers = ":".join(names[suite] for suite in suites if names[suite])
        # An empty string would select OpenSSL's default ciphers.
        usable = "3" if any(suites) and not ciphers else lowest
        if "unknown" in suites or usable > highest:
            assert config is None
        else:
            assert config.peer_tls.protocol == (versions[usable], versions[highest], ciphers)


@pytest.mark.slow
def test_tokens_need_a_known_method_with_its_kind_of_key_and_a_lifetime():
    lifetimes = {"": 300, "ttl=1s": 1, "ttl=2m": 120, "ttl=0.9s": 0, "ttl=x": 0, "tll=1s": 0}
    for method, private, public, option in product(
        ["HS256", "HS512", "RS256", "EdDSA", "none", ""], ["", "k"], ["", "p"], lifetimes
    ):
        text = f"jwt,sign-method={method},priv-key={private},pub-key={public},{option}"
        config = unless_rejected([f"--auth-token={text}"])
        has_key = private and not public if "HS" in method else private or public
        if method in ("none", "") or not has_key or not lifetimes[option]:
            assert config is None, text
        else:
            expected = [method, private, str(lifetimes[option]), public]
            assert [str(value or "") for value in config.jwt] == expected


@pytest.mark.sampled
def test_any_sign_of_tls_protects_all_discovery_endpoints_without_a_scheme():
    signs = {
        "cacert=a": {"ca_file": "a"},
        "cert=c --discovery-key=k": {"cert_file": "c", "key_file": "k"},
        "insecure-transport=false": {},
        "endpoints=a:1,https://b:1": {},
    }
    flags = ["--discovery-token=t", "--discovery-endpoints=a:1,b:1"]
    plain = parse(flags, {}).discovery_v3
    assert plain == (("http://a:1", "http://b:1"), "t", "", "", "", "", "", False, False)
    for sign, fields in signs.items():
        found = parse([*flags, *f"--discovery-{sign}".split()], {}).discovery_v3
        assert {*found.endpoints} == {"https://a:1", "https://b:1"}
        assert found == plain._replace(endpoints=found.endpoints, uses_tls=True, **fields)


@pytest.mark.sampled
def test_self_signed_certificates_need_a_directory_and_a_lifetime_and_cause_a_warning():
    flags = ["--auto-tls", "--listen-client-urls=https://:1", "--tls-min-version="]
    assert unless_rejected([*flags, "--data-dir=memory:"]) is None
    assert "does not authenticate the other side" in str(unless_rejected(flags).notes)
    for years in (0, 1, 100, 101):
        config = unless_rejected([*flags, f"--self-signed-cert-validity={years}"])
        expected = SelfSigned(("localhost",), years) if years in (1, 100) else None
        assert (config and config.client_tls.self_signed) == expected


@pytest.mark.sampled
@pytest.mark.parametrize("port", ["client", "peer"])
def test_security_section_of_a_file_restricts_its_own_port_or_is_rejected(tmp_path, port):
    def load(*lines: str):
        section = "\n  ".join(
            [f"{port}-transport-security:", "cert-file: c", "key-file: k", *lines]
        )
        (tmp_path / "file").write_text(f"listen-{port}-urls: https://a:1\n{section}")
        config = unless_rejected([f"--config-file={tmp_path}/file"])
        return config and getattr(config, f"{port}_tls")

    for field, line in {
        "ca_file": "ca-file: a",
        "client_cert_auth": "client-cert-auth: true",
        "crl_file": "crl-file: r",
        "allowed_names": "allowed-cn: [m, N]",
        "allowed_hosts": "allowed-hostname: g,h",
    }.items():
        fields = {*PAIR.split(), "trusted_ca_file", field}
        assert load("trusted-ca-file: t", line) == expected_files(fields, port, has_tls=True)
        for mistake in (f"x{line}", f"{line.partition(':')[0].upper()}:"):
            assert load("trusted-ca-file: t", line, mistake) is None


@pytest.mark.sampled
def test_switch_is_off_only_if_its_value_says_so():
    meanings = dict.fromkeys(["1", "t", "True", "y", "YES", "on", "'true'", "true\r"], True)
    meanings |= dict.fromkeys(["0", "f", "False", "n", "NO", "off"], False)
    for word in (*meanings, "", "2", "enabled"):
        config = unless_rejected([*PEER, f"--peer-client-cert-auth={word}"])
        assert (config and config.peer_tls.client_cert_auth) is meanings.get(word)


@pytest.mark.sampled
def test_allowed_origin_loses_only_the_default_port_of_its_own_scheme():
    for scheme, port in product(["http", "https"], ["", ":80", ":443", ":8080", ":8443"]):
        is_default = scheme + port in ("http:80", "https:443")
        expected = f"{scheme}://a80{'' if is_default else port}"
        assert parse([f"--cors={scheme}://A80{port}/path"], {}).cors == {expected}


@pytest.mark.slow
def test_embedded_member_finds_all_its_certificate_files_from_any_directory():
    fields = {field for field in FIELDS if field.endswith("_file")}
    flags = [*flags_for(fields, "client"), *flags_for(fields, "peer"), "--peer-client-cert-auth"]
    config = unless_rejected([*flags, "--listen-client-urls=https://a:1"])
    paths = {field: os.path.abspath(FIELDS[field][1]) for field in fields}
    moved = config.with_absolute_paths()
    assert moved.client_tls == config.client_tls._replace(**paths)
    assert moved.peer_tls == config.peer_tls._replace(**paths)


@pytest.mark.sampled
def test_each_cipher_suite_keeps_its_key_exchange_and_strength_in_openssl():
    for suite, name in CIPHERS.items():
        words = re.sub("TLS_(RSA_)?|WITH_|CBC_|(?<=AES)_|(?<=1305)_SHA256", "", suite)
        assert name == ("" if re.search("RC4|3DES", suite) else words.replace("_", "-"))


@pytest.mark.sampled
def test_backups_use_exactly_the_requested_encryption():
    for algorithm, key in [("AES256", ""), *product(("aws:kms", "aws:kms:dsse"), ("", "k"))]:
        flags = [f"--backup-s3-encryption={algorithm}", f"--backup-s3-kms-key={key}"]
        assert parse(["--backup-dir=s3://bucket", *flags], {}).backups.encryption == (
            algorithm,
            key,
        )
