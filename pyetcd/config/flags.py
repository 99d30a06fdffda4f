"""The table of pyetcd's own flags and etcd's flags (2.3.8 to 3.7), with their support levels.

The parser, the environment variables, `--help-all` and the manual's list of flags are all derived
from this table. `pyetcd.config.config` holds the rules that involve several flags.

A flag that protects data or connections is either implemented or rejected. Other flags that do not
apply to pyetcd are accepted with a warning.
"""

import re
from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

DEFAULT_NAME: Final = "default"
# The ports of etcd 0.4, which the oldest guides use
LEGACY_PEER_URL: Final = "http://localhost:7001"
LEGACY_CLIENT_URL: Final = "http://localhost:4001"
DEFAULT_PEER_URLS: Final = f"http://localhost:2380,{LEGACY_PEER_URL}"
DEFAULT_CLIENT_URLS: Final = f"http://localhost:2379,{LEGACY_CLIENT_URL}"
# The --initial-cluster-state value that lets an empty member rejoin its cluster automatically
AUTO: Final = "auto"
ROOT_PASSWORD_FLAG: Final = "initial-root-password-file"
# The variables of Bitnami's image, which provide the same password but correspond to no flag
ROOT_PASSWORD_VARIABLE: Final = "ETCD_ROOT_PASSWORD"
ROOT_PASSWORD_FILE_VARIABLE: Final = "ETCD_ROOT_PASSWORD_FILE"


class Kind(Enum):
    """The type of a flag's value."""

    TEXT = auto()
    NUMBER = auto()
    # A number, where a negative value means no limit
    LIMIT = auto()
    # A duration with a unit, such as 10m
    DURATION = auto()
    SWITCH = auto()
    # Comma-separated URLs, which may include unix sockets
    URLS = auto()
    # A comma-separated list. Repeating the flag appends to it.
    WORDS = auto()
    # One of `Flag.choices`.
    CHOICE = auto()
    # An address in the form IP:PORT
    ADDRESS = auto()
    # An obsolete flag that needs no value and is ignored with a warning
    IGNORED = auto()


class Support(Enum):
    """What pyetcd does with a flag."""

    WORKS = "works"
    # Accepted with a warning.
    NO_EFFECT = "has no effect"
    # Only the default value is accepted.
    NEVER = "is not supported"


class Flag(NamedTuple):
    # The name without leading dashes
    name: str
    kind: Kind
    # The default as a user would type it, or "" if there is none
    default: str
    # Help text that explains the value, its unit and its effects. For an unsupported flag, it gives
    # the reason or an alternative. It starts in lowercase and has no final period.
    about: str
    support: Support = Support.WORKS
    choices: tuple[str, ...] = ()
    # The unit of a NUMBER or LIMIT. If it is set, values such as 64MiB or 5s are also accepted.
    unit: str = ""

    @property
    def environment(self) -> str:
        """The environment variable that sets this flag; "" if there is none."""
        if self.name == "version":
            return ""  # Container images already use ETCD_VERSION for their own version.
        return "ETCD_" + self.name.upper().replace("-", "_")

    @property
    def is_switch(self) -> bool:
        """Whether the flag's value is optional. If given, the value must follow an equals sign."""
        return self.kind in (Kind.SWITCH, Kind.IGNORED)

    @property
    def description(self) -> str:
        """The description shown in the help and in docs/reference/configuration.md."""
        match self.support:
            case Support.WORKS:
                return f"{self.about[0].upper()}{self.about[1:]}."
            case Support.NO_EFFECT:
                return f"No effect: {self.about}."
            case Support.NEVER:
                return f"Not supported: {self.about}."


class Section(NamedTuple):
    title: str
    flags: tuple[Flag, ...]
    about: str = ""
    # Whether `--help-all` lists this section. If false, only the documentation does.
    in_help: bool = True


def read_rows(text: str) -> tuple[Flag, ...]:
    """Parse flag definitions in the format of the tables below.

    An unindented line gives a flag's name, kind and default value, and the indented lines after it
    become `Flag.about`. A CHOICE flag lists its choices in place of the kind, such as `read|edit`.
    A number's unit follows its kind: `NUMBER/bytes`, `/milliseconds`, `/seconds` or `/years`.
    """
    rows = []
    for part in re.split(r"\n(?=\S)", text.strip()):
        head, *about = part.split("\n")
        name, kind, default = f"{head} ".split(" ")[:3]
        kind, _, unit = kind.partition("/")
        choices = tuple(kind.split("|")) if "|" in kind else ()
        kind = "CHOICE" if choices else kind
        lines = " ".join(map(str.strip, about))
        rows.append(Flag(name, Kind[kind], default, lines, choices=choices, unit=unit))
    return tuple(rows)


_MEMBER = read_rows(f"""
name TEXT {DEFAULT_NAME}
    name of this member, which must be unique in the cluster
data-dir TEXT
    directory for this member's data (default: NAME.etcd), or "memory:" to keep the data only until
    the member stops
wal-dir TEXT
    separate directory for the write-ahead log (WAL), for example on a faster disk
take-over-data-dir SWITCH false
    if the data directory belongs to a stopped single-member etcd, convert it and keep the original
    in its subdirectory etcd-original
snapshot-count NUMBER 10000
    number of log entries between snapshots. A lower value shortens restarts but increases disk
    writes. The log must also reach about a third of the size of the data and history and, unless
    this flag is set, 16 MiB. With a memory limit, a snapshot is saved before replaying the log
    would exceed that limit
snapshot-catchup-entries NUMBER 5000
    number of log entries, up to 16 MiB, kept in memory after a snapshot so that slow followers can
    catch up
experimental-snapshot-catchup-entries NUMBER 5000
    deprecated alias for --snapshot-catchup-entries
heartbeat-interval NUMBER/milliseconds 100
    interval between the leader's heartbeats, in milliseconds. Use at least the round-trip time
    between members, and the same value on all of them
election-timeout NUMBER/milliseconds 1000
    time without a heartbeat before a member starts an election, in milliseconds, from five
    heartbeat intervals to 50000. Low values let brief network delays trigger elections
listen-peer-urls URLS {DEFAULT_PEER_URLS}
    URLs to listen on for peer traffic. Use the host 0.0.0.0 for all interfaces, or unix://PATH for
    a Unix socket
listen-client-urls URLS {DEFAULT_CLIENT_URLS}
    URLs to listen on for client traffic: http, https, unix://PATH, or unixs://PATH for a socket
    with TLS. One port can serve both http and https
listen-client-http-urls URLS
    additional URLs to listen on for client traffic
listen-metrics-urls URLS
    additional URLs that serve only metrics and health checks, for example without TLS
max-snapshots NUMBER 5
    number of snapshots to keep; 0 keeps all. Unless this flag or --max-wals is set, old snapshots
    are kept only up to a total of 128 MiB
max-wals NUMBER 5
    number of WAL files to keep; 0 keeps all
backup-dir TEXT
    existing directory, or s3://bucket/prefix, for scheduled and continuous backups. If several
    members share it, only one saves each backup
backup-interval DURATION 1h
    interval between full backups to --backup-dir
backup-changes-interval DURATION 3s
    how often changes are shipped to --backup-dir between full backups; 0 disables continuous backup
backup-s3-encryption |AES256|aws:kms|aws:kms:dsse
    server-side encryption to request for each upload to S3, instead of the bucket's default
backup-s3-kms-key TEXT
    ID, alias or ARN of the KMS key that encrypts the backups in S3. Implies aws:kms
max-backups NUMBER 24
    number of recent full backups to keep, with their changes; 0 keeps everything
max-daily-backups NUMBER 7
    number of daily backups (each day's last) to keep in addition
max-weekly-backups NUMBER 4
    number of weekly backups (each week's last) to keep in addition
cors TEXT
    comma-separated origins allowed to make cross-origin (CORS) requests; * allows all
host-whitelist TEXT *
    comma-separated host names accepted in requests without TLS; * allows all, except that browsers
    must use an IP address, a member's name or a listed one, as a defence against DNS rebinding
""")

_CLUSTERING = read_rows(f"""
initial-advertise-peer-urls URLS {DEFAULT_PEER_URLS}
    URLs at which other members reach this one. They must match its entry in --initial-cluster
initial-cluster TEXT {DEFAULT_NAME}=http://localhost:2380,{DEFAULT_NAME}=http://localhost:7001
    all members of the cluster, as NAME=URL,NAME=URL. Ignored after the first start, except with
    --initial-cluster-state=auto, which requires it to be kept up to date
initial-cluster-state new|existing|auto new
    what to do with an empty data directory: "new" bootstraps a cluster, "existing" joins one, and
    "auto" rejoins the member's cluster, or bootstraps one if all members are new
initial-cluster-token TEXT etcd-cluster
    unique name, shared by all members, from which the cluster and member IDs are derived. Ignored
    after the first start, except with --initial-cluster-state=auto
if-backups-exist wait|restore|ignore wait
    what to do if all members are empty but --backup-dir has backups: "wait" for an operator,
    "restore" the newest (requires --initial-cluster-state=auto), or "ignore" them and start empty;
    a missing --backup-dir counts as empty, unless this flag is set
advertise-client-urls URLS {DEFAULT_CLIENT_URLS}
    URLs at which clients reach this member
discovery TEXT
    discovery service URL for bootstrapping a cluster without --initial-cluster
discovery-fallback exit|proxy proxy
    what to do if the discovered cluster is already full: "proxy" or "exit"
discovery-proxy TEXT
    URL of an HTTP proxy for requests to the discovery service
discovery-srv TEXT
    DNS domain whose _etcd-server-ssl._tcp and _etcd-server._tcp SRV records list the members,
    instead of --initial-cluster
discovery-srv-name TEXT
    suffix for the SRV service name; for example, x selects _etcd-server-x._tcp
discovery-endpoints TEXT
    client URLs of another cluster to use for v3 discovery instead of --initial-cluster. Requires
    --discovery-token
discovery-token TEXT
    name of the new cluster at --discovery-endpoints, where the key
    /_etcd/registry/TOKEN/_config/size must hold the number of members
discovery-user TEXT
    user for --discovery-endpoints, as NAME or NAME:PASSWORD
discovery-password TEXT
    password for --discovery-user
discovery-cacert TEXT
    trusted CA certificates for --discovery-endpoints
discovery-cert TEXT
    client certificate for --discovery-endpoints
discovery-key TEXT
    private key for --discovery-cert
discovery-insecure-transport SWITCH true
    use http for discovery endpoints that have no scheme
discovery-insecure-skip-tls-verify SWITCH false
    do not verify the certificates of --discovery-endpoints; for testing only
strict-reconfig-check SWITCH true
    reject membership changes that would leave the running members without a quorum
max-learners NUMBER 1
    maximum number of learners (non-voting members)
leader-priority NUMBER 0
    preference for this member as leader. Leadership moves to the healthy, caught-up member with the
    highest value
""")

_PROXY = read_rows("""
proxy off|readonly|on off
    run as a proxy instead of a member: "on" forwards all requests, and "readonly" only GET requests
proxy-failure-wait NUMBER/milliseconds 5000
    how long the proxy avoids a member after a failure, in milliseconds
proxy-refresh-interval NUMBER/milliseconds 30000
    interval between refreshes of the proxy's member list, in milliseconds
proxy-dial-timeout NUMBER/milliseconds 1000
    timeout for connecting to a member, in milliseconds; 0 disables it
proxy-write-timeout NUMBER/milliseconds 5000
    timeout for sending each part of a request to a member, in milliseconds; 0 disables it
proxy-read-timeout NUMBER/milliseconds 0
    timeout for receiving the next part of a response or the next watch event, in milliseconds; 0
    disables it
""")

_SECURITY = read_rows("""
ca-file TEXT
    deprecated alias for --trusted-ca-file together with --client-cert-auth
cert-file TEXT
    server certificate for https client URLs, in PEM format
key-file TEXT
    private key for the certificate, without a passphrase
client-cert-auth SWITCH false
    require client certificates signed by a CA in --trusted-ca-file (mTLS). The certificate's common
    name is used as the v3 user name
trusted-ca-file TEXT
    trusted CA certificates. Connections without a certificate from one of these CAs are rejected
client-crl-file TEXT
    certificate revocation list (CRL), in PEM or DER format
client-cert-allowed-cn TEXT
    comma-separated common names (CN) to accept in certificates
client-cert-allowed-hostname TEXT
    comma-separated host names; a certificate is accepted only if it is valid for one of them
peer-ca-file TEXT
    deprecated alias for --peer-trusted-ca-file together with --peer-client-cert-auth
peer-cert-file TEXT
    server and client certificate for connections between members, in PEM format
peer-key-file TEXT
    private key for the certificate, without a passphrase
peer-client-cert-auth SWITCH false
    require other members to present a certificate signed by a CA in --peer-trusted-ca-file (mTLS).
    If neither flag is set, anyone who can reach the peer port can change all data
peer-trusted-ca-file TEXT
    trusted CA certificates. Connections without a certificate from one of these CAs are rejected
peer-client-cert-file TEXT
    client certificate for outgoing connections to other members, instead of --peer-cert-file
peer-client-key-file TEXT
    private key for --peer-client-cert-file
peer-crl-file TEXT
    certificate revocation list (CRL), in PEM or DER format
peer-cert-allowed-cn TEXT
    comma-separated common names (CN) to accept in certificates
peer-cert-allowed-hostname TEXT
    comma-separated host names; a certificate is accepted only if it is valid for one of them
peer-require-address-match SWITCH false
    reject a member whose certificate is not valid for the address that it connects from, as etcd
    does. By default, such a member is accepted with a warning
peer-skip-client-san-verification SWITCH false
    do not compare a member's address with its certificate at all, for example behind NAT
experimental-peer-skip-client-san-verification SWITCH false
    deprecated alias for --peer-skip-client-san-verification
allow-weak-certificates SWITCH false
    accept certificates that are signed with MD5 or SHA-1, or have a key of less than 1024 bits
auto-tls SWITCH false
    generate a self-signed certificate for https client URLs. Traffic is encrypted, but clients
    cannot verify the server. --cert-file takes precedence
peer-auto-tls SWITCH false
    generate a self-signed certificate for https peer URLs. Traffic is encrypted, but anyone who can
    reach the peer port can still change all data. --peer-cert-file takes precedence
self-signed-cert-validity NUMBER/years 1
    validity of the certificates generated by --auto-tls and --peer-auto-tls, in years
tls-min-version |TLS1.2|TLS1.3 TLS1.2
    minimum TLS version
tls-max-version |TLS1.2|TLS1.3
    maximum TLS version
cipher-suites TEXT
    comma-separated cipher suites, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256. Does not apply to
    TLS 1.3
initial-root-password-file TEXT
    file with the root password of a new cluster, which then requires authentication from its first
    start. It never changes an existing cluster, but a member that has it serves no data without
    a root user
auth-token TEXT simple
    type of v3 authentication token: "simple", or a JWT specification such as
    jwt,sign-method=HS256,priv-key=FILE,ttl=5m, with the same key on all members. The methods are
    HS256, RS256, PS256, ES256 (also with 384 and 512) and EdDSA. With only pub-key, a member
    verifies tokens but cannot issue them
auth-token-ttl NUMBER/seconds 300
    time after which an unused simple token expires, in seconds. An open stream or gRPC connection
    keeps its current token valid
bcrypt-cost NUMBER 10
    bcrypt cost for hashing new passwords, from 4 to 31. Each increment doubles the login time
""")

_AUDIT = read_rows("""
audit-log SWITCH false
    record logins, denied requests and administrative actions as JSON lines, whatever the log level
audit-log-output TEXT
    directory for the audit log (default: DATA-DIR/audit), or stderr, stdout or systemd/journal
audit-log-max-bytes NUMBER/bytes 134217728
    limit on the total size of the audit log's files, in bytes; at least 16MiB
audit-key-prefixes WORDS
    comma-separated key prefixes whose reads and writes are also recorded, or * for all keys
audit-write-prefixes WORDS
    like --audit-key-prefixes, but records only writes
""")

_LOGGING = read_rows("""
debug SWITCH false
    enable debug logging
log-package-levels TEXT
    per-package log levels, such as raft=WARNING,etcdserver=DEBUG
log-outputs TEXT default
    comma-separated log destinations: stderr, stdout, systemd/journal or a file path
log-output TEXT default
    deprecated alias for --log-outputs
log-format console|json console
    log format: "console" for plain text, or "json" for etcd 3's structured format
log-level TEXT info
    minimum log level: debug, info, warn, error or fatal. --log-package-levels takes precedence
enable-log-rotation SWITCH false
    rotate the log file as configured by --log-rotation-config-json
log-rotation-config-json TEXT
    log rotation settings: maximum file size in MiB, maximum age in days and number of rotated files
    (0 keeps all), local time in file names, and compression. The default is
    {"maxsize":100,"maxage":0,"maxbackups":0,"localtime":false,"compress":false}
warning-unary-request-duration DURATION 300ms
    report a request as slow if it waits longer than this; at least 10ms, and 0 selects the default
experimental-warning-unary-request-duration DURATION 300ms
    deprecated alias for --warning-unary-request-duration
warning-apply-duration DURATION 100ms
    report a write as slow if applying it takes longer than this
experimental-warning-apply-duration DURATION 100ms
    deprecated alias for --warning-apply-duration
""")

_UNSAFE = read_rows("""
force-new-cluster SWITCH false
    start a single-member cluster from this member's data, removing all other members. Acknowledged
    writes that it has not received are lost, so use this only if quorum is lost for good
force-new-cluster-bump-revision TEXT
    how far --force-new-cluster raises the revision above all known ones: a positive number, which
    defaults to a billion, or "clock" to derive the revision from the time
""")

_APIS = read_rows("""
enable-v2 SWITCH true
    serve the v2 API. If false, only /v2/members, /v2/admin/snapshot and /v2/auth/users/root
    remain
ui off|read|edit edit
    mode of the web UI: "edit", "read" (read-only) or "off"
max-request-bytes NUMBER/bytes 1572864
    maximum size of a write request in bytes, up to 60 MiB. With a high limit, one large write can
    delay all others
max-txn-ops NUMBER 128
    maximum number of operations in a transaction
quota-backend-bytes LIMIT/bytes 0
    storage quota in bytes for current keys, leases and users, which also determines the history
    limit. 0 means 2 GiB, and -1 means no limit. A small machine lowers the default, and a
    container's memory limit can lower any value
quota-connection-bytes NUMBER/bytes 536870912
    memory limit in bytes for client connections, requests, watches and unread responses. One
    connection can use three quarters of it. Values below 16 times --max-request-bytes are raised
    to that. A small machine or a container's memory limit can lower the default
auto-compaction-mode periodic|revision periodic
    unit of --auto-compaction-retention: "periodic" for time, or "revision"
auto-compaction-retention TEXT
    history to retain, as hours, a duration such as 30m, or revisions; 0 keeps all that fits. If
    this is set, the history may exceed the history limit and use the free part of the storage quota
auto-compaction-bytes NUMBER/bytes 0
    size in bytes of the most recent writes whose history is kept for longer than an hour; 0 keeps
    everything up to the history limit. Ignored if --auto-compaction-retention is set
watch-progress-notify-interval DURATION 10m
    interval between progress notifications, which report the current revision on idle watches
experimental-watch-progress-notify-interval DURATION 10m
    deprecated alias for --watch-progress-notify-interval
""")


def useless_rows(support: Support, flags: Mapping[str, str]) -> tuple[Flag, ...]:
    """Return rows for unimplemented flags, given as {reason: "NAME=DEFAULT NAME=DEFAULT"}."""
    rows = []
    for about, words in flags.items():
        for word in words.split():
            name, _, default = word.partition("=")
            kind = Kind.SWITCH if default in ("true", "false") else Kind.TEXT
            rows.append(Flag(name, kind, default, about, support))
    return tuple(rows)


_REFUSED = useless_rows(
    Support.NEVER,
    {
        "the v2 API has a separate keyspace": "experimental-enable-v2v3",
        "members always serve the v3 API": "experimental-v3demo=false",
        "use --initial-cluster": "peers peers-file",
    },
)

_WITHOUT_EFFECT = useless_rows(
    Support.NO_EFFECT,
    {
        "pyetcd does not have this feature or feature gate": (
            "feature-gates experimental-stop-grpc-service-on-defrag=false"
            " experimental-txn-mode-write-with-shared-buffer=true v2-deprecation"
        ),
        "pyetcd has no bbolt database": (
            "backend-bbolt-freelist-type=map experimental-backend-bbolt-freelist-type=map"
            " backend-batch-interval backend-batch-limit=0"
            " memory-mlock=false experimental-memory-mlock=false"
            " bootstrap-defrag-threshold-megabytes=0"
            " experimental-bootstrap-defrag-threshold-megabytes=0"
        ),
        "compaction never blocks requests": (
            "compaction-batch-limit=1000 experimental-compaction-batch-limit=1000"
            " compaction-sleep-interval experimental-compaction-sleep-interval"
        ),
        "members compare their data after every thousand log entries": (
            "corrupt-check-time=0s experimental-corrupt-check-time=0s compact-hash-check-time=1m"
            " experimental-compact-hash-check-time=1m"
            " experimental-compact-hash-check-enabled=false"
            " experimental-initial-corrupt-check=false"
        ),
        "a lease's remaining TTL always survives a leader change": (
            "experimental-enable-lease-checkpoint=false"
            " experimental-enable-lease-checkpoint-persist=false"
        ),
        "pre-vote is always enabled": "pre-vote=true",
        "the first election is always fast": "initial-election-tick-advance=true",
        "pyetcd chooses this value itself": (
            "raft-read-timeout=5s raft-write-timeout=5s max-concurrent-streams=4294967295"
            " grpc-keepalive-min-time=5s grpc-keepalive-interval=2h grpc-keepalive-timeout=20s"
            " discovery-dial-timeout=2s discovery-request-timeout=5s discovery-keepalive-time=2s"
            " discovery-keepalive-timeout=6s"
        ),
        "a member can always reuse its port after a restart": (
            "socket-reuse-port=false socket-reuse-address=false"
        ),
        "the JSON gateway is always served": "enable-grpc-gateway=true",
        "pyetcd does not support the downgrade API": (
            "downgrade-check-time=5s experimental-downgrade-check-time=5s"
        ),
        "members never connect to client ports": "client-cert-file client-key-file",
        "acknowledged writes are always synced to disk": "unsafe-no-fsync=false",
        "/metrics always has all metrics": "metrics=basic",
        "there is only one logger": "logger=zap",
        "it only applies to --experimental-v3demo": (
            "experimental-auto-compaction-retention=0 experimental-gRPC-addr=127.0.0.1:2378"
        ),
        "only Go programs have these profiles": "enable-pprof=false",
        "pyetcd does not support distributed tracing": " ".join(
            f"{prefix}{word}"
            for prefix in ("", "experimental-")
            for word in (
                "enable-distributed-tracing=false",
                "distributed-tracing-address=localhost:4317",
                "distributed-tracing-service-name=etcd",
                "distributed-tracing-instance-id",
                "distributed-tracing-sampling-rate=0",
            )
        ),
    },
)

_OTHER = read_rows("""
config-file TEXT
    YAML configuration file whose keys are flag names, as in etcd. If it is set, all other flags and
    environment variables are ignored
version SWITCH false
    print the version and exit
""")

_IGNORED_BY_ETCD_2: Final = (
    "cluster-active-size cluster-remove-delay cluster-sync-interval config force max-result-buffer"
    " max-retry-attempts peer-heartbeat-interval peer-election-timeout retry-interval snapshot v vv"
)

_OLD = (
    Flag("addr", Kind.ADDRESS, "", "deprecated form of --advertise-client-urls"),
    Flag("bind-addr", Kind.ADDRESS, "", "deprecated form of --listen-client-urls"),
    Flag("peer-addr", Kind.ADDRESS, "", "deprecated form of --initial-advertise-peer-urls"),
    Flag("peer-bind-addr", Kind.ADDRESS, "", "deprecated form of --listen-peer-urls"),
    *(
        Flag(name, Kind.IGNORED, "", "etcd 2 ignores it with a warning", Support.NO_EFFECT)
        for name in _IGNORED_BY_ETCD_2.split()
    ),
)

SECTIONS: Final = (
    Section("member", _MEMBER),
    Section("clustering", _CLUSTERING),
    Section("proxy", _PROXY),
    Section("security", _SECURITY),
    Section("API", _APIS, "The limits apply to the v3 API."),
    Section("logging", _LOGGING),
    Section("audit", _AUDIT),
    Section("unsafe", _UNSAFE, "These flags can cause data loss. Use them only for recovery."),
    Section("other", _OTHER),
    Section("unsupported", _REFUSED, in_help=False),
    Section("ignored", _WITHOUT_EFFECT, in_help=False),
    Section("legacy", _OLD, "These flags come from etcd 0.4.", in_help=False),
)

# The flags that configure logging. They have no effect on an embedded server.
LOG_FLAGS: Final = frozenset(row.name for row in _LOGGING if "log" in row.name) | {"debug"}
FLAGS: Final = {row.name: row for section in SECTIONS for row in section.flags}


def flag_named(name: str, flags: Mapping[str, Flag] = FLAGS) -> Flag | None:
    """Look up a flag, accepting uppercase letters and underscores in its name."""
    wanted = name.lower().replace("_", "-")
    return flags.get(wanted) or next((flags[key] for key in flags if key.lower() == wanted), None)
