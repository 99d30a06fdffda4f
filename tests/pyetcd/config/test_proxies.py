"""Tests of the flags of `pyetcd gateway` and `pyetcd grpc-proxy`."""

from itertools import combinations

import pytest

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.config import ConfigError, ShowAndExit
from pyetcd.config.proxies import Discovery, parse_gateway, parse_grpc_proxy


def test_gateway_has_the_etcd_flags() -> None:
    config = parse_gateway(["start"])
    assert (config.listen, config.endpoints) == (
        "http://127.0.0.1:23790",
        ("http://127.0.0.1:2379",),
    )
    words = "--endpoints=b:1,https://a:2, start --endpoints c --retry-delay 5s --listen-addr :9"
    config = parse_gateway(words.split())
    assert config.endpoints == ("http://b:1", "http://c:2379", "https://a:2")
    assert (config.listen, config.retry_seconds) == ("http://:9", 5)
    words = "start --discovery-srv example.com --discovery-srv-name x --insecure-discovery"
    assert parse_gateway(words.split()).discovery == Discovery("example.com", "x", True)


@pytest.mark.parametrize(
    ("words", "line"),
    [
        (
            "--discovery-srv=a --endpoints=b:1",
            "--endpoints has no effect together with --discovery-srv",
        ),
        ("--insecure-discovery", "--insecure-discovery has no effect without --discovery-srv"),
        (
            "--cacert=a --endpoints=http://b:1",
            "--cacert, --cert and --insecure-skip-tls-verify have",
        ),
    ],
)
def test_ineffective_flag_is_reported(words: str, line: str) -> None:
    (note,) = parse_grpc_proxy(["start", *words.split()]).notes
    assert note.text.startswith(line)


def test_each_tls_flag_changes_only_its_own_setting_for_connections_to_members() -> None:
    settings = {
        "--cacert=a": {"trusted_ca_file": "a"},
        "--cert=b --key=c": {"client_cert_file": "b", "client_key_file": "c"},
        "--insecure-skip-tls-verify": {"skips_verification": True},
        "--allow-weak-certificates": {"allows_weak": True},
        "--insecure-discovery": {},
        "--auto-tls": {},
        "--cert-file=d --key-file=e --trusted-ca-file=f": {},
    }
    for first, second in combinations(settings, 2):
        config = parse_grpc_proxy(f"start {first} {second}".split())
        assert config.member_tls == TlsFiles(**settings[first], **settings[second])


def test_scheme_of_endpoints_follows_the_certificates() -> None:
    assert parse_grpc_proxy(["start", "--endpoints=a:1"]).endpoints == ("http://a:1",)
    for flags in ("--cacert=ca.pem", "--cert=c --key=k", "--insecure-skip-tls-verify"):
        words = ["start", "--endpoints=a:1,http://b:1", *flags.split()]
        assert parse_grpc_proxy(words).endpoints == ("http://b:1", "https://a:1")


@pytest.mark.parametrize(
    ("flags", "scheme"),
    [("", "http"), ("--auto-tls", "https"), ("--cert-file=c --key-file=k", "https")],
)
def test_grpc_proxy_serves_tls_if_it_has_a_certificate(flags: str, scheme: str) -> None:
    config = parse_grpc_proxy(["start", *flags.split()])
    assert config.listen == f"{scheme}://127.0.0.1:23790"


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("", "use pyetcd grpc-proxy start"),
        ("stop", "use pyetcd grpc-proxy start"),
        ("start --namespace=a/", "--namespace is not supported: pyetcd forwards requests"),
        ("start --resolver-prefix=p", "--resolver-prefix is not supported"),
        ("start --endpoint=a:1", "did you mean --endpoints?"),
        ("start --endpoints=a:x", "expected HOST:PORT"),
        ("start --endpoints=,", "specify the HOST:PORT"),
        ("start --endpoints=127.0.0.1:23790", "is the address of this command itself"),
        ("start --cert=a", "--cert and --key must be set together"),
        ("start --cert-file=a", "KeyFile and CertFile must both be present"),
    ],
)
def test_unusable_command_line_is_refused_with_advice(words: str, error: str) -> None:
    with pytest.raises(ConfigError) as raised:
        parse_grpc_proxy(words.split())
    assert error in str(raised.value)


def test_help_lists_the_flags() -> None:
    with pytest.raises(ShowAndExit) as shown:
        parse_gateway(["--help"])
    assert "usage: pyetcd gateway start [flags]" in shown.value.text
    assert "-retry-delay '1m'" in shown.value.text
