"""The flags of `pyetcd discovery`."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.parsers.urls import UrlError, is_secure, parse_urls
from pyetcd.config import Config, ConfigError, parse
from pyetcd.config.command_line import read_command
from pyetcd.config.flags import Section, read_rows

DISCOVERY: Final = Section(
    "discovery",
    read_rows("""
listen TEXT http://localhost:8087
    URL to listen on
etcd TEXT
    URL of an etcd cluster in which to store the tokens. By default, the service stores them itself
data-dir TEXT discovery.etcd
    directory for the tokens, unless --etcd is set
url TEXT
    public base URL for new tokens; required behind a reverse proxy
ttl NUMBER/seconds 604800
    lifetime of a new token in seconds, at least 60
max-size NUMBER 100
    maximum number of members in a cluster
rate NUMBER 20
    maximum number of new tokens per minute for each client address
cert-file TEXT
    certificate for an https URL, in PEM format
key-file TEXT
    private key for the certificate, without a passphrase
"""),
    "`pyetcd discovery` runs a discovery service, through which new clusters find their members.",
)


class Options(NamedTuple):
    listen: str
    # The URL of the etcd v2 store, or "" to run an embedded store in `data_dir`
    etcd: str
    data_dir: Path
    # The base URL for new tokens, or "" to derive it from the Host header
    public_url: str
    ttl_seconds: int
    max_size: int
    # The number of tokens that one client may create per minute.
    per_minute: int
    tls: TlsFiles


def read_options(argv: Sequence[str]) -> Options:
    """Parse the arguments after `discovery`. Raises ConfigError, or ShowAndExit for --help."""
    settings = read_command(argv, DISCOVERY, verb="")
    text, number = settings.text, settings.number
    try:
        (listen,) = parse_urls([text("listen")])
    except UrlError as error:
        raise ConfigError(f"--listen: {error}") from None
    tls = TlsFiles(text("cert-file"), text("key-file"))
    if bool(tls.cert_file) != bool(tls.key_file) or is_secure(listen) != bool(tls.cert_file):
        raise ConfigError("https, --cert-file and --key-file must be used together")
    for name in ("etcd", "url"):
        parts = urlsplit(text(name))
        if text(name) and (parts.scheme not in ("http", "https") or not parts.hostname):
            raise ConfigError(f"--{name} {text(name)}: expected a URL such as http://HOST:2379")
    for name, least in (("ttl", 60), ("max-size", 1), ("rate", 1)):
        if number(name) < least:
            raise ConfigError(f"--{name} {number(name)}: expected a number of at least {least}")
    sizes = number("ttl"), number("max-size"), number("rate")
    return Options(listen, text("etcd"), Path(text("data-dir")), text("url"), *sizes, tls)


def store_config(options: Options) -> Config:
    """Return the configuration of the service's embedded store.

    The store opens no ports; otherwise, any local user could connect and tamper with the tokens.
    """
    url = "http://127.0.0.1:1"
    flags = ["-name", "discovery", "-data-dir", str(options.data_dir)]
    flags += ["-initial-cluster", f"discovery={url}", "-initial-advertise-peer-urls", url]
    flags += ["-advertise-client-urls", url]
    return replace(parse(flags, {}), listen_client_urls=(), listen_peer_urls=())
