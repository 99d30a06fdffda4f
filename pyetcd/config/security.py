"""Parses the TLS and auth token flags, and checks for insecure combinations."""

import logging
import ssl
from pathlib import Path
from typing import Final, NamedTuple

from pyetcd.base.certificates.files import (
    CIPHERS,
    TLS_1_3_SUITES,
    AddressCheck,
    SelfSigned,
    TlsFiles,
    TlsProtocol,
)
from pyetcd.base.parsers.urls import Urls, address, is_secure, is_unix
from pyetcd.config.command_line import ConfigError, Settings, parse_seconds
from raft.transport.network import HOST_OF_SOCKETS

# The `--data-dir` value that makes a member keep its data only in memory
IN_MEMORY: Final = "memory:"
_TLS_VERSIONS: Final = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}
# The JWT signing algorithms, keyed by their uppercase names
_SIGN_METHODS: Final = {
    name.upper(): name
    for name in (
        *(f"{family}{bits}" for family in ("HS", "RS", "PS", "ES") for bits in (256, 384, 512)),
        "EdDSA",
    )
}
_KEY_OPTIONS: Final = ("priv-key", "pub-key")
MAX_CERTIFICATE_YEARS: Final = 100


class JwtConfig(NamedTuple):
    """The options of `--auth-token jwt`."""

    # The algorithm's name in RFC 7518, such as HS256
    algorithm: str
    # The file that holds the secret or private key, or None if this member does not issue tokens
    key_file: Path | None
    ttl_seconds: int
    # The public key file, or None if the public key is derived from the private key
    public_key_file: Path | None = None

    @property
    def has_secret(self) -> bool:
        """Whether tokens are signed with a shared secret rather than a key pair."""
        return self.algorithm.startswith("HS")


def read_jwt(settings: Settings) -> JwtConfig | None:
    """Parse `--auth-token`, returning None for simple tokens. Raises ConfigError if invalid."""
    text = settings.text("auth-token")
    if text in ("", "simple"):
        return None
    kind, *words = (word.strip() for word in text.split(","))
    options = {"sign-method": "", "priv-key": "", "pub-key": "", "ttl": "5m"}
    options |= {
        name.strip(): value.strip("'\" ")
        for name, _, value in (word.partition("=") for word in words if word)
    }
    algorithm = _SIGN_METHODS.get(options["sign-method"].upper(), "")
    try:
        ttl_seconds = int(parse_seconds(options["ttl"]))
    except ValueError:
        ttl_seconds = 0
    private, public = (Path(path) if (path := options[key]) else None for key in _KEY_OPTIONS)
    jwt = JwtConfig(algorithm, private, ttl_seconds, public)
    if kind != "jwt" or len(options) > 4 or ttl_seconds < 1 or (private or public) is None:
        raise ConfigError(
            f"--auth-token {text}: expected simple, or jwt,sign-method=HS256,priv-key=FILE,ttl=5m"
            " with a file that contains the same secret on all members"
        )
    if not algorithm:
        methods = ", ".join(_SIGN_METHODS.values())
        raise ConfigError(f"--auth-token {text}: set sign-method to one of {methods}")
    if jwt.has_secret and public is not None:
        raise ConfigError(
            f"--auth-token {text}: {algorithm} has no public key; use priv-key=FILE with a secret,"
            " or sign-method=RS256"
        )
    if "auth-token-ttl" in settings.explicit:
        settings.warn("--auth-token-ttl has no effect on signed tokens; set ttl= in --auth-token")
    return jwt


def read_tls_files(
    settings: Settings, listen_urls: Urls, prefix: str, data_dir: Path, *, metrics_urls: Urls = ()
) -> TlsFiles:
    """Return the TLS settings for the client port, or for the peer port if `prefix` is `peer-`.

    `metrics_urls` are served with the same certificate as `listen_urls`.
    """
    urls = listen_urls + metrics_urls
    files = _files(settings, prefix)
    has_tls = any(map(is_secure, urls))
    # Refuse to start, unlike etcd, which would ignore the flag and accept every client. Peers are
    # exempt once they have a certificate, because a proxy shares their flags without their port.
    if files.client_cert_auth and not has_tls and (not prefix or files.is_empty):
        raise ConfigError(
            f"--{prefix}client-cert-auth without https: use https URLs in"
            f" --listen-{files.port}-urls, and set --{prefix}cert-file and --{prefix}key-file"
        )
    if not prefix and not has_tls and not files.is_empty:
        # No URL uses TLS, so ignore the certificate files. As in etcd, they need not exist.
        _note_plain_urls(settings, files, listen_urls)
        return TlsFiles(protocol=files.protocol)
    files = _with_auto_tls(settings, files, urls, data_dir)
    _check_client_certificates(files)
    if files.is_empty:
        _check_no_certificate(settings, files, listen_urls, metrics_urls)
        return files
    if not files.cert_file or not files.key_file:
        missing = "cert-file" if files.key_file else "key-file"
        raise ConfigError(
            f"KeyFile and CertFile must both be present[key: {files.key_file}, cert:"
            f" {files.cert_file}]; set --{prefix}{missing}, too"
        )
    if has_tls:
        _check_authorities(files)
    settings.note(logging.INFO, f"{files.port}TLS: {files}", logger="pyetcd.cli")
    _note_plain_urls(settings, files, listen_urls)
    return files


def _files(settings: Settings, prefix: str) -> TlsFiles:
    port = "peer" if prefix else "client"
    return TlsFiles(
        cert_file=settings.text(f"{prefix}cert-file"),
        key_file=settings.text(f"{prefix}key-file"),
        ca_file=settings.text(f"{prefix}ca-file"),
        trusted_ca_file=settings.text(f"{prefix}trusted-ca-file"),
        client_cert_auth=settings.switch(f"{prefix}client-cert-auth"),
        prefix=prefix,
        protocol=_tls_protocol(settings),
        client_cert_file=settings.text("peer-client-cert-file") if prefix else "",
        client_key_file=settings.text("peer-client-key-file") if prefix else "",
        crl_file=settings.text(f"{port}-crl-file"),
        allowed_names=settings.words(f"{port}-cert-allowed-cn"),
        allowed_hosts=settings.words(f"{port}-cert-allowed-hostname"),
        allows_weak=settings.switch("allow-weak-certificates"),
        address_check=_address_check(settings) if prefix else AddressCheck.WARN,
    )


def _address_check(settings: Settings) -> AddressCheck:
    name = "peer-skip-client-san-verification"
    skip_flag = settings.newer(name, f"experimental-{name}")
    if not settings.switch("peer-require-address-match"):
        return AddressCheck.SKIP if settings.switch(skip_flag) else AddressCheck.WARN
    if settings.switch(skip_flag):
        raise ConfigError(
            f"--peer-require-address-match and --{skip_flag} are mutually exclusive; set only one"
            " of them"
        )
    return AddressCheck.REQUIRE


def _check_no_certificate(
    settings: Settings, files: TlsFiles, listen_urls: Urls, metrics_urls: Urls
) -> None:
    """Reject URLs and flags that require a certificate when none is configured."""
    for url in filter(is_secure, metrics_urls):
        raise ConfigError(
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure"
            f" url {url}"
        )
    for url in filter(is_secure, listen_urls):
        raise ConfigError(
            f"cannot listen on TLS for {url}: KeyFile and CertFile are not presented; set"
            f" --{files.prefix}cert-file and --{files.prefix}key-file"
        )
    if not files.prefix and files.trusted_ca_file:
        settings.warn("--trusted-ca-file has no effect, because no client URL begins with https")


def _check_authorities(files: TlsFiles) -> None:
    """Refuse to identify clients by the system's CAs."""
    prefix = files.prefix
    if files.client_cert_auth and not files.trusted_ca_file and not files.ca_file:
        raise ConfigError(
            f"--{prefix}client-cert-auth without --{prefix}trusted-ca-file accepts any certificate"
            f" from a public CA; set --{prefix}trusted-ca-file"
        )


def _note_plain_urls(settings: Settings, files: TlsFiles, urls: Urls) -> None:
    port = files.port
    for url in urls:
        if not is_secure(url):
            line = (
                f"The scheme of {port} url {url} is http while {port} key/cert files are"
                f" presented. Ignored {port} key/cert files."
            )
            if files.demands_client_certificates:
                line += " Anyone who can reach this url can connect without a certificate."
            settings.warn(line)


def _with_auto_tls(settings: Settings, files: TlsFiles, urls: Urls, data_dir: Path) -> TlsFiles:
    flag = f"{files.prefix}auto-tls"
    if not settings.switch(flag):
        return files
    secure = list(filter(is_secure, urls))
    if not files.is_empty or not secure:
        reason = "there is a certificate" if secure else "no URL of this port begins with https"
        settings.warn(f"ignored --{flag}: {reason}")
        return files
    years = settings.number("self-signed-cert-validity")
    if not 1 <= years <= MAX_CERTIFICATE_YEARS:
        raise ConfigError(
            f"--self-signed-cert-validity {years}: expected a number of years from 1 to"
            f" {MAX_CERTIFICATE_YEARS}"
        )
    if str(data_dir) == IN_MEMORY:
        raise ConfigError(f"--{flag} needs a directory for its files; set --data-dir DIRECTORY")
    settings.warn(
        f"--{flag} encrypts connections, but does not authenticate the other side; use"
        f" --{files.prefix}cert-file, --{files.prefix}key-file and --{files.prefix}trusted-ca-file"
        " in production"
    )
    if files.prefix and files.demands_client_certificates:
        settings.warn(
            "--peer-trusted-ca-file refuses all other members that have --peer-auto-tls, because"
            " their certificates are self-signed; set --peer-cert-file and --peer-key-file"
        )
    directory = data_dir / "fixtures" / files.port
    hosts = dict.fromkeys(
        HOST_OF_SOCKETS if is_unix(url) else address(url)[0] or "localhost" for url in secure
    )
    return files._replace(
        cert_file=str(directory / "cert.pem"),
        key_file=str(directory / "key.pem"),
        self_signed=SelfSigned(tuple(hosts), years),
    )


def _check_client_certificates(files: TlsFiles) -> None:
    """Reject client certificate settings that are inconsistent or would have no effect."""
    if bool(files.client_cert_file) != bool(files.client_key_file):
        raise ConfigError(
            f"--{files.prefix}client-cert-file and --{files.prefix}client-key-file must be set"
            " together"
        )
    flags = {
        f"--{files.port}-cert-allowed-cn": files.allowed_names,
        f"--{files.port}-cert-allowed-hostname": files.allowed_hosts,
        f"--{files.port}-crl-file": files.crl_file,
        "--peer-require-address-match": files.address_check is AddressCheck.REQUIRE,
    }
    given = [flag for flag, value in flags.items() if value]
    if files.allowed_names and files.allowed_hosts:
        raise ConfigError(f"{given[0]} and {given[1]} are mutually exclusive; set only one of them")
    if given and (files.is_empty or not files.demands_client_certificates):
        raise ConfigError(
            f"{given[0]} has no effect without certificates; set --{files.prefix}cert-file,"
            f" --{files.prefix}key-file and --{files.prefix}trusted-ca-file, too"
        )


def _tls_protocol(settings: Settings) -> TlsProtocol:
    """Parse the TLS version and cipher flags. Raises ConfigError if they are unusable."""
    lowest = _TLS_VERSIONS[settings.text("tls-min-version") or "TLS1.2"]
    highest = _TLS_VERSIONS[settings.text("tls-max-version") or "TLS1.3"]
    suites = [word.strip() for word in settings.text("cipher-suites").split(",") if word.strip()]
    ciphers = [CIPHERS[suite] for suite in suites if suite in CIPHERS]
    for suite in suites:
        if suite not in CIPHERS and suite not in TLS_1_3_SUITES:
            raise ConfigError(
                f"--cipher-suites: unexpected TLS cipher suite {suite}; expected names such as"
                f" {next(iter(CIPHERS))}"
            )
        if CIPHERS.get(suite) == "":
            settings.warn(
                f"--cipher-suites: ignoring {suite}, which is insecure and not supported by OpenSSL"
            )
    if suites and not any(ciphers):
        lowest = ssl.TLSVersion.TLSv1_3  # no usable cipher remains for older versions
    if any(ciphers) and lowest == ssl.TLSVersion.TLSv1_3:
        settings.warn(
            "--cipher-suites has no effect, because TLS 1.3 cipher suites are not configurable"
        )
    if lowest > highest:
        raise ConfigError(
            "--tls-max-version allows no version of TLS that --tls-min-version and --cipher-suites"
            " allow; remove it"
        )
    return TlsProtocol(lowest, highest, ":".join(filter(None, ciphers)))
