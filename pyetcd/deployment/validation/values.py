"""Finds values other than paths that a member would accept, although they are mistakes."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from ipaddress import IPv4Address
from itertools import permutations
from typing import Final

from pyetcd.base.parsers.units import parse_size
from pyetcd.base.parsers.urls import UrlError, address, is_unix, parse_url_list, parse_urls_map
from pyetcd.base.system.logs import PACKAGES, LevelsError, parse_package_levels
from pyetcd.config.command_line import BOOLEANS, Settings, parse_number, parse_seconds
from pyetcd.config.flags import FLAGS, Kind

# The plausible values of each flag. Others usually lack a unit, or have the wrong one.
_RANGES: Final = {
    "quota-backend-bytes": ("16MiB", "1TiB"),
    "quota-connection-bytes": ("16MiB", "1TiB"),
    "max-request-bytes": ("8KiB", "60MiB"),
    "audit-log-max-bytes": ("16MiB", "100TiB"),
    "auto-compaction-bytes": ("1MiB", "512MiB"),
    "max-txn-ops": ("1", "1000000000"),
    "snapshot-count": ("10", "100000000"),
    "max-learners": ("1", "1000"),  # `apply` adds each member as a learner.
    "max-backups": ("1", "1000000"),
    "max-daily-backups": ("1", "36600"),
    "max-weekly-backups": ("1", "5300"),
    "heartbeat-interval": ("5", "10000"),
    "election-timeout": ("50", "50000"),
    "auth-token-ttl": ("10", "31622400"),
    "bcrypt-cost": ("4", "20"),
    "self-signed-cert-validity": ("1", "100"),
    "backup-interval": ("1s", "366d"),
    "backup-changes-interval": ("100ms", "1d"),
    "watch-progress-notify-interval": ("100ms", "366d"),
    "warning-unary-request-duration": ("10ms", "1h"),
    "warning-apply-duration": ("1ms", "1h"),
}
# The flags for which 0 neither selects the default nor turns something off
_NEVER_ZERO: Final = (
    "max-learners",
    "max-txn-ops",
    "bcrypt-cost",
    "audit-log-max-bytes",
    "backup-interval",
)
# Below these sizes, a bare number was meant to have a unit.
_TINY_BYTES: Final = {
    "quota-backend-bytes": 64 << 10,
    "quota-connection-bytes": 64 << 10,
    "max-request-bytes": 1 << 10,
    "auto-compaction-bytes": 1 << 10,
}
_HOST: Final = r"[\w.*-]+|\[?[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*\]?"
_HOSTS: Final = _HOST, "host names or IP addresses, without a scheme or a port"
_URL: Final = rf"(?i:https?)://({_HOST})(:\d+)?(/\S*)?"
# A pattern for each comma-separated item of a variable, and its description
_FORMS: Final = {
    "ETCD_CORS": (
        rf"\*|null|[\w+.-]+://({_HOST})(:\d+)?(/\S*)?",
        "origins such as https://a.example",
    ),
    "ETCD_HOST_WHITELIST": _HOSTS,
    "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME": _HOSTS,
    "ETCD_PEER_CERT_ALLOWED_HOSTNAME": _HOSTS,
    "ETCD_PROXY": ("(?i)off", "off, because the folder describes members"),
    "ETCD_BACKUP_S3_KMS_KEY": (r"[\w:/.-]+", "the ID, alias or ARN of a key"),
    "AWS_DEFAULT_REGION": (r"[\w-]+", "a region such as us-east-1"),
    "AWS_MAX_ATTEMPTS": (r"0*[1-9]\d*", "a positive number"),
}
_URL_LISTS: Final = frozenset(flag.environment for flag in FLAGS.values() if flag.kind is Kind.URLS)
_WILDCARDS: Final = ("", "0.0.0.0", "::")
_SHELL_EXPANSION: Final = re.compile(r"\$\{\w+\}|\$\(.+\)|\$[A-Z]+_[A-Z_]+")


def find_mistake(name: str, text: str) -> str:
    """Return why a variable's value cannot work, or "". The parser finds invalid syntax."""
    if name == "ETCD_CONFIG_FILE":
        return "that file would replace all settings of the folder; set its values as variables"
    if name in ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3") and not re.fullmatch(_URL, text.strip()):
        return "expected a URL such as https://s3.example.com"
    for host, _ in _addresses(name, text):
        if re.fullmatch(r"[\d.]+", host):
            try:
                IPv4Address(host)
            except ValueError:
                return f"{host} is not a valid IP address"
    return ""


def find_danger(name: str, text: str) -> str:
    """Return why a rollout of a valid value would destroy the cluster, or ""."""
    if name == "ETCD_FORCE_NEW_CLUSTER" and BOOLEANS.get(text.strip().lower()):
        return "a restart would remove the other members; delete this line"
    return ""


def find_missing_units(variables: Mapping[str, str], settings: Settings) -> set[str]:
    """Return the variables that have a tiny size without a unit."""
    return {
        FLAGS[name].environment
        for name, limit in _TINY_BYTES.items()
        if variables.get(FLAGS[name].environment, "").strip().isdecimal()
        and 0 < settings.number(name) < limit
    }


def find_doubts(variables: Mapping[str, str], settings: Settings) -> Iterator[tuple[str, str]]:
    """Yield the name of each value that works but is probably a mistake, and the reason."""
    for name, text in variables.items():
        if reason := text and _form_doubt(name, text):
            yield name, reason
    for name in sorted(settings.explicit):
        if reason := _range_doubt(settings, name):
            yield FLAGS[name].environment, reason
    if reason := _retention_doubt(settings):
        yield "ETCD_AUTO_COMPACTION_RETENTION", reason
    packages = sorted({"*", *PACKAGES.values()})
    with suppress(LevelsError):
        for package in parse_package_levels(settings.text("log-package-levels")):
            if package not in packages:
                reason = f"unknown package {package!r}; expected one of {', '.join(packages)}"
                yield "ETCD_LOG_PACKAGE_LEVELS", reason
    if "initial-advertise-peer-urls" in settings.explicit:
        listed = parse_urls_map(settings.text("initial-cluster")).get(settings.text("name"), ())
        if set(listed).isdisjoint(settings.urls("initial-advertise-peer-urls")):
            advice = "to change its address, use pyetcd init move"
            yield (
                "ETCD_INITIAL_ADVERTISE_PEER_URLS",
                f"the member is at {','.join(listed)}; {advice}",
            )
    if variables.get("AWS_ACCESS_KEY_ID") and not variables.get("AWS_SECRET_ACCESS_KEY"):
        yield "AWS_ACCESS_KEY_ID", "set AWS_SECRET_ACCESS_KEY too"


def find_port_conflicts(settings: Settings) -> Iterator[tuple[str, str]]:
    """Yield both variables wherever a wildcard address and a specific one share a port."""
    listeners = [
        (FLAGS[name].environment, *address(url))
        for name in sorted(settings.explicit)
        if name.startswith("listen-")
        for url in settings.urls(name)
    ]
    for (name, host, port), (other_name, other_host, other_port) in permutations(listeners, 2):
        if port and port == other_port and (host in _WILDCARDS) != (other_host in _WILDCARDS):
            yield name, f"{other_name} also uses port {port}, on {other_host}; choose another port"


def _form_doubt(name: str, text: str) -> str:
    # A secret may contain anything, so only a whole value counts.
    if name.startswith(("ETCD_", "AWS_")) and _SHELL_EXPANSION.fullmatch(text):
        return "no shell expands this; use the value itself"
    if name in _FORMS:
        pattern, expected = _FORMS[name]
        items = filter(None, map(str.strip, text.split(",")))
        if not all(re.fullmatch(pattern, item) for item in items):
            return f"expected {expected}"
    if name == "ETCD_LOG_PACKAGE_LEVELS":
        try:
            parse_package_levels(text)
        except LevelsError:
            return "expected levels such as raft=WARNING,etcdserver=DEBUG"
    if name == "ETCD_LOG_ROTATION_CONFIG_JSON":
        try:
            if any(limit < 0 for limit in json.loads(text).values()):
                return "expected limits that are not negative"
        except ValueError, TypeError, AttributeError:
            return """expected JSON in single quotes, such as '{"maxsize":100}'"""
    for host, port in _addresses(name, text):
        if port == 0:
            return "port 0 would change at every start; choose a port"
        if "ADVERTISE" in name and host in _WILDCARDS:
            return "others cannot connect to a wildcard address; use the machine's own address"
    return ""


def _addresses(name: str, text: str) -> list[tuple[str, int]]:
    """Return the hosts and ports in a variable, if it is a valid list of URLs."""
    if name in _URL_LISTS:
        with suppress(UrlError):
            return [address(url) for url in parse_url_list(text) if not is_unix(url)]
    return []


def _range_doubt(settings: Settings, name: str) -> str:
    flag, limits = FLAGS[name], _RANGES.get(name.removeprefix("experimental-"))
    if limits is None:
        return ""
    if flag.kind is Kind.DURATION:
        given, (least, most) = settings.seconds(name), map(parse_seconds, limits)
    else:
        given = settings.number(name)
        least, most = (parse_number(limit, parse_size) for limit in limits)
    if least <= given <= most or (given <= 0 and name not in _NEVER_ZERO):
        return ""
    unit = f"; a number without a unit means {flag.unit}" if flag.unit else ""
    return f"expected a value from {limits[0]} to {limits[1]}{unit}"


def _retention_doubt(settings: Settings) -> str:
    text = settings.text("auto-compaction-retention").strip()
    if not text:
        return ""
    if settings.text("auto-compaction-mode") == "revision":
        return (
            "" if text.isdecimal() else "ETCD_AUTO_COMPACTION_MODE requires a number of revisions"
        )
    seconds = parse_seconds(f"{text}h" if text.isdecimal() else text)
    if seconds and not 1 <= seconds <= parse_seconds("366d"):
        return (
            "expected a duration from 1s to 366d; a number without a unit means hours, unless"
            " ETCD_AUTO_COMPACTION_MODE is revision"
        )
    return ""
