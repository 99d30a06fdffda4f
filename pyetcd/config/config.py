"""The configuration of a member or proxy, and the rules that involve several flags.

`parse` detects every error that does not depend on the disk or the network. It leaves
`pyetcd.member` to check that `--initial-cluster` contains this member, because that check is
skipped, as in etcd, if the member already has a WAL.
"""

import logging
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.parsers.revision_bump import DEFAULT_BUMP, BumpOption, parse_bump
from pyetcd.base.parsers.urls import (
    UrlError,
    Urls,
    UrlsMap,
    address,
    format_urls_map,
    is_secure,
    is_unix,
    parse_url_list,
    parse_urls,
    parse_urls_map,
    two_schemes,
    without_slashes,
)
from pyetcd.base.system.log_outputs import JOURNAL, STREAMS, Rotation
from pyetcd.config.audit import AuditConfig, read_audit
from pyetcd.config.backups import BackupConfig, check_s3_support, read_backups
from pyetcd.config.command_line import (
    ENDS_WITH_CR,
    ConfigError,
    Note,
    Settings,
    parse_number,
    parse_seconds,
    read,
)
from pyetcd.config.discovery import (
    DISCOVERY_FLAGS,
    DiscoveryV3,
    check_discovery,
    read_discovery_proxy,
    read_discovery_v3,
    read_token,
)
from pyetcd.config.flags import (
    DEFAULT_CLIENT_URLS,
    DEFAULT_NAME,
    FLAGS,
    LEGACY_CLIENT_URL,
    LEGACY_PEER_URL,
    Kind,
)
from pyetcd.config.logging import read_log_outputs, read_log_rotation, read_package_levels
from pyetcd.config.root_password import RootPassword, find_root_password
from pyetcd.config.security import IN_MEMORY, JwtConfig, read_jwt, read_tls_files

# The longest election timeout allowed. A larger value was probably given in the wrong unit.
MAX_ELECTION_MILLISECONDS: Final = 50_000
# The minimum number of heartbeats per election timeout. With fewer, a single lost heartbeat could
# trigger an election.
MIN_HEARTBEATS_PER_ELECTION: Final = 5
# The minimum connection budget, as a multiple of --max-request-bytes
_CONNECTION_QUOTA_REQUESTS: Final = 16
# The form of the token that every release of `pyetcd init` generates
_INIT_TOKEN: Final = re.compile("pyetcd-[0-9a-f]{16}")
# The storage quota that applies if --quota-backend-bytes is 0
DEFAULT_QUOTA_BYTES: Final = 2 * 1024**3
# The cap on --max-request-bytes, needed because snapshots and peer messages cannot split a write
MAX_REQUEST_BYTES: Final = 60 * 1024**2
DEFAULT_HISTORY_BYTES: Final = 512 * 1024**2
DEFAULT_TOKEN_SECONDS: Final = 300
# The minimum interval between progress notifications. A shorter interval could flood clients.
MIN_PROGRESS_SECONDS: Final = 0.1
# Characters forbidden in member names. They are listed explicitly because `str.isprintable` would
# reject valid names in some languages.
_NOT_IN_NAME: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
# Wildcard hosts, which bind to all of the machine's addresses
_WILDCARDS: Final = ("", "0.0.0.0", "::")


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyConfig:
    enabled: bool
    # Whether to forward only GET requests
    readonly: bool
    # How long a member is avoided after a failure
    failure_wait_seconds: float
    # The interval between refreshes of the member list
    refresh_seconds: float
    # Timeouts for requests to members; 0 means no limit.
    dial_timeout_seconds: float
    write_timeout_seconds: float
    read_timeout_seconds: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The validated configuration of a member or proxy, as returned by `parse`.

    Invariants:
    1. All URLs are canonical. Each tuple of URLs is sorted, and not empty except where noted.
    2. heartbeat_milliseconds > 0, and election_milliseconds is at least five times as long.
    3. If a port uses https, its certificate and key are set.
    """

    name: str
    data_dir: Path
    # The WAL directory, or None if it is inside data_dir
    dedicated_wal_dir: Path | None
    # The number of log entries between snapshots, always positive
    snapshot_count: int
    # The number of log entries kept in memory after a snapshot
    catch_up_entries: int
    heartbeat_milliseconds: int
    election_milliseconds: int
    listen_peer_urls: Urls
    listen_client_urls: Urls
    # URLs that serve only metrics and health checks; may be empty
    listen_metrics_urls: Urls
    # The legacy URLs that no flag asks for, and those of them that are unused because they are busy
    optional_urls: frozenset[str] = frozenset()
    skipped_urls: frozenset[str] = frozenset()
    # How many snapshots and WAL files to keep; 0 keeps all.
    max_snapshots: int
    max_wals: int
    # The backup settings, or None if `--backup-dir` is not set
    backups: BackupConfig | None = None
    # The origins that may make cross-origin (CORS) requests; "*" allows all.
    cors: frozenset[str]
    # Host names that clients may use without TLS. An empty set or "*" allows all.
    host_whitelist: frozenset[str]

    initial_advertise_peer_urls: Urls
    advertise_client_urls: Urls
    initial_cluster: UrlsMap
    # How a member with an empty data directory starts: "new", "existing" or "auto"
    initial_cluster_state: str
    initial_cluster_token: str
    # What to do if no member has data but backups exist: "wait", "restore" or "ignore"
    if_backups_exist: str = "wait"
    strict_reconfig_check: bool
    max_learners: int
    leader_priority: int
    # If either of these is set, discovery replaces `initial_cluster`.
    discovery_url: str
    discovery_srv: str
    # The suffix after etcd-server in the SRV record names; usually empty
    discovery_srv_name: str
    # The v3 discovery settings, or None if `--discovery-endpoints` is not set
    discovery_v3: DiscoveryV3 | None
    # The URL of the HTTP proxy used to reach the discovery service, or "" if there is none
    discovery_proxy: str
    # Whether to run as a proxy instead of exiting if the discovered cluster is already full
    falls_back_to_proxy: bool
    proxy: ProxyConfig
    force_new_cluster: bool
    force_bump: BumpOption

    enable_v2: bool
    # The mode of the web UI: "off", "read" or "edit"
    ui: str
    # Limits on v3 API requests
    max_request_bytes: int
    max_txn_operations: int
    # The storage quota. A negative value means no limit.
    quota_bytes: int
    connection_quota_bytes: int
    # How much history to retain, if the history budget allows. At most one of the three is nonzero.
    history_bytes: int
    history_revisions: int
    history_seconds: float
    # The interval between progress notifications on an idle watch
    watch_progress_seconds: float
    # The thresholds for logging a slow request and a slow apply
    slow_request_seconds: float
    slow_apply_seconds: float
    # The JWT settings, or None if simple tokens are used
    jwt: JwtConfig | None
    token_seconds: int
    bcrypt_cost: int
    # The root password if this start creates a cluster, or None to create it without authentication
    root_password: RootPassword | None = None
    # How many bytes of the latest writes the history keeps beyond an hour, or 0 for all that fit
    recent_history_bytes: int = 0

    client_tls: TlsFiles
    peer_tls: TlsFiles

    # Log levels by etcd package name, for `logs.setup`; "*" means all other packages.
    log_package_levels: Mapping[str, int]
    # The log destinations: "stderr", "stdout", the journal or file paths
    log_outputs: tuple[str, ...]
    log_as_json: bool
    log_rotation: Rotation | None
    # The audit log's settings, or None if `--audit-log` is not set
    audit: AuditConfig | None = None

    # The names of the flags that were set explicitly
    explicit: frozenset[str]
    # Messages to log once logging has been configured
    notes: tuple[Note, ...]
    # Whether the storage and connection quotas were explicitly set to a nonzero value. A container
    # memory limit can lower an explicit storage quota, but not an explicit connection quota. The
    # machine's memory lowers neither.
    is_quota_given: bool = False
    is_connection_quota_given: bool = False
    takes_over_data_dir: bool = False

    @property
    def expects_auth(self) -> bool:
        """Whether a root password is configured, which says that the cluster must not be open."""
        return self.root_password is not None and not self.root_password.is_empty

    @property
    def min_connection_quota_bytes(self) -> int:
        """The smallest connection budget that always has room for the largest request."""
        return _CONNECTION_QUOTA_REQUESTS * self.max_request_bytes

    @property
    def is_in_memory(self) -> bool:
        """Whether the member keeps its data in memory rather than in `data_dir`."""
        return str(self.data_dir) == IN_MEMORY

    @property
    def is_from_init(self) -> bool:
        """Whether `pyetcd init` has created the cluster, so that a folder describes its members."""
        return _INIT_TOKEN.fullmatch(self.initial_cluster_token) is not None

    @property
    def member_dir(self) -> Path:
        """The directory for the WAL and the snapshots."""
        return self.data_dir / "member"

    @property
    def wal_dir(self) -> Path:
        return self.dedicated_wal_dir or self.member_dir / "wal"

    @property
    def election_ticks(self) -> int:
        return self.election_milliseconds // self.heartbeat_milliseconds

    @property
    def request_timeout_seconds(self) -> float:
        """The request timeout: 5 s for disk and queueing, plus two election timeouts."""
        return 5 + 2 * self.election_ticks * self.heartbeat_milliseconds / 1000

    @property
    def limits(self) -> dict[str, int]:
        """The limits that etcd logs at startup, keyed by flag name."""
        return {
            "snapshot-catchup-entries": self.catch_up_entries,
            "quota-backend-bytes": self.quota_bytes,
            "max-request-bytes": self.max_request_bytes,
        }

    def with_absolute_paths(self) -> Config:
        """Make all paths absolute, because a host program may change its working directory."""
        data_dir = self.data_dir if self.is_in_memory else self.data_dir.absolute()
        backups, wal_dir = self.backups, self.dedicated_wal_dir
        if backups is not None and isinstance(backups.directory, Path):
            backups = backups._replace(directory=backups.directory.absolute())
        audit = self.audit
        if audit is not None and audit.output not in (*STREAMS, JOURNAL):
            audit = audit._replace(output=str(Path(audit.output).absolute()))
        return replace(
            self,
            data_dir=data_dir,
            dedicated_wal_dir=wal_dir and wal_dir.absolute(),
            backups=backups,
            audit=audit,
            client_tls=self.client_tls.with_absolute_paths(),
            peer_tls=self.peer_tls.with_absolute_paths(),
        )

    def start_lines(self, *, initial: bool) -> list[str]:
        """Return the settings for the debug log. `initial` means that the member has no WAL yet."""
        lines = [f"name = {self.name}", f"member dir = {self.member_dir}"]
        if self.dedicated_wal_dir is not None:
            lines.append(f"dedicated WAL dir = {self.dedicated_wal_dir}")
        lines.append(f"heartbeat = {self.heartbeat_milliseconds}ms")
        lines.append(f"election = {self.election_ticks * self.heartbeat_milliseconds}ms")
        lines.append(f"snapshot count = {self.snapshot_count}")
        lines.append(f"advertise client URLs = {','.join(self.advertise_client_urls)}")
        if initial:
            peer_urls = ",".join(self.initial_advertise_peer_urls)
            lines.append(f"initial advertise peer URLs = {peer_urls}")
            lines.append(f"initial cluster = {format_urls_map(self.initial_cluster)}")
        return lines


def parse(argv: Sequence[str], environ: Mapping[str, str]) -> Config:
    """Parse and validate the flags in `argv` (without the program name) and the environment.

    Raises ConfigError for invalid input, and ShowAndExit for `--help` and `--version`.
    """
    config = config_from(read(argv, environ), environ)
    check_s3_support(config.backups)
    return config


def config_from(settings: Settings, environ: Mapping[str, str]) -> Config:
    """Validate the settings of a member that may run on another machine. Raises ConfigError."""
    check_discovery(settings)
    settings.check_support()
    _check_times(settings)
    name = settings.text("name") or DEFAULT_NAME
    _check_name(name)
    listen_peer_urls = _urls(settings, "listen-peer-urls", "peer-bind-addr", "peer-addr")
    listen_client_urls = _urls(settings, "listen-client-urls", "bind-addr", "addr")
    http_urls = settings.urls("listen-client-http-urls")
    listen_client_urls = tuple(sorted({*listen_client_urls, *http_urls}))
    listen_metrics_urls = tuple(dict.fromkeys(settings.urls("listen-metrics-urls")))
    _check_listeners(listen_peer_urls, listen_client_urls, listen_metrics_urls)
    data_dir = _data_dir(settings, name)
    client_tls = read_tls_files(
        settings, listen_client_urls, "", data_dir, metrics_urls=listen_metrics_urls
    )
    peer_tls = read_tls_files(settings, listen_peer_urls, "peer-", data_dir)
    history_bytes, history_revisions, history_seconds = _history(settings)
    request_bytes = _max_request_bytes(settings)
    return Config(
        name=name,
        data_dir=data_dir,
        dedicated_wal_dir=_path(text) if (text := settings.text("wal-dir")) else None,
        snapshot_count=_snapshot_count(settings),
        catch_up_entries=settings.number(
            settings.newer("snapshot-catchup-entries", "experimental-snapshot-catchup-entries")
        ),
        heartbeat_milliseconds=settings.number("heartbeat-interval"),
        election_milliseconds=settings.number("election-timeout"),
        listen_peer_urls=listen_peer_urls,
        listen_client_urls=listen_client_urls,
        listen_metrics_urls=listen_metrics_urls,
        optional_urls=_optional_urls(settings, name),
        max_snapshots=settings.number("max-snapshots"),
        max_wals=settings.number("max-wals"),
        backups=read_backups(settings, data_dir),
        cors=frozenset(map(_origin, settings.words("cors"))),
        host_whitelist=settings.words("host-whitelist"),
        initial_advertise_peer_urls=_urls(settings, "initial-advertise-peer-urls", "peer-addr"),
        advertise_client_urls=_advertise_client_urls(settings),
        initial_cluster=_initial_cluster(settings, name),
        initial_cluster_state=settings.text("initial-cluster-state"),
        initial_cluster_token=read_token(settings),
        if_backups_exist=_if_backups_exist(settings),
        strict_reconfig_check=settings.switch("strict-reconfig-check"),
        max_learners=settings.number("max-learners"),
        leader_priority=settings.number("leader-priority"),
        discovery_url=settings.text("discovery"),
        discovery_srv=settings.text("discovery-srv"),
        discovery_srv_name=settings.text("discovery-srv-name"),
        discovery_v3=read_discovery_v3(settings),
        discovery_proxy=read_discovery_proxy(settings),
        falls_back_to_proxy=settings.text("discovery-fallback") == "proxy",
        proxy=_proxy(settings),
        takes_over_data_dir=settings.switch("take-over-data-dir"),
        force_new_cluster=settings.switch("force-new-cluster"),
        force_bump=_force_bump(settings),
        enable_v2=settings.switch("enable-v2"),
        ui=settings.text("ui"),
        max_request_bytes=request_bytes,
        max_txn_operations=settings.number("max-txn-ops"),
        quota_bytes=settings.number("quota-backend-bytes") or DEFAULT_QUOTA_BYTES,
        connection_quota_bytes=_connection_quota_bytes(settings, request_bytes),
        is_quota_given=_is_given(settings, "quota-backend-bytes"),
        is_connection_quota_given=_is_given(settings, "quota-connection-bytes"),
        history_bytes=history_bytes,
        history_revisions=history_revisions,
        history_seconds=history_seconds,
        recent_history_bytes=settings.number("auto-compaction-bytes") if history_bytes else 0,
        watch_progress_seconds=max(
            _seconds_or_default(settings, "watch-progress-notify-interval"), MIN_PROGRESS_SECONDS
        ),
        slow_request_seconds=_seconds_or_default(settings, "warning-unary-request-duration"),
        slow_apply_seconds=settings.seconds(
            settings.newer("warning-apply-duration", "experimental-warning-apply-duration")
        ),
        jwt=read_jwt(settings),
        # As in etcd, 0 selects the default.
        token_seconds=settings.number("auth-token-ttl") or DEFAULT_TOKEN_SECONDS,
        bcrypt_cost=_bcrypt_cost(settings),
        root_password=find_root_password(settings, environ),
        client_tls=client_tls,
        peer_tls=peer_tls,
        log_package_levels=read_package_levels(settings),
        log_outputs=read_log_outputs(settings),
        log_as_json=settings.text("log-format") == "json",
        log_rotation=read_log_rotation(settings),
        audit=read_audit(settings, data_dir),
        explicit=frozenset(settings.explicit),
        notes=tuple(settings.notes),
    )


def _check_name(name: str) -> None:
    if name.endswith("\r"):
        raise ConfigError(f'--name "{name}" {ENDS_WITH_CR}')
    if "," in name or "=" in name:
        raise ConfigError(f'--name "{name}" must be a word without commas and equals signs')
    if _NOT_IN_NAME.search(name):
        raise ConfigError(f'--name "{name}" must be valid UTF-8 without control characters')


def _proxy(settings: Settings) -> ProxyConfig:
    return ProxyConfig(
        enabled=settings.text("proxy") != "off",
        readonly=settings.text("proxy") == "readonly",
        failure_wait_seconds=settings.number("proxy-failure-wait") / 1000,
        refresh_seconds=settings.number("proxy-refresh-interval") / 1000,
        dial_timeout_seconds=settings.number("proxy-dial-timeout") / 1000,
        write_timeout_seconds=settings.number("proxy-write-timeout") / 1000,
        read_timeout_seconds=settings.number("proxy-read-timeout") / 1000,
    )


def _history(settings: Settings) -> tuple[int, int, float]:
    """Return the v3 history limit as (bytes, revisions, seconds). At most one is nonzero."""
    text = settings.text("auto-compaction-retention").strip()
    if not text:
        return DEFAULT_HISTORY_BYTES, 0, 0
    try:
        if settings.text("auto-compaction-mode") == "revision":
            if text.isdecimal():
                # Unlike other numbers, etcd reads this one as decimal even after a leading zero.
                return 0, parse_number(text.lstrip("0") or "0"), 0
            # etcd converts a duration to nanoseconds and uses that as the number of revisions.
            revisions = round(parse_seconds(text) * 1e9)
            settings.warn(
                f"--auto-compaction-retention {text} keeps {revisions} revisions, because"
                " --auto-compaction-mode is revision; set it to periodic to retain that much time"
            )
            return 0, revisions, 0
        # As in etcd, a number without a unit means hours.
        return 0, 0, parse_seconds(f"{text}h" if text.isdecimal() else text)
    except ValueError as error:
        raise ConfigError(f"--auto-compaction-retention {text}: {error}") from None


def _bcrypt_cost(settings: Settings) -> int:
    cost = settings.number("bcrypt-cost")
    if 4 <= cost <= 31:  # the range that bcrypt supports
        return cost
    default = FLAGS["bcrypt-cost"].default
    settings.warn(f"--bcrypt-cost {cost}: using {default} instead; expected a number from 4 to 31")
    return int(default)


def _max_request_bytes(settings: Settings) -> int:
    given = settings.number("max-request-bytes")
    size = min(given, MAX_REQUEST_BYTES) or int(FLAGS["max-request-bytes"].default)
    if size != given:
        settings.warn(
            f"--max-request-bytes {given}: writes above {size} bytes are rejected; expected a"
            f" number from 1 to {MAX_REQUEST_BYTES}"
        )
    return size


def _is_given(settings: Settings, name: str) -> bool:
    return name in settings.explicit and settings.number(name) != 0


def _connection_quota_bytes(settings: Settings, request_bytes: int) -> int:
    """Return the connection budget, raised if necessary to fit the largest request."""
    name = "quota-connection-bytes"
    default, least = int(FLAGS[name].default), _CONNECTION_QUOTA_REQUESTS * request_bytes
    given = settings.number(name) or default
    if given < least and given != default:
        settings.warn(
            f"--{name}={given} is too small for requests of {request_bytes} bytes; using {least}"
        )
    return max(given, least)


def _seconds_or_default(settings: Settings, name: str) -> float:
    """Return a duration flag or its `experimental-` alias. As in etcd, 0 selects the default."""
    seconds = settings.seconds(settings.newer(name, f"experimental-{name}"))
    return seconds or parse_seconds(FLAGS[name].default)


def _check_times(settings: Settings) -> None:
    heartbeat = settings.number("heartbeat-interval")
    election = settings.number("election-timeout")
    if heartbeat == 0:
        raise ConfigError("--heartbeat-interval[0ms] must be at least 1ms; the default is 100")
    if MIN_HEARTBEATS_PER_ELECTION * heartbeat > election:
        raise ConfigError(
            f"--election-timeout[{election}ms] should be at least as 5 times as"
            f" --heartbeat-interval[{heartbeat}ms]; {_time_advice(heartbeat, election)}"
        )
    if election > MAX_ELECTION_MILLISECONDS:
        raise ConfigError(
            f"--election-timeout[{election}ms] is too long, and should be set less than"
            f" {MAX_ELECTION_MILLISECONDS}ms"
        )


def _time_advice(heartbeat: int, election: int) -> str:
    """Suggest a longer election timeout or, if that would exceed the cap, a shorter heartbeat."""
    least = MIN_HEARTBEATS_PER_ELECTION * heartbeat
    if least <= MAX_ELECTION_MILLISECONDS:
        return f"set --election-timeout {least} or more"
    most = max(1, min(election, MAX_ELECTION_MILLISECONDS) // MIN_HEARTBEATS_PER_ELECTION)
    return f"set --heartbeat-interval {most} or less"


def _urls(settings: Settings, name: str, old: str, bind_default: str = "") -> Urls:
    """Return the URLs from the flag `name`, or from its deprecated etcd 0.4 equivalent, `old`.

    `bind_default` names the deprecated flag for the advertised address. If only that flag is set,
    the member listens on all interfaces at the advertised port, as in etcd.
    """
    if settings.text(old):
        if name in settings.explicit:
            raise ConfigError(f"Set only one of flags --{name} and --{old}")
        return parse_urls([f"http://{settings.text(old)}"])
    if name not in settings.explicit and bind_default and settings.text(bind_default):
        port = settings.text(bind_default).rpartition(":")[2]
        return parse_urls([f"http://[::]:{port}"])
    return settings.urls(name)


def _advertise_client_urls(settings: Settings) -> Urls:
    urls = _urls(settings, "advertise-client-urls", "addr")
    is_given = "advertise-client-urls" in settings.explicit or settings.text("addr")
    # The flag is optional for a proxy, and for a member that discovery may turn into a proxy.
    falls_back = settings.text("discovery") and settings.text("discovery-fallback") == "proxy"
    may_be_proxy = falls_back or settings.text("proxy") != "off"
    if settings.is_file and not is_given:
        settings.warn(
            f"the member list tells clients to use {','.join(urls)}; set advertise-client-urls in"
            " the file"
        )
    elif "listen-client-urls" in settings.explicit and not is_given and not may_be_proxy:
        example = settings.urls("listen-client-urls")[0]
        if address(example)[0] in _WILDCARDS:
            example = parse_url_list(DEFAULT_CLIENT_URLS)[0]
        raise ConfigError(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly; set"
            f" --advertise-client-urls to the URL that clients use, such as {example}"
        )
    contradiction = two_schemes(settings.urls("listen-client-urls"), urls)
    if contradiction is not None:
        settings.warn(
            "--listen-client-urls {} and --advertise-client-urls {} have the same address but"
            " different schemes. Clients that use the member list cannot connect; use the same URL"
            " for both".format(*contradiction)
        )
    return urls


def _optional_urls(settings: Settings, name: str) -> frozenset[str]:
    """Return the default legacy URLs whose ports none of this member's flags mention."""
    flags = [flag for flag in settings.explicit if FLAGS[flag].kind is Kind.URLS]
    urls = [url for flag in flags for url in settings.urls(flag)]
    if _lists_members(settings):
        urls += _initial_cluster(settings, name).get(name, ())
    ports = {address(url)[1] for url in urls}
    legacy = LEGACY_CLIENT_URL, LEGACY_PEER_URL
    return frozenset(url for url in legacy if address(url)[1] not in ports)


def _check_listeners(peer_urls: Urls, client_urls: Urls, metrics_urls: Urls) -> None:
    """Reject two listeners on the same address with a clearer error than `bind` would give."""
    seen: dict[tuple[str, int], tuple[str, bool]] = {}
    for name, urls in (
        ("listen-peer-urls", peer_urls),
        ("listen-client-urls", client_urls),
        ("listen-metrics-urls", metrics_urls),
    ):
        for url in urls:
            host, port = address(url)
            host_port = ("" if host in _WILDCARDS else host, port)
            # One client port can serve both http and https. The URLs are sorted, so the https URL
            # is always the second of such a pair.
            is_second_scheme = seen.get(host_port) == (name, False) and is_secure(url)
            if host_port in seen and (port != 0 or is_unix(url)):  # Port 0 picks a free port.
                if not is_second_scheme or name == "listen-peer-urls":
                    raise ConfigError(f"--{name} {url}: duplicate address; use a different port")
            seen[host_port] = name, is_secure(url)


def _if_backups_exist(settings: Settings) -> str:
    policy = settings.text("if-backups-exist")
    if policy == "restore" and settings.text("initial-cluster-state") == "new":
        # With `new`, the members would bootstrap an empty cluster instead of restoring.
        raise ConfigError("--if-backups-exist=restore requires --initial-cluster-state=auto")
    return policy


def _force_bump(settings: Settings) -> BumpOption:
    name = "force-new-cluster-bump-revision"
    text = settings.text(name)
    try:
        option = parse_bump(text)
    except ValueError as error:
        raise ConfigError(f'invalid value "{text}" for --{name}: {error}') from None
    if text and option == DEFAULT_BUMP:
        raise ConfigError(
            f"--{name}={text} would reuse the revisions of lost writes; set a positive number"
        )
    return option


def _lists_members(settings: Settings) -> bool:
    """Return whether --initial-cluster is set. As in etcd, its default value counts as unset."""
    return settings.text("initial-cluster").strip() not in ("", FLAGS["initial-cluster"].default)


def _initial_cluster(settings: Settings, name: str) -> UrlsMap:
    text = settings.text("initial-cluster")
    # With discovery, list only this member for now; `pyetcd.member` finds the others later.
    if not _lists_members(settings) or any(map(settings.text, DISCOVERY_FLAGS)):
        return {name: _urls(settings, "initial-advertise-peer-urls", "peer-addr")}
    try:
        return parse_urls_map(without_slashes(text))
    except UrlError as error:
        raise ConfigError(
            f"error setting up initial cluster: {error}; set --initial-cluster"
            f" {name}={settings.urls('initial-advertise-peer-urls')[0]}"
        ) from None


def _data_dir(settings: Settings, name: str) -> Path:
    text = settings.text("data-dir")
    if text == IN_MEMORY:
        for other, off in (("wal-dir", ""), ("proxy", "off")):
            if settings.text(other) != off:
                raise ConfigError(
                    f"--data-dir {IN_MEMORY} keeps no files, but --{other} needs them; remove one"
                    " of these flags"
                )
        settings.warn(f"--data-dir {IN_MEMORY} loses all data when this member stops")
    if text:
        return _path(text)
    line = f"no data-dir provided, using default data-dir ./{name}.etcd"
    settings.note(logging.DEBUG, line, logger="pyetcd.cli")
    return Path(f"{name}.etcd")


def _path(text: str) -> Path:
    """Normalize a path, because the OS cannot resolve `dir/..` unless `dir` exists."""
    return Path(os.path.normpath(text))


def _snapshot_count(settings: Settings) -> int:
    count = settings.number("snapshot-count")
    if count == 0:
        count = int(FLAGS["snapshot-count"].default)
        settings.note(
            logging.INFO, f"set snapshot count to default {count}", logger="pyetcd.server"
        )
    return count


def _origin(text: str) -> str:
    """Return an origin as browsers send it: lowercase, without a path or the default port."""
    try:
        parts = urlsplit(text.lower())
    except ValueError as error:
        raise ConfigError(
            f"--cors {text}: {error}; expected an origin such as https://a.example"
        ) from None
    if not parts.netloc:
        return text
    usual = {"http": ":80", "https": ":443"}.get(parts.scheme, "")
    return f"{parts.scheme}://{parts.netloc.removesuffix(usual)}"
