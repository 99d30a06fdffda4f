"""The table of flags: every flag of etcd 2.3.8 to 3.7, what pyetcd does with it, and `-ui`.

The parser, the environment variables, `-help` and docs/configuration.md are made from these rows.
`pyetcd.config.config` has the rules that involve several flags.

A flag that protects data or connections works, or its values are refused. Other flags without a
meaning for pyetcd are accepted and logged.
"""

import re
from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

DEFAULT_NAME: Final = "default"
DEFAULT_PEER_URLS: Final = "http://localhost:2380,http://localhost:7001"
DEFAULT_CLIENT_URLS: Final = "http://localhost:2379,http://localhost:4001"
# The value of -initial-cluster-state for members that replace themselves
AUTO: Final = "auto"


class Kind(Enum):
    """The type of a flag's value."""

    TEXT = auto()
    NUMBER = auto()
    # A number, or a negative one for no limit.
    LIMIT = auto()
    # A number with its unit, such as 10m.
    DURATION = auto()
    # true or false
    SWITCH = auto()
    # Separated by commas, also of unix sockets.
    URLS = auto()
    # A text with commas. If the flag is repeated, all words count.
    WORDS = auto()
    # One of `Flag.choices`.
    CHOICE = auto()
    # IP:PORT
    ADDRESS = auto()
    # Takes no value. A given value is ignored with a warning.
    IGNORED = auto()


class Support(Enum):
    """What pyetcd does with a flag."""

    WORKS = "works"
    # Accepted with a warning.
    NO_EFFECT = "has no effect"
    # Only the default value is accepted.
    NEVER = "is not supported"


class Flag(NamedTuple):
    """One row of the table."""

    # Without dashes.
    name: str
    kind: Kind
    # As a user would type it; "" if there is none.
    default: str
    # What the value means, with its unit and its consequences. If the flag does not work: why, or
    # what to use instead. Lower case, no full stop at the end.
    about: str
    support: Support = Support.WORKS
    choices: tuple[str, ...] = ()

    @property
    def environment(self) -> str:
        """The environment variable that sets this flag; "" if there is none."""
        if self.name == "version":
            return ""  # container images store their own version in ETCD_VERSION
        return "ETCD_" + self.name.upper().replace("-", "_")

    @property
    def is_switch(self) -> bool:
        """Whether the flag needs an equals sign before its value, so the next word is not it."""
        return self.kind in (Kind.SWITCH, Kind.IGNORED)

    @property
    def description(self) -> str:
        """The text of the help and of docs/configuration.md."""
        match self.support:
            case Support.WORKS:
                return f"{self.about[0].upper()}{self.about[1:]}."
            case Support.NO_EFFECT:
                return f"No effect: {self.about}."
            case Support.NEVER:
                return f"Not supported: {self.about}."


class Section(NamedTuple):
    """A group of flags in the help."""

    title: str
    flags: tuple[Flag, ...]
    about: str = ""
    # False for flags that only the documentation lists.
    in_help: bool = True


def read_rows(text: str) -> tuple[Flag, ...]:
    """Return the flags that a text describes, as in the tables below.

    A line has the name, the kind and the default value of a flag. The indented lines after it are
    `Flag.about`. A flag of kind CHOICE has its choices there, such as `read|edit`.
    """
    rows = []
    for part in re.split(r"\n(?=\S)", text.strip()):
        head, *about = part.split("\n")
        name, kind, default = f"{head} ".split(" ")[:3]
        choices = tuple(kind.split("|")) if "|" in kind else ()
        kind = "CHOICE" if choices else kind
        lines = " ".join(map(str.strip, about))
        rows.append(Flag(name, Kind[kind], default, lines, choices=choices))
    return tuple(rows)


_MEMBER = read_rows(f"""
name TEXT {DEFAULT_NAME}
    name of this member, different on each
data-dir TEXT
    directory for all data of this member; without this flag, NAME.etcd in the current directory.
    memory: keeps the data in memory, until the member stops
wal-dir TEXT
    directory for the log, such as one on a faster disk, instead of the data directory
snapshot-count NUMBER 10000
    number of log entries after which a member saves a snapshot. A lower value shortens restarts,
    but writes more to the disk. Without this flag, the log must also reach 16 MiB or 100000 entries
snapshot-catchup-entries NUMBER 5000
    number of log entries, up to 16 MiB, that a member keeps in memory after a snapshot, for members
    that are behind
experimental-snapshot-catchup-entries NUMBER 5000
    old name for -snapshot-catchup-entries
heartbeat-interval NUMBER 100
    milliseconds between two heartbeats of the leader. Use at least the round-trip time between the
    members, and the same value on all
election-timeout NUMBER 1000
    milliseconds without a heartbeat after which a member starts an election: at least five
    heartbeat intervals, and at most 50000. If it is low, a short network delay can cause an
    election
listen-peer-urls URLS {DEFAULT_PEER_URLS}
    addresses on which this member accepts connections from other members. The host 0.0.0.0 means
    all network interfaces. On one machine, members can also use unix://PATH
listen-client-urls URLS {DEFAULT_CLIENT_URLS}
    addresses on which this member accepts connections from clients: http, https, unix://PATH, or
    unixs://PATH with TLS. One port can have an http and an https URL
listen-client-http-urls URLS
    more addresses for clients
listen-metrics-urls URLS
    more addresses for the metrics and health checks only, for example without TLS
max-snapshots NUMBER 5
    number of snapshots to keep; 0 keeps all. Unless this flag or --max-wals is set, old snapshots
    are kept only up to a total of 128 MiB
max-wals NUMBER 5
    number of log files that always stay; 0 keeps all
backup-dir TEXT
    existing directory, or s3://bucket/prefix, for scheduled and continuous backups. If several
    members share it, one of them saves each backup
backup-interval DURATION 1h
    time between two full backups in --backup-dir
backup-changes-interval DURATION 3s
    how often changes are shipped to --backup-dir between full backups; 0 disables continuous backup
max-backups NUMBER 24
    number of recent full backups to keep, with their changes; 0 keeps everything
max-daily-backups NUMBER 7
    number of days whose last full backup is kept as well
max-weekly-backups NUMBER 4
    number of weeks whose last full backup is kept as well
cors TEXT
    origins whose web pages may use this server (CORS), separated by commas. * allows all
host-whitelist TEXT *
    host names that clients without TLS may use for this server, separated by commas. * allows all
""")

_CLUSTERING = read_rows(f"""
initial-advertise-peer-urls URLS {DEFAULT_PEER_URLS}
    URLs at which the other members reach this one, as in -initial-cluster
initial-cluster TEXT {DEFAULT_NAME}=http://localhost:2380,{DEFAULT_NAME}=http://localhost:7001
    all members of the cluster, as NAME=URL,NAME=URL. Ignored after the first start, except with
    --initial-cluster-state=auto, where it must stay complete
initial-cluster-state new|existing|auto new
    how to start with an empty data directory: new creates a cluster, existing joins a running one.
    With auto, a member that has lost its data replaces itself, and the members of a new cluster
    create it together
initial-cluster-token TEXT etcd-cluster
    text that is mixed into all IDs, the same on all members. Choose a different one for each
    cluster. Ignored after the first start, except with --initial-cluster-state=auto
if-backups-exist wait|restore|ignore wait
    what members with --initial-cluster-state=auto do if all of them are empty and --backup-dir has
    backups: wait for a decision, restore the newest one, or bootstrap an empty cluster
advertise-client-urls URLS {DEFAULT_CLIENT_URLS}
    URLs at which clients reach this member
discovery TEXT
    URL of a discovery token, through which the members of a new cluster find each other, instead of
    -initial-cluster
discovery-fallback exit|proxy proxy
    what to do if the cluster of the discovery token has all its members already: start a proxy,
    or exit with an error
discovery-proxy TEXT
    URL of an HTTP proxy for requests to the discovery service
discovery-srv TEXT
    DNS domain whose SRV records _etcd-server-ssl._tcp and _etcd-server._tcp list the members,
    instead of -initial-cluster
discovery-srv-name TEXT
    name after etcd-server in the SRV records: with x, they are _etcd-server-x._tcp
discovery-endpoints TEXT
    client URLs of a running cluster, through whose keys the members of a new cluster find each
    other. Replaces -initial-cluster, and needs -discovery-token
discovery-token TEXT
    name of the new cluster in -discovery-endpoints. The key /_etcd/registry/TOKEN/_config/size
    there must have the number of members
discovery-user TEXT
    user for -discovery-endpoints, as NAME or NAME:PASSWORD
discovery-password TEXT
    password of -discovery-user
discovery-cacert TEXT
    certificates of the authorities for https URLs in -discovery-endpoints
discovery-cert TEXT
    certificate for connections to -discovery-endpoints
discovery-key TEXT
    private key of -discovery-cert
discovery-insecure-transport SWITCH true
    use http for those of -discovery-endpoints without a scheme
discovery-insecure-skip-tls-verify SWITCH false
    accept every certificate of -discovery-endpoints; only for tests
strict-reconfig-check SWITCH true
    refuse to add or remove a member if the running members would then have no majority
max-learners NUMBER 1
    largest number of members without a vote
leader-priority NUMBER 0
    preference for this member as the leader; the leadership moves to the healthy, caught-up member
    with the highest value
""")

_PROXY = read_rows("""
proxy off|readonly|on off
    start a proxy instead of a member: on forwards all requests to the cluster, readonly only
    GET
proxy-failure-wait NUMBER 5000
    milliseconds for which a proxy sends no requests to a member that has failed
proxy-refresh-interval NUMBER 30000
    milliseconds between two updates of the proxy's list of members
proxy-dial-timeout NUMBER 1000
    milliseconds that a proxy waits for a connection to a member; 0 is no limit
proxy-write-timeout NUMBER 5000
    milliseconds that a proxy waits until a member accepts the next part of a request; 0 is no limit
proxy-read-timeout NUMBER 0
    milliseconds that a proxy waits for the next part of an answer, or event of a watch; 0 is no
    limit
""")

_SECURITY = read_rows("""
ca-file TEXT
    old name for -trusted-ca-file together with -client-cert-auth
cert-file TEXT
    certificate for https client URLs, in PEM format
key-file TEXT
    private key of the certificate, without a passphrase
client-cert-auth SWITCH false
    refuse clients without a certificate that -trusted-ca-file has signed. The common name in it is
    the user of the v3 API
trusted-ca-file TEXT
    certificates of authorities. Clients or members without a certificate of one of them are refused
client-crl-file TEXT
    list of revoked certificates (CRL), in PEM or DER format
client-cert-allowed-cn TEXT
    common names that certificates may have, separated by commas
client-cert-allowed-hostname TEXT
    host names, separated by commas. A certificate must be valid for one of them
peer-ca-file TEXT
    old name for -peer-trusted-ca-file together with -peer-client-cert-auth
peer-cert-file TEXT
    certificate for connections between members, in PEM format, as server and as client
peer-key-file TEXT
    private key of the certificate, without a passphrase
peer-client-cert-auth SWITCH false
    refuse members without a certificate that -peer-trusted-ca-file has signed. Without both flags,
    everybody who reaches the peer port can change all data
peer-trusted-ca-file TEXT
    certificates of authorities. Clients or members without a certificate of one of them are refused
peer-client-cert-file TEXT
    certificate for connections to other members, instead of -peer-cert-file
peer-client-key-file TEXT
    private key of -peer-client-cert-file
peer-crl-file TEXT
    list of revoked certificates (CRL), in PEM or DER format
peer-cert-allowed-cn TEXT
    common names that certificates may have, separated by commas
peer-cert-allowed-hostname TEXT
    host names, separated by commas. A certificate must be valid for one of them
auto-tls SWITCH false
    create a certificate for https client URLs. It encrypts connections, but clients cannot
    verify it. -cert-file has priority
peer-auto-tls SWITCH false
    create a certificate for https peer URLs. It encrypts connections, but everybody who reaches the
    peer port can change all data. -peer-cert-file has priority
self-signed-cert-validity NUMBER 1
    years for which the certificates of -auto-tls and -peer-auto-tls are valid
tls-min-version |TLS1.2|TLS1.3 TLS1.2
    oldest version of TLS
tls-max-version |TLS1.2|TLS1.3
    newest version of TLS
cipher-suites TEXT
    cipher suites, separated by commas, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256. TLS 1.3
    always uses all of its own
auth-token TEXT simple
    tokens of the v3 API: simple, or signed with a key that all members share, such as
    jwt,sign-method=HS256,priv-key=FILE,ttl=5m. Methods are HS256, RS256, PS256, ES256 (also with
    384 and 512) and EdDSA. With pub-key instead of priv-key, a member accepts tokens, but issues
    none
auth-token-ttl NUMBER 300
    seconds after which a simple token expires if nobody uses it
bcrypt-cost NUMBER 10
    cost of the hash of a new password, from 4 to 31. Each step doubles the time of a login
""")

_LOGGING = read_rows("""
debug SWITCH false
    log debug messages, too
log-package-levels TEXT
    log level for each package, such as raft=WARNING,etcdserver=DEBUG
log-outputs TEXT default
    where to write the log, separated by commas: stderr, stdout, systemd/journal, or the path of a
    file
log-output TEXT default
    old name for -log-outputs
log-format console|json console
    format of the log: console for lines of text, json for the format of etcd 3
log-level TEXT info
    least important messages to log: debug, info, warn, error or fatal. -log-package-levels has
    priority
enable-log-rotation SWITCH false
    start a new log file when the old one is full, as -log-rotation-config-json says
log-rotation-config-json TEXT
    limits for log files: MiB in each one, days and number of old files to keep (0 keeps all), local
    time in their names, and compression. The default is
    {"maxsize":100,"maxage":0,"maxbackups":0,"localtime":false,"compress":false}
warning-unary-request-duration DURATION 300ms
    log and remember a request as slow if it waits longer; at least 10ms, and 0 is the default
experimental-warning-unary-request-duration DURATION 300ms
    old name for -warning-unary-request-duration
warning-apply-duration DURATION 100ms
    log and remember a change as slow if its execution alone takes longer
experimental-warning-apply-duration DURATION 100ms
    old name for -warning-apply-duration
""")

_UNSAFE = read_rows("""
force-new-cluster SWITCH false
    remove all other members from the cluster, and keep the data of this one. Writes that this
    member has not received are lost, also acknowledged ones. So use it only if a majority of
    the members is lost forever
""")

_APIS = read_rows("""
enable-v2 SWITCH true
    serve the v2 API. Without it, only /v2/members and /v2/admin/snapshot exist
ui off|read|edit edit
    the web page at /ui/: edit lets users change what the API allows them to change, read offers
    no changes, off removes the page
max-request-bytes NUMBER 1572864
    largest write in bytes, up to 60 MiB. With a high limit, one write can delay all others
max-txn-ops NUMBER 128
    largest number of operations in a transaction
quota-backend-bytes LIMIT 0
    limit in bytes on all current keys, leases and users, which also sets the budget for the
    history. 0 means 2 GiB, and -1 means no limit
quota-connection-bytes NUMBER 536870912
    memory for what clients hold open: connections, requests, watches and unread responses. One
    connection can use three quarters of it. At least 16 times --max-request-bytes
auto-compaction-mode periodic|revision periodic
    what -auto-compaction-retention counts: time, or revisions
auto-compaction-retention TEXT
    history to keep while it fits into its budget: hours, a duration such as 30m, or a number of
    revisions. 0 keeps as much as fits. Without this flag, the history has a lower limit
watch-progress-notify-interval DURATION 10m
    time after which a watch without events tells its client the current revision
experimental-watch-progress-notify-interval DURATION 10m
    old name for -watch-progress-notify-interval
""")


def useless_rows(support: Support, flags: Mapping[str, str]) -> tuple[Flag, ...]:
    """Return rows for flags that do nothing, given as `NAME=DEFAULT NAME=DEFAULT` by reason."""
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
        "the v2 API has keys of its own": "experimental-enable-v2v3",
        "members always serve the v3 API": "experimental-v3demo=false",
        "use -initial-cluster": "peers peers-file",
    },
)

_WITHOUT_EFFECT = useless_rows(
    Support.NO_EFFECT,
    {
        "pyetcd has no such experiment or feature to switch": (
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
        "a compaction never holds up requests": (
            "compaction-batch-limit=1000 experimental-compaction-batch-limit=1000"
            " compaction-sleep-interval experimental-compaction-sleep-interval"
        ),
        "members compare their data after every thousand log entries": (
            "corrupt-check-time=0s experimental-corrupt-check-time=0s compact-hash-check-time=1m"
            " experimental-compact-hash-check-time=1m"
            " experimental-compact-hash-check-enabled=false"
            " experimental-initial-corrupt-check=false"
        ),
        "the remaining time of a lease always survives a change of the leader": (
            "experimental-enable-lease-checkpoint=false"
            " experimental-enable-lease-checkpoint-persist=false"
        ),
        "a member always asks the others before it starts an election": "pre-vote=true",
        "the first election is always fast": "initial-election-tick-advance=true",
        "pyetcd chooses this value itself": (
            "raft-read-timeout=5s raft-write-timeout=5s max-concurrent-streams=4294967295"
            " grpc-keepalive-min-time=5s grpc-keepalive-interval=2h grpc-keepalive-timeout=20s"
            " discovery-dial-timeout=2s discovery-request-timeout=5s discovery-keepalive-time=2s"
            " discovery-keepalive-timeout=6s"
        ),
        "a member can always use its port again after a restart": (
            "socket-reuse-port=false socket-reuse-address=false"
        ),
        "the JSON gateway is always served": "enable-grpc-gateway=true",
        "pyetcd has no downgrades": "downgrade-check-time=5s experimental-downgrade-check-time=5s",
        "a member makes no connections to client ports": "client-cert-file client-key-file",
        "members do not compare certificates with addresses of clients": (
            "peer-skip-client-san-verification=false"
            " experimental-peer-skip-client-san-verification=false"
        ),
        "every acknowledged write is on the disk": "unsafe-no-fsync=false",
        "/metrics always has all metrics": "metrics=basic",
        "there is only one logger": "logger=zap",
        "it belongs to -experimental-v3demo": (
            "experimental-auto-compaction-retention=0 experimental-gRPC-addr=127.0.0.1:2378"
        ),
        "only Go programs have these profiles": "enable-pprof=false",
        "pyetcd sends no traces": " ".join(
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
    file with the settings, as in etcd: YAML with the names of the flags. All other flags and
    variables are then ignored
version SWITCH false
    print the version and exit
""")

_IGNORED_BY_ETCD_2: Final = (
    "cluster-active-size cluster-remove-delay cluster-sync-interval config force max-result-buffer"
    " max-retry-attempts peer-heartbeat-interval peer-election-timeout retry-interval snapshot v vv"
)

_OLD = (
    Flag("addr", Kind.ADDRESS, "", "old form of -advertise-client-urls"),
    Flag("bind-addr", Kind.ADDRESS, "", "old form of -listen-client-urls"),
    Flag("peer-addr", Kind.ADDRESS, "", "old form of -initial-advertise-peer-urls"),
    Flag("peer-bind-addr", Kind.ADDRESS, "", "old form of -listen-peer-urls"),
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
    Section("APIs", _APIS, "All limits are those of the v3 API."),
    Section("logging", _LOGGING),
    Section("unsafe", _UNSAFE, "These flags can lose data. Use them only for recovery."),
    Section("other", _OTHER),
    Section(
        "refused",
        _REFUSED,
        in_help=False,
    ),
    Section(
        "ignored",
        _WITHOUT_EFFECT,
        in_help=False,
    ),
    Section("old", _OLD, "Flags of etcd 0.4.", in_help=False),
)

# The flags for the log of the command `pyetcd`
LOG_FLAGS: Final = frozenset(row.name for row in _LOGGING if "log" in row.name) | {"debug"}
FLAGS: Final = {row.name: row for section in SECTIONS for row in section.flags}


def flag_named(name: str, flags: Mapping[str, Flag] = FLAGS) -> Flag | None:
    """Return a flag, also if its name has capitals or underscores."""
    return flags.get(name) or flags.get(name.lower().replace("_", "-"))
