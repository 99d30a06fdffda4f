"""Parses and validates the discovery flags, which let a new cluster's members find each other."""

from typing import Final, NamedTuple
from urllib.parse import urlsplit

from pyetcd.base.parsers.urls import parse_urls, without_credentials
from pyetcd.config.command_line import ConfigError, Settings
from pyetcd.config.flags import AUTO

# The flags that enable discovery as an alternative to --initial-cluster
DISCOVERY_FLAGS: Final = ("discovery", "discovery-srv", "discovery-endpoints")
_TOKEN_EXAMPLE: Final = "set --discovery-endpoints http://HOST:2379 --discovery-token TOKEN"


class DiscoveryV3(NamedTuple):
    """The settings for v3 discovery, in which members find each other through another cluster."""

    endpoints: tuple[str, ...]
    token: str
    user: str
    password: str
    ca_file: str
    cert_file: str
    key_file: str
    # Whether endpoints without a scheme use https
    uses_tls: bool
    skips_verification: bool


def read_discovery_v3(settings: Settings) -> DiscoveryV3 | None:
    """Return the v3 discovery settings, if any. Raises ConfigError if they are invalid."""
    endpoints, token = settings.words("discovery-endpoints"), settings.text("discovery-token")
    if not endpoints and not token:
        return None
    if not endpoints or not token.strip("/"):
        raise ConfigError(
            f"both --discovery-token and --discovery-endpoints must be set; {_TOKEN_EXAMPLE}"
        )
    _refuse_auto(settings, "discovery-endpoints")
    if settings.text("initial-cluster-state") == "existing":
        raise ConfigError(
            "--discovery-endpoints creates a new cluster; to join an existing one, list its"
            " members in --initial-cluster"
        )
    user, colon, password = settings.text("discovery-user").partition(":")
    password = settings.text("discovery-password") or password
    if user and not colon and not password:
        raise ConfigError(f"--discovery-user {user} has no password; set --discovery-password")
    ca_file, cert_file, key_file = (
        settings.text(f"discovery-{name}") for name in ("cacert", "cert", "key")
    )
    uses_tls = (
        bool(ca_file or cert_file)
        or not settings.switch("discovery-insecure-transport")
        or any(endpoint.startswith("https:") for endpoint in endpoints)
    )
    scheme = "https" if uses_tls else "http"
    return DiscoveryV3(
        endpoints=tuple(url if "://" in url else f"{scheme}://{url}" for url in sorted(endpoints)),
        token=token.strip("/"),
        user=user,
        password=password,
        ca_file=ca_file,
        cert_file=cert_file,
        key_file=key_file,
        uses_tls=uses_tls,
        skips_verification=settings.switch("discovery-insecure-skip-tls-verify"),
    )


def check_discovery(settings: Settings) -> None:
    """Raise ConfigError if the bootstrap flags conflict or the discovery URL is invalid."""
    given = [
        f"--{name}"
        for name in ("initial-cluster", *DISCOVERY_FLAGS)
        if name in settings.explicit and settings.text(name)
    ]
    if len(given) > 1:
        raise ConfigError(
            "multiple discovery or bootstrap flags are set. Choose one of"
            ' "initial-cluster", "discovery", "discovery-endpoints" or "discovery-srv":'
            f" {' and '.join(given)} are given"
        )

    text = settings.text("discovery")
    if not text:
        return
    _refuse_auto(settings, "discovery")
    if settings.text("initial-cluster-state") == "existing":
        raise ConfigError(
            "discovery URL should not be set when joining existing initial cluster; list the"
            " members in --initial-cluster instead of using --discovery"
        )
    _check_http_url("discovery", text, example="http://HOST:2379/v2/keys/discovery/TOKEN")
    if not urlsplit(text).path.strip("/"):
        raise ConfigError(
            f"--discovery {without_credentials(text)}: the URL has no token; expected"
            " http://HOST:2379/v2/keys/discovery/TOKEN"
        )


def _refuse_auto(settings: Settings, name: str) -> None:
    """Reject `--initial-cluster-state=auto` in combination with the discovery flag `name`.

    `auto` needs the member list at every start, but a discovery token provides it only once.
    """
    if settings.text("initial-cluster-state") == AUTO:
        raise ConfigError(
            f"--initial-cluster-state auto needs the member list at every start, but --{name}"
            " provides it only once; use --initial-cluster or --discovery-srv instead"
        )


def _check_http_url(name: str, text: str, *, example: str) -> None:
    try:
        parts = urlsplit(text)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
        host = parts.netloc.rpartition("@")[2]
        parse_urls([f"http://{host}" if parts.port is not None else f"http://{host}:80"])
    except ValueError:
        is_valid = False
    if not is_valid or not text.isprintable() or " " in text:
        raise ConfigError(f"--{name} {without_credentials(text)}: invalid URL; expected {example}")


def read_discovery_proxy(settings: Settings) -> str:
    """Return the URL of the HTTP proxy. As in etcd, the scheme defaults to http."""
    text = settings.text("discovery-proxy")
    if text:
        text = text if text.startswith("http") and "://" in text else f"http://{text}"
        _check_http_url("discovery-proxy", text, example="http://HOST:3128")
    return text


def read_token(settings: Settings) -> str:
    """Return the token from which the cluster and member IDs are derived.

    As in etcd, a discovery URL or token overrides `--initial-cluster-token`. Credentials are
    removed from the URL, because the token is stored and logged, and because members that use
    different credentials must still derive the same IDs.
    """
    found = without_credentials(settings.text("discovery")) or settings.text("discovery-token")
    return found or settings.text("initial-cluster-token")
