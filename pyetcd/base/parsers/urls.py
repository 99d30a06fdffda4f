"""Validates member URLs: a scheme, a host and a port, without a path.

Member IDs are computed by hashing URLs, so spelling and order must not vary: a URL is a `str` in
canonical form, and a list of URLs is a sorted tuple. The rules and messages are those of etcd
2.3.8, except that invalid hosts and ports are rejected here rather than on first use.
"""

import re
from collections.abc import Iterable, Mapping
from ipaddress import AddressValueError, IPv6Address
from typing import Final, TypeAlias

# A sorted tuple of canonical URLs, as returned by `parse_urls`
Urls: TypeAlias = tuple[str, ...]
# Maps each member's name to its peer URLs, as in `--initial-cluster`
UrlsMap: TypeAlias = dict[str, Urls]

MAX_PORT: Final = 65535
# The maximum number of URLs in a list. Validating a much longer list would block other requests.
MAX_URLS: Final = 500

_SCHEME: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*):(.*)", re.DOTALL)
# Characters that are invalid in a host, including spaces and control characters pasted by mistake
_NOT_IN_HOST: Final = re.compile(r"[\x00-\x20\x7f%\\^`{|}]")
_CREDENTIALS: Final = re.compile(r"//[^/?#]*@")
_LAST_SLASH: Final = re.compile(r"(?<=[^/])/(?=\s*(?:,|$))")
_ZONE: Final = re.compile(r"^(https?://\[[^]/]*)%25")
_ASCII_DIGITS: Final = re.compile(r"[0-9]{1,5}")
# A DNS name or an IPv4 address. Underscores are allowed because container names contain them.
_HOST_NAME: Final = re.compile(r"(?=.{0,254}\Z)(?:[A-Za-z0-9_-]{1,63}\.)*[A-Za-z0-9_-]{1,63}\.?")


class UrlError(ValueError):
    """An invalid URL. The one-line message includes the URL."""


def parse_urls(texts: Iterable[str], *, allow_unix: bool = False) -> Urls:
    """Validate the URLs, and return them sorted and in canonical form.

    If `allow_unix` is true, unix://PATH and unixs://PATH are also valid, and PATH may be relative.
    Raises UrlError if a URL is invalid, or if the list is empty or longer than `MAX_URLS`.
    """
    texts = [*texts]
    if len(texts) > MAX_URLS:
        raise UrlError(f"{len(texts)} URLs given, at most {MAX_URLS} are allowed")
    urls = tuple(sorted(_canonical(text.strip(), allow_unix) for text in texts))
    if not urls:
        raise UrlError("no valid URLs given")
    return urls


def parse_url_list(text: str) -> Urls:
    """Parse a flag's comma-separated list of URLs, which may include unix sockets.

    A trailing comma is ignored, as is the trailing slash that browsers add to a URL.
    """
    words = (word for word in without_slashes(text).split(",") if word.strip())
    return parse_urls(words, allow_unix=True)


def without_slashes(text: str) -> str:
    """Remove the trailing slash from each URL in a comma-separated list."""
    return _LAST_SLASH.sub("", text)


def parse_urls_map(text: str) -> UrlsMap:
    """Parse `NAME=URL,NAME=URL`. A name may be repeated, and URLs may be unix sockets.

    Raises UrlError if a URL is invalid or a name has no URL.
    """
    texts: dict[str, list[str]] = {}
    for pair in text.split(","):
        name, equals, url = pair.partition("=")
        name = name.strip()
        if not equals:
            if name:
                raise UrlError(f'"{name}" is not of the form NAME=URL')
            continue  # Like etcd, ignore empty items.
        texts.setdefault(name, []).append(url)
    return {name: parse_urls(texts[name], allow_unix=True) for name in sorted(texts)}


def format_urls_map(urls_map: Mapping[str, Iterable[str]]) -> str:
    """Format a map as a sorted value for `--initial-cluster`."""
    return ",".join(sorted(f"{name}={url}" for name, urls in urls_map.items() for url in urls))


def duplicate_url(urls_map: Mapping[str, Iterable[str]]) -> str | None:
    """Return a URL that occurs more than once in the map, or None if all URLs are unique."""
    seen: set[str] = set()
    for _, urls in sorted(urls_map.items()):
        for url in urls:
            if url in seen:
                return url
            seen.add(url)
    return None


def address(url: str) -> tuple[str, int]:
    """Return the host and port of a URL from `parse_urls`, without brackets around an IPv6 host.

    For a unix socket, return its path and port 0. The path always contains a slash, so callers can
    tell it from a host.
    """
    if is_unix(url):
        path = url.partition("://")[2]
        return path if "/" in path else f"./{path}", 0
    authority = re.split(r"[/?#]", url.partition("://")[2], maxsplit=1)[0]
    host_port = _split_host_port(authority.rpartition("@")[2])
    assert host_port is not None, f"{url} did not come from parse_urls"
    return host_port[0].replace("%25", "%"), int(host_port[1])


def with_plain_zone(url: str) -> str:
    """Unescape the IPv6 zone in a URL, because aiohttp expects "%eth0" rather than "%25eth0"."""
    return _ZONE.sub(r"\1%", url, count=1)


def is_secure(url: str) -> bool:
    return url.startswith(("https:", "unixs:"))


def is_unix(url: str) -> bool:
    return url.startswith(("unix:", "unixs:"))


def two_schemes(listening: Urls, advertised: Urls) -> tuple[str, str] | None:
    """Find a listen URL and an advertised URL that share an address but disagree on TLS.

    Clients of that advertised URL would fail to connect. Returns None if there is no such pair.
    """
    for ours in listening:
        for told in advertised:
            if (
                told not in listening
                and address(ours) == address(told)
                and is_secure(ours) != is_secure(told)
            ):
                return ours, told
    return None


def is_loopback(url: str) -> bool:
    """Return whether a URL from `parse_urls` is reachable only from the local machine."""
    if is_unix(url):
        return True
    host = address(url)[0]
    return host in ("localhost", "::1") or re.fullmatch(r"127(\.[0-9]+){3}", host) is not None


def without_credentials(text: str) -> str:
    """Remove user names and passwords from all URLs in a string, so that it can be logged."""
    return _CREDENTIALS.sub("//", text)


def endpoint_without_credentials(endpoint: str) -> str:
    """Remove the user name and the password from one endpoint, which may lack its scheme."""
    if "//" in endpoint:
        return without_credentials(endpoint)
    return without_credentials(f"//{endpoint}").removeprefix("//")


def _canonical(text: str, allow_unix: bool) -> str:
    if text.startswith(":"):
        raise UrlError(f"parse {text}: missing protocol scheme")
    match = _SCHEME.fullmatch(text)
    scheme = match[1].lower() if match is not None else ""
    if allow_unix and scheme in ("unix", "unixs"):
        path = text.partition("://")[2]
        if not path or not path.isprintable():
            raise UrlError(f"{scheme}:// needs the path of a socket: {text}")
        return f"{scheme}://{path}"
    if match is None or scheme not in ("http", "https"):
        raise UrlError(f"URL scheme must be http or https: {text}")
    rest = match[2]
    authority, path = "", rest
    if rest.startswith("//"):
        authority = re.split(r"[/?#]", rest[2:], maxsplit=1)[0]
        path = re.split(r"[?#]", rest[2 + len(authority) :], maxsplit=1)[0]
    user, at, host_and_port = authority.rpartition("@")
    address, zone = _split_zone(host_and_port)
    bad = _NOT_IN_HOST.search(address) or _NOT_IN_HOST.search(zone)
    if bad is not None:
        raise UrlError(f'parse {text}: invalid character "{bad[0]}" in host name')
    host_port = _split_host_port(address)
    if host_port is None:
        raise UrlError(f'URL address does not have the form "host:port": {text}')
    if path:
        raise UrlError(f"URL must not contain a path: {text}")
    host, port = host_port
    if _ASCII_DIGITS.fullmatch(port) is None or int(port) > MAX_PORT:
        raise UrlError(f"URL port must be a number from 0 to {MAX_PORT}: {text}")
    host = _canonical_host(host, zone, text, is_bracketed=address.startswith("["))
    return f"{scheme}://{user}{at}{host}:{int(port)}{rest[2 + len(authority) :]}"


def _split_zone(host_and_port: str) -> tuple[str, str]:
    """Split "[fe80::1%25eth0]:2380" into "[fe80::1]:2380" and the zone "eth0" (RFC 6874)."""
    match = re.fullmatch(r"(\[[^%\]]*)%(?:25)?([^\]]+)(\].*)", host_and_port, re.DOTALL)
    return (match[1] + match[3], match[2]) if match is not None else (host_and_port, "")


def _canonical_host(host: str, zone: str, text: str, *, is_bracketed: bool) -> str:
    """Return the canonical form of a host: lower case, and IPv6 addresses in their short form."""
    if is_bracketed:
        try:
            address = IPv6Address(host)
        except AddressValueError:
            raise UrlError(f'"{host}" is not a valid IPv6 address: {text}') from None
        if address.ipv4_mapped is not None:
            return str(address.ipv4_mapped)
        return f"[{address}%25{zone}]" if zone else f"[{address}]"
    if host and _HOST_NAME.fullmatch(host) is None:
        raise UrlError(f'"{host}" is not a valid host name or IP address: {text}')
    return host.lower()


def _split_host_port(text: str) -> tuple[str, str] | None:
    """Split `host:port` or `[host]:port`, or return None for anything else."""
    if text.startswith("["):
        host, bracket, port = text[1:].partition("]")
        if not bracket or not port.startswith(":"):
            return None
        port = port[1:]
    else:
        host, colon, port = text.partition(":")
        if not colon:
            return None
    if any(character in host + port for character in "[]") or ":" in port:
        return None
    return host, port
