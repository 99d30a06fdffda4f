"""Tests of the rules that involve several flags, and of the defaults, which are those of etcd."""

import dataclasses
import logging
import ssl
from pathlib import Path

import pytest

from pyetcd.base.certificates.files import SelfSigned, TlsFiles, TlsProtocol
from pyetcd.base.system.log_outputs import Rotation
from pyetcd.config import Config, ConfigError, DiscoveryV3, JwtConfig, ProxyConfig, parse

TOKEN = "http://d:1/v2/keys/discovery/t"
OWN = ("http://a:3",)
PEERS = ("http://localhost:2380", "http://localhost:7001")
CLIENTS = ("http://localhost:2379", "http://localhost:4001")

NO_PROXY = ProxyConfig(
    enabled=False,
    readonly=False,
    failure_wait_seconds=5,
    refresh_seconds=30,
    dial_timeout_seconds=1,
    write_timeout_seconds=5,
    read_timeout_seconds=0,
)


def error_of(*argv: str) -> str:
    """Return the line that a command line is refused with."""
    with pytest.raises(ConfigError) as caught:
        parse(argv, {})
    assert "\n" not in str(caught.value)
    return str(caught.value)


def test_config_without_flags_has_etcds_defaults() -> None:
    config = parse([], {})
    assert config == Config(
        name="default",
        data_dir=Path("default.etcd"),
        dedicated_wal_dir=None,
        snapshot_count=10000,
        catch_up_entries=5000,
        heartbeat_milliseconds=100,
        election_milliseconds=1000,
        listen_peer_urls=PEERS,
        listen_client_urls=CLIENTS,
        listen_metrics_urls=(),
        max_snapshots=5,
        max_wals=5,
        cors=frozenset(),
        host_whitelist=frozenset({"*"}),
        initial_advertise_peer_urls=PEERS,
        advertise_client_urls=CLIENTS,
        initial_cluster={"default": PEERS},
        initial_cluster_state="new",
        initial_cluster_token="etcd-cluster",
        strict_reconfig_check=True,
        max_learners=1,
        leader_priority=0,
        discovery_url="",
        discovery_srv="",
        discovery_srv_name="",
        discovery_v3=None,
        discovery_proxy="",
        falls_back_to_proxy=True,
        proxy=NO_PROXY,
        force_new_cluster=False,
        force_bump=(0, False),
        enable_v2=True,
        ui="edit",
        max_request_bytes=1_572_864,
        max_txn_operations=128,
        quota_bytes=2 << 30,
        connection_quota_bytes=512 << 20,
        history_bytes=512 << 20,
        history_revisions=0,
        history_seconds=0,
        watch_progress_seconds=600,
        slow_request_seconds=0.3,
        slow_apply_seconds=0.1,
        jwt=None,
        token_seconds=300,
        bcrypt_cost=10,
        client_tls=TlsFiles(),
        peer_tls=TlsFiles(prefix="peer-"),
        log_package_levels={"*": logging.INFO},
        log_outputs=("stderr",),
        log_as_json=False,
        log_rotation=None,
        optional_urls=frozenset((CLIENTS[1], PEERS[1])),
        explicit=frozenset(),
        notes=config.notes,
    )
    assert [(note.logger, note.level, note.text) for note in config.notes] == [
        (
            "pyetcd.cli",
            logging.DEBUG,
            "no data-dir provided, using default data-dir ./default.etcd",
        )
    ]


def test_unusable_backup_flags_are_refused() -> None:
    assert "is too short; use a duration such as 1h" in error_of(
        "-backup-dir", "/b", "-backup-interval", "0"
    )
    assert "requires --initial-cluster-state=auto" in error_of(
        "--backup-dir=/b", "--if-backups-exist=restore"
    )
    assert "a proxy has no data" in error_of("-backup-dir", "/b", "-proxy", "on")
    assert "or 0 to disable" in error_of("-backup-dir", "/b", "-backup-changes-interval", "1ms")
    assert "expected a directory or s3://" in error_of("-backup-dir", "gs://b")


def test_backups_on_the_data_disk_cause_a_warning() -> None:
    (line,) = warnings_of("-backup-dir", "d/backup")
    assert line.startswith("--backup-dir d/backup is in --data-dir d")
    assert not warnings_of("-backup-dir", "d2")


def test_each_flag_sets_its_field() -> None:
    line = (
        "-name a -data-dir /d -wal-dir /w -snapshot-count 7 -heartbeat-interval 10"
        " -snapshot-catchup-entries 6 -election-timeout 55"
        " -listen-peer-urls http://a:1 -listen-client-urls http://a:2"
        " -listen-metrics-urls http://a:5 -listen-client-http-urls http://a:6"
        " -max-snapshots 0 -max-wals 1 -backup-dir /b -backup-interval 2m -max-backups 3"
        " -max-daily-backups 4 -max-weekly-backups 5 -backup-changes-interval 6s"
        " --if-backups-exist restore"
        " -cors http://x:1,*, -host-whitelist a,b"
        " -initial-advertise-peer-urls http://a:3"
        " -advertise-client-urls http://a:4 -initial-cluster a=http://a:3,b=http://b:3"
        " -initial-cluster-state existing -initial-cluster-token t -strict-reconfig-check=false"
        " -max-learners 2 --leader-priority 3"
        " -force-new-cluster-bump-revision clock -take-over-data-dir"
        " -force-new-cluster -enable-v2=false -ui off -max-request-bytes 8 -max-txn-ops 9"
        " --quota-connection-bytes 70000000"
        " -quota-backend-bytes 10 -auto-compaction-retention 0 -watch-progress-notify-interval 3s"
        " -auth-token jwt,sign-method=HS256,priv-key=k -auth-token-ttl 11"
        " -bcrypt-cost 12"
        " -warning-unary-request-duration 4s -experimental-warning-apply-duration 5s"
        " -debug -log-package-levels raft=DEBUG -log-output stdout"
    )
    config = parse(line.split(), {})
    given = {field.name: getattr(config, field.name) for field in dataclasses.fields(config)}
    explicit = given.pop("explicit")
    assert [note.text.partition(" on ")[0] for note in given.pop("notes")] == [
        "--auth-token-ttl has no effect"
    ]
    assert len(explicit) == 49
    assert given == {
        "name": "a",
        "data_dir": Path("/d"),
        "dedicated_wal_dir": Path("/w"),
        "snapshot_count": 7,
        "catch_up_entries": 6,
        "heartbeat_milliseconds": 10,
        "election_milliseconds": 55,
        "listen_peer_urls": ("http://a:1",),
        "listen_client_urls": ("http://a:2", "http://a:6"),
        "listen_metrics_urls": ("http://a:5",),
        "max_snapshots": 0,
        "max_wals": 1,
        "backups": (Path("/b"), 120, 3, 4, 5, 6, None),
        "cors": frozenset({"http://x:1", "*"}),
        "host_whitelist": frozenset({"a", "b"}),
        "initial_advertise_peer_urls": ("http://a:3",),
        "advertise_client_urls": ("http://a:4",),
        "initial_cluster": {"a": ("http://a:3",), "b": ("http://b:3",)},
        "initial_cluster_state": "existing",
        "initial_cluster_token": "t",
        "if_backups_exist": "restore",
        "strict_reconfig_check": False,
        "max_learners": 2,
        "leader_priority": 3,
        "discovery_url": "",
        "discovery_srv": "",
        "discovery_srv_name": "",
        "discovery_v3": None,
        "discovery_proxy": "",
        "falls_back_to_proxy": True,
        "proxy": NO_PROXY,
        "force_new_cluster": True,
        "takes_over_data_dir": True,
        "force_bump": (0, True),
        "enable_v2": False,
        "ui": "off",
        "max_request_bytes": 8,
        "max_txn_operations": 9,
        "quota_bytes": 10,
        "connection_quota_bytes": 70_000_000,
        "is_quota_given": True,
        "is_connection_quota_given": True,
        "history_bytes": 0,
        "recent_history_bytes": 0,
        "history_revisions": 0,
        "history_seconds": 0,
        "watch_progress_seconds": 3,
        "slow_request_seconds": 4,
        "slow_apply_seconds": 5,
        "jwt": JwtConfig("HS256", Path("k"), 300),
        "token_seconds": 11,
        "bcrypt_cost": 12,
        "root_password": None,
        "client_tls": TlsFiles(),
        "peer_tls": TlsFiles(prefix="peer-"),
        "log_package_levels": {"*": logging.DEBUG, "raft": logging.DEBUG},
        "log_outputs": ("stdout",),
        "log_as_json": False,
        "log_rotation": None,
        "audit": None,
        "optional_urls": {CLIENTS[1], PEERS[1]},
        "skipped_urls": set(),
    }


def test_config_derives_directories_and_times() -> None:
    config = parse(["-data-dir", "/d", "-election-timeout", "1050"], {})
    assert config.member_dir == Path("/d/member")
    assert config.wal_dir == Path("/d/member/wal")
    assert parse(["-wal-dir", "/w"], {}).wal_dir == Path("/w")
    assert config.election_ticks == 10
    assert config.request_timeout_seconds == 7.0


def test_startup_log_lines_match_etcd() -> None:
    """After the first start, flags without effect are not shown."""
    config = parse(["-name", "a", "-data-dir", "./none/../d/", "-wal-dir", "none/../w"], {})
    lines = config.start_lines(initial=True)
    assert lines == [
        "name = a",
        "member dir = d/member",
        "dedicated WAL dir = w",
        "heartbeat = 100ms",
        "election = 1000ms",
        "snapshot count = 10000",
        "advertise client URLs = http://localhost:2379,http://localhost:4001",
        "initial advertise peer URLs = http://localhost:2380,http://localhost:7001",
        "initial cluster = a=http://localhost:2380,a=http://localhost:7001",
    ]
    assert config.start_lines(initial=False) == lines[:-2]


def test_limits_have_the_names_of_their_flags() -> None:
    argv = ["-experimental-snapshot-catchup-entries", "9", "-quota-backend-bytes", "8"]
    limits = parse([*argv, "-max-request-bytes", "7"], {}).limits
    assert limits == {
        "snapshot-catchup-entries": 9,
        "quota-backend-bytes": 8,
        "max-request-bytes": 7,
    }


def test_name_changes_the_defaults_of_other_flags() -> None:
    """An explicit `-initial-cluster` with the default value counts as not given."""
    config = parse(["-name", "a"], {})
    assert config.data_dir == Path("a.etcd")
    assert config.initial_cluster == {"a": PEERS}
    default = "default=http://localhost:2380,default=http://localhost:7001"
    assert parse(["-name", "a", "-initial-cluster", default], {}).initial_cluster == {"a": PEERS}


def test_in_memory_mode_needs_no_files() -> None:
    config = parse(["-data-dir", "memory:"], {})
    assert config.is_in_memory
    assert "--data-dir memory: loses all data when this member stops" in [
        note.text for note in config.notes
    ]
    for flags in (["-wal-dir", "wal"], ["-proxy", "on"]):
        line = error_of("-data-dir", "memory:", *flags)
        assert line.startswith(f"--data-dir memory: keeps no files, but -{flags[0]} needs them")


@pytest.mark.parametrize(
    ("name", "cause"),
    [
        *((name, "without commas and equals signs") for name in ("a,b", "a=b")),
        *((name, "valid UTF-8 without control characters") for name in ("a\nb", "\udcff")),
        ("a\r", "LF instead of CRLF line ends"),
    ],
)
def test_invalid_name_is_rejected_with_its_cause(name: str, cause: str) -> None:
    assert error_of("-name", name).endswith(cause)


def test_name_can_have_joined_characters() -> None:
    name = "می\u200cخواهم"
    assert parse(["-name", name], {}).name == name


def warnings_of(*argv: str) -> list[str]:
    """Return the warnings about a command line with a data directory."""
    notes = parse([*argv, "-data-dir", "d"], {}).notes
    return [note.text for note in notes if note.level == logging.WARNING]


def test_client_urls_with_two_schemes_for_one_address_cause_a_warning() -> None:
    """As in etcd. Clients that know their endpoints do not need the member list."""
    ours, told = "http://a:1", "https://A:1"
    (line,) = warnings_of("-listen-client-urls", ours, "-advertise-client-urls", told)
    assert line.startswith(
        f"--listen-client-urls {ours} and --advertise-client-urls {told.lower()}"
    )


@pytest.mark.parametrize(
    ("argv", "field", "value", "line"),
    [
        (
            ["-bcrypt-cost", "40"],
            "bcrypt_cost",
            10,
            "--bcrypt-cost 40: using 10 instead; expected a number from 4 to 31",
        ),
        (
            ["-max-request-bytes", "400000000"],
            "max_request_bytes",
            60 << 20,
            "--max-request-bytes 400000000: writes above 62914560 bytes are rejected; expected a"
            " number from 1 to 62914560",
        ),
        (
            ["-max-request-bytes", "0"],
            "max_request_bytes",
            1572864,
            "--max-request-bytes 0: writes above 1572864 bytes are rejected; expected a number"
            " from 1 to 62914560",
        ),
        (
            ["-auto-compaction-mode", "revision", "-auto-compaction-retention", "5m"],
            "history_revisions",
            300 * 10**9,
            "--auto-compaction-retention 5m keeps 300000000000 revisions, because"
            " --auto-compaction-mode is revision; set it to periodic to retain that much time",
        ),
    ],
)
def test_questionable_value_that_etcd_accepts_only_causes_a_warning(
    argv: list[str], field: str, value: int, line: str
) -> None:
    assert getattr(parse(argv, {}), field) == value
    assert warnings_of(*argv) == [line]


@pytest.mark.parametrize(
    ("argv", "line"),
    [
        (
            "-force-new-cluster-bump-revision 5",
            "--force-new-cluster-bump-revision has no effect without --force-new-cluster",
        ),
        ("-discovery-user u", "--discovery-user has no effect without --discovery-endpoints"),
        (
            "-proxy-read-timeout 1",
            "--proxy-read-timeout has no effect without --proxy or --discovery",
        ),
        (
            "-auto-compaction-mode revision",
            "--auto-compaction-mode has no effect without --auto-compaction-retention",
        ),
        (
            "-log-output stdout -log-outputs stderr",
            "--log-output has no effect together with --log-outputs",
        ),
        ("-debug -log-level warn", "--debug has no effect, because --log-level is warn"),
        (
            "-auth-token jwt,priv-key=f,sign-method=HS256 -auth-token-ttl 9",
            "--auth-token-ttl has no effect on signed tokens; set ttl= in --auth-token",
        ),
        (
            "-trusted-ca-file t",
            "--trusted-ca-file has no effect, because no client URL begins with https",
        ),
        (
            "-tls-min-version TLS1.3 -cipher-suites TLS_RSA_WITH_AES_128_CBC_SHA",
            "--cipher-suites has no effect, because TLS 1.3 cipher suites are not configurable",
        ),
    ],
)
def test_ineffective_flag_is_reported(argv: str, line: str) -> None:
    assert warnings_of(*argv.split()) == [line]


def test_quota_can_be_turned_off() -> None:
    assert parse(["-quota-backend-bytes", "-5"], {}).quota_bytes == -1
    assert parse(["-quota-backend-bytes=0"], {}).quota_bytes == 2 << 30
    assert "expected an integer" in error_of("-max-wals=-1")


def test_certificates_are_ignored_without_https() -> None:
    """As in etcd, also if there are no such files."""
    urls = ["-listen-client-urls", "http://a:1", "-advertise-client-urls", "http://a:1"]
    argv = [*urls, "-cert-file", "none", "-trusted-ca-file", "none"]
    assert "--client-cert-auth without https" in error_of(*argv, "-client-cert-auth")
    assert parse(argv, {}).client_tls == TlsFiles()
    assert warnings_of(*argv) == [
        "The scheme of client url http://a:1 is http while client key/cert files are presented."
        " Ignored client key/cert files. Anyone who can reach this url can connect without a"
        " certificate."
    ]


@pytest.mark.parametrize(
    ("suites", "ciphers", "count"),
    [
        (
            "TLS_RSA_WITH_AES_128_CBC_SHA256,TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
            "AES128-SHA256:ECDHE-RSA-AES128-SHA256",
            0,
        ),
        ("TLS_RSA_WITH_3DES_EDE_CBC_SHA,TLS_RSA_WITH_AES_128_CBC_SHA", "AES128-SHA", 1),
        ("TLS_RSA_WITH_RC4_128_SHA", "", 1),
    ],
)
def test_insecure_cipher_suites_that_etcd_allows_are_accepted(
    suites: str, ciphers: str, count: int
) -> None:
    argv = ["-cipher-suites", suites]
    assert parse(argv, {}).client_tls.protocol.ciphers == ciphers
    warnings = warnings_of(*argv)
    assert len(warnings) == count
    assert all("which is insecure and not supported by OpenSSL" in line for line in warnings)


def test_listen_client_urls_need_advertise_client_urls() -> None:
    begin = "--advertise-client-urls is required when --listen-client-urls is set explicitly; set"
    line = error_of("-listen-client-urls", "http://10.0.0.1:2379")
    assert line.startswith(begin)
    assert line.endswith("such as http://10.0.0.1:2379")
    # Nobody can call 0.0.0.0, so that is no example.
    line = error_of("-listen-client-urls", "http://0.0.0.0:2379")
    assert line.endswith("such as http://localhost:2379")


@pytest.mark.parametrize(
    ("argv", "line"),
    [
        (
            ["-heartbeat-interval", "0"],
            "--heartbeat-interval[0ms] must be at least 1ms; the default is 100",
        ),
        (
            ["-heartbeat-interval", "201"],
            "--election-timeout[1000ms] should be at least as 5 times as"
            " --heartbeat-interval[201ms]; set --election-timeout 1005 or more",
        ),
        (
            ["-heartbeat-interval", "20000", "-election-timeout", "50000"],
            "--election-timeout[50000ms] should be at least as 5 times as"
            " --heartbeat-interval[20000ms]; set --heartbeat-interval 10000 or less",
        ),
        (
            ["-election-timeout", "50001"],
            "--election-timeout[50001ms] is too long, and should be set less than 50000ms",
        ),
        (
            ["-discovery", "http://a:1/t", "-initial-cluster", "a=http://a:1"],
            "multiple discovery or bootstrap flags are set. Choose one of"
            ' "initial-cluster", "discovery", "discovery-endpoints" or "discovery-srv":'
            " --initial-cluster and --discovery are given",
        ),
        (
            ["-name", "a", "-initial-cluster", "http://a:1"],
            'error setting up initial cluster: "http://a:1" is not of the form NAME=URL; set'
            " --initial-cluster a=http://localhost:2380",
        ),
        (
            ["-listen-peer-urls", "https://a:1"],
            "cannot listen on TLS for https://a:1: KeyFile and CertFile are not presented; set"
            " --peer-cert-file and --peer-key-file",
        ),
        (
            [f"-{port}-client-urls=https://a:1" for port in ("listen", "advertise")]
            + ["-cert-file=a.pem"],
            "KeyFile and CertFile must both be present[key: , cert: a.pem]; set --key-file, too",
        ),
        (
            ["-peer-key-file", "a.pem"],
            "KeyFile and CertFile must both be present[key: a.pem, cert: ]; set --peer-cert-file,"
            " too",
        ),
        (
            ["-client-cert-auth"],
            "--client-cert-auth without https: use https URLs in --listen-client-urls, and set"
            " --cert-file and --key-file",
        ),
        (
            [
                "-listen-peer-urls",
                "https://a:1",
                "-peer-client-cert-auth",
                "-peer-cert-file",
                "c",
                "-peer-key-file",
                "k",
            ],
            "--peer-client-cert-auth without --peer-trusted-ca-file accepts any certificate from a"
            " public CA; set --peer-trusted-ca-file",
        ),
        (
            ["-listen-peer-urls", "http://a:1,http://a:1"],
            "--listen-peer-urls http://a:1: duplicate address; use a different port",
        ),
        (
            ["-listen-peer-urls", "http://localhost:4001"],
            "--listen-client-urls http://localhost:4001: duplicate address; use a different port",
        ),
        (
            ["-cors", "http://[::1"],
            "--cors http://[::1: Invalid IPv6 URL; expected an origin such as https://a.example",
        ),
        (
            ["-addr", "1.2.3.4:1", "-advertise-client-urls", "http://a:1"],
            "Set only one of flags --advertise-client-urls and --addr",
        ),
    ],
)
def test_conflicting_flags_are_rejected_with_advice(argv: list[str], line: str) -> None:
    assert error_of(*argv) == line


@pytest.mark.parametrize(
    "text",
    [
        "jwt",
        "JWT,priv-key=f,sign-method=HS256",
        "jwt,sign-method=HS256",
        "jwt,priv-key=f,sign-method=HS256,ttl=5",
        "jwt,priv-key=f,sign-method=HS256,ttl=1ms",
        "jwt,privkey=f,sign-method=HS256",
        "jwt,priv-key=,sign-method=HS256",
    ],
)
def test_malformed_auth_token_flag_is_rejected_with_an_example(text: str) -> None:
    line = error_of(f"-auth-token={text}")
    assert line.startswith(f"--auth-token {text}: expected simple, or jwt,sign-method=HS256,")


def test_signing_method_without_a_key_is_rejected() -> None:
    line = error_of("-auth-token=jwt,priv-key=f,sign-method=none")
    assert "set sign-method to one of HS256, HS384, HS512, RS256" in line
    line = error_of("-auth-token=jwt,pub-key=f,sign-method=HS256")
    assert "HS256 has no public key; use priv-key=FILE with a secret" in line


def test_signing_keys_set_their_fields() -> None:
    config = parse(["-auth-token", "jwt, pub-key=p,priv-key='k',sign-method=eddsa,ttl=10m"], {})
    assert config.jwt == JwtConfig("EdDSA", Path("k"), 600, Path("p"))
    config = parse(["-auth-token", "jwt,pub-key=p,sign-method=RS256"], {})
    assert config.jwt == JwtConfig("RS256", None, 300, Path("p"))


def test_tokens_are_simple_and_valid_for_five_minutes_by_default() -> None:
    config = parse(["-auth-token-ttl", "0"], {})
    assert (config.jwt, config.token_seconds) == (None, 300)
    config = parse(["-auth-token", "jwt,priv-key=f,sign-method=HS512"], {})
    assert config.jwt == JwtConfig("HS512", Path("f"), 300)


@pytest.mark.parametrize(("heartbeat", "election"), [("200", "1000"), ("10000", "50000")])
def test_election_timeout_at_its_limits_is_accepted(heartbeat: str, election: str) -> None:
    config = parse(["-heartbeat-interval", heartbeat, "-election-timeout", election], {})
    assert config.election_ticks == 5


def test_two_listeners_on_port_0_are_accepted() -> None:
    """The kernel chooses two different ports."""
    argv = ["-listen-peer-urls", "http://a:0", "-listen-client-urls", "http://a:0"]
    config = parse([*argv, "-advertise-client-urls", "http://a:1"], {})
    assert config.listen_peer_urls == config.listen_client_urls


def test_snapshot_count_of_zero_means_the_default() -> None:
    config = parse(["-snapshot-count", "0"], {})
    assert config.snapshot_count == 10000
    assert "set snapshot count to default 10000" in [note.text for note in config.notes]


def test_invalid_log_package_levels_only_cause_a_warning() -> None:
    config = parse(["-log-package-levels", "raft"], {})
    assert config.log_package_levels == {"*": logging.INFO}
    assert (
        "couldn't parse log level string: oddly structured `pkg=level` option: raft,"
        " continuing with default levels"
    ) in [note.text for note in config.notes]


def test_etcd_0_4_address_flags_become_urls() -> None:
    """A member with only an advertised address listens on its port on all interfaces."""
    config = parse(["-addr", "1.2.3.4:4001", "-peer-addr", "1.2.3.4:7001"], {})
    assert config.advertise_client_urls == ("http://1.2.3.4:4001",)
    assert config.listen_client_urls == ("http://[::]:4001",)
    assert config.initial_advertise_peer_urls == ("http://1.2.3.4:7001",)
    assert config.listen_peer_urls == ("http://[::]:7001",)
    config = parse(["-bind-addr", "[::1]:1", "-peer-bind-addr", "0.0.0.0:2"], {})
    assert config.listen_client_urls == ("http://[::1]:1",)
    assert config.listen_peer_urls == ("http://0.0.0.0:2",)


def test_etcd_0_4_advertised_address_does_not_widen_explicit_listen_urls() -> None:
    config = parse(["-peer-addr=1.2.3.4:7001", "-listen-peer-urls=http://1.2.3.4:7001"], {})
    assert config.listen_peer_urls == ("http://1.2.3.4:7001",)


@pytest.mark.parametrize(("cost", "used"), [(3, 10), (4, 4), (31, 31), (32, 10)])
def test_bcrypt_cost_is_used_if_bcrypt_supports_it(cost: int, used: int) -> None:
    assert parse([f"--bcrypt-cost={cost}"], {}).bcrypt_cost == used


@pytest.mark.parametrize(("text", "revisions"), [("0", 0), ("010", 10)])
def test_number_of_retained_revisions_is_decimal(text: str, revisions: int) -> None:
    config = parse(["--auto-compaction-mode=revision", f"--auto-compaction-retention={text}"], {})
    assert config.history_revisions == revisions


def test_empty_etcd_0_4_address_flags_change_nothing() -> None:
    empty = parse(["-addr=", "-bind-addr=", "-peer-addr=", "-peer-bind-addr="], {})
    assert dataclasses.replace(empty, explicit=frozenset()) == parse([], {})
    with pytest.raises(ConfigError, match="--advertise-client-urls is required"):
        parse(["-addr=", "-listen-client-urls=http://1.2.3.4:1"], {})


def test_certificate_files_set_their_fields_and_are_logged() -> None:
    line = (
        "-cert-file c -key-file k -ca-file a -trusted-ca-file t -client-cert-auth"
        " -listen-client-urls https://a:1 -advertise-client-urls https://a:1"
        " -peer-cert-file pc -peer-key-file pk -peer-ca-file pa -peer-trusted-ca-file pt"
        " -peer-client-cert-auth -data-dir d"
    )
    config = parse(line.split(), {})
    assert config.client_tls == TlsFiles("c", "k", "a", "t", True)
    assert config.peer_tls == TlsFiles("pc", "pk", "pa", "pt", True, "peer-")
    ignored = (
        "The scheme of peer url {} is http while peer key/cert files are presented. Ignored peer"
        " key/cert files. Anyone who can reach this url can connect without a certificate."
    )
    assert [note.text for note in config.notes] == [
        "clientTLS: cert = c, key = k, ca = a, trusted-ca = t, client-cert-auth = true",
        "peerTLS: cert = pc, key = pk, ca = pa, trusted-ca = pt, client-cert-auth = true",
        *(ignored.format(url) for url in PEERS),
    ]


@pytest.mark.parametrize(
    ("flag", "logged"),
    [
        ("", "false false"),
        ("--peer-trusted-ca-file=t", "false true"),
        ("--peer-ca-file=t", "false true"),
        ("--ca-file=t", "true false"),
        # On the client port, `client-cert-auth` also means that a certificate logs in.
        ("--trusted-ca-file=t", "false false"),
    ],
)
def test_log_says_whether_certificates_authenticate(flag: str, logged: str) -> None:
    line = "--cert-file=c --key-file=k --peer-cert-file=c --peer-key-file=k"
    line += f" --listen-client-urls=https://a:1 --advertise-client-urls=https://a:1 {flag}"
    texts = [note.text for note in parse(line.split(), {}).notes if "TLS: " in note.text]
    assert [text.partition("client-cert-auth = ")[2] for text in texts] == logged.split()


def test_auto_tls_creates_certificates_for_https_urls() -> None:
    line = "-auto-tls -peer-auto-tls -listen-client-urls https://10.0.0.1:1,https://a:1,http://b:1"
    config = parse([*line.split(), "-advertise-client-urls", "https://a:1", "-data-dir=/d"], {})
    files = config.client_tls
    assert (files.cert_file, files.key_file) == (
        "/d/fixtures/client/cert.pem",
        "/d/fixtures/client/key.pem",
    )
    assert files.self_signed == SelfSigned(("10.0.0.1", "a"), 1)
    assert config.peer_tls == TlsFiles(prefix="peer-")
    warnings = [note.text for note in config.notes if note.level == logging.WARNING]
    assert "ignored --peer-auto-tls: no URL of this port begins with https" in warnings


def test_auto_tls_is_ignored_if_certificates_are_given() -> None:
    line = "-auto-tls -cert-file c -key-file k -listen-client-urls https://a:1"
    config = parse([*line.split(), "-advertise-client-urls", "https://a:1"], {})
    assert config.client_tls == TlsFiles("c", "k")
    assert "ignored --auto-tls: there is a certificate" in [note.text for note in config.notes]


def test_peer_auto_tls_with_a_trusted_ca_causes_a_warning() -> None:
    line = "-peer-auto-tls -peer-trusted-ca-file ca -listen-peer-urls https://a:1 -data-dir /d"
    notes = parse(line.split(), {}).notes
    assert any("refuses all other members that have --peer-auto-tls" in note.text for note in notes)


def test_origins_are_compared_as_browsers_send_them() -> None:
    """Users copy them from the address bar."""
    config = parse(["-cors=https://A.example/,http://b:80/ui/,https://c:8443,*"], {})
    assert config.cors == {"https://a.example", "http://b", "https://c:8443", "*"}


def test_name_and_peer_url_are_enough_for_a_single_member() -> None:
    config = parse(["-name", "a", "-initial-advertise-peer-urls", "http://a:1"], {})
    assert config.initial_cluster == {"a": ("http://a:1",)}
    config = parse(["-initial-advertise-peer-urls", "http://a:1", "-initial-cluster="], {})
    assert config.initial_cluster == {"default": ("http://a:1",)}


def test_client_cert_auth_requires_a_ca_but_allows_mixed_urls() -> None:
    """Without the flag, all authorities of the system count."""
    line = "-cert-file c -key-file k -client-cert-auth -advertise-client-urls https://a:1"
    argv = [*line.split(), "-listen-client-urls", "https://a:1,http://127.0.0.1:2"]
    assert "from a public CA; set --trusted-ca-file" in error_of(*argv)
    assert parse([*argv, "-trusted-ca-file", "t"], {}).client_tls.client_cert_auth


@pytest.mark.parametrize(
    "argv",
    [
        ["-discovery", "http://root:secret@a:1"],
        ["-listen-peer-urls", "http://root:secret@a:1/x"],
        ["-initial-cluster", "a=http://root:secret@a:1/x,b=http://root:secret@b:1"],
    ],
)
def test_error_about_a_url_hides_its_password(argv: list[str]) -> None:
    assert "secret" not in error_of(*argv)


def test_discovery_url_replaces_cluster_and_token() -> None:
    line = f"-name a -discovery {TOKEN} -discovery-fallback exit -discovery-proxy p:3128"
    config = parse([*line.split(), "-initial-advertise-peer-urls", *OWN], {})
    assert config.discovery_url == TOKEN
    assert config.discovery_proxy == "http://p:3128"
    assert not config.falls_back_to_proxy
    assert config.initial_cluster == {"a": OWN}
    assert config.initial_cluster_token == TOKEN


def test_discovery_srv_keeps_the_configured_token() -> None:
    line = "-name a -discovery-srv example.com -initial-cluster-token t"
    config = parse([*line.split(), "-initial-advertise-peer-urls", *OWN], {})
    assert config.discovery_srv == "example.com"
    assert config.initial_cluster == {"a": OWN}
    assert config.initial_cluster_token == "t"


def test_values_with_unusual_spellings_are_parsed() -> None:
    """Scripts pass unset variables, and people copy URLs from a browser."""
    words = "-name= -initial-advertise-peer-urls=http://A:1/, -auto-compaction-retention=1H"
    config = parse([*words.split(), "-initial-cluster", "default=HTTP://a:1/ ,"], {})
    assert config.initial_cluster == {"default": ("http://a:1",)}
    assert config.initial_advertise_peer_urls == ("http://a:1",)
    assert config.history_seconds == 3600


def test_metrics_url_may_be_plain_http_when_certificates_are_set() -> None:
    flags = ["-cert-file=c", "-key-file=k", "-listen-client-urls=https://a:1"]
    flags += ["-advertise-client-urls=https://a:1", "-listen-metrics-urls"]
    notes = parse([*flags, "http://a:2"], {}).notes
    assert [note.text for note in notes if note.level == logging.WARNING] == []
    assert "must be provided for metrics secure url" in error_of("-listen-metrics-urls=https://a:2")


def test_client_port_can_have_two_schemes() -> None:
    urls = ("http://a:1", "https://a:1", "unix:///run/etcd.sock", "unixs://etcd:1")
    line = "-cert-file c -key-file k -advertise-client-urls http://a:1 -listen-client-urls"
    assert parse([*line.split(), ",".join(urls)], {}).listen_client_urls == urls
    error = error_of(
        "-listen-peer-urls=http://a:1,https://a:1", "-peer-cert-file=c", "-peer-key-file=k"
    )
    assert "duplicate address" in error
    error = error_of("-listen-peer-urls=unix://a", "-listen-client-urls=unix://a")
    assert "duplicate address" in error
    assert "such as unix://a" in error_of("-listen-client-urls=unix://a")
    assert "needs the path of a socket" in error_of("-listen-client-urls=unix://")


def test_endpoint_discovery_uses_its_token_as_the_cluster_token() -> None:
    line = (
        "-name a -discovery-endpoints b:2379,a:2379 -discovery-token t -discovery-user u:p"
        " -discovery-cacert c -discovery-insecure-skip-tls-verify"
    )
    config = parse([*line.split(), "-initial-advertise-peer-urls", *OWN], {})
    assert config.discovery_v3 == DiscoveryV3(
        endpoints=("https://a:2379", "https://b:2379"),
        token="t",
        user="u",
        password="p",
        ca_file="c",
        cert_file="",
        key_file="",
        uses_tls=True,
        skips_verification=True,
    )
    assert config.initial_cluster == {"a": OWN}
    assert config.initial_cluster_token == "t"


@pytest.mark.parametrize(
    ("argv", "text"),
    [
        ("-discovery-token t", "both --discovery-token and --discovery-endpoints must be set"),
        ("-discovery-endpoints a:1", "both --discovery-token and --discovery-endpoints must"),
        (
            "-discovery-endpoints a:1 -discovery-token t -discovery-user u",
            "--discovery-user u has no password; set --discovery-password",
        ),
        (
            "-discovery-endpoints a:1 -discovery-token t -initial-cluster a=http://a:1",
            "multiple discovery or bootstrap flags are set.",
        ),
    ],
)
def test_incomplete_discovery_is_refused_with_advice(argv: str, text: str) -> None:
    assert error_of(*argv.split()).startswith(text)


@pytest.mark.parametrize(("text", "seconds"), [("0", 600), ("1ms", 0.1), ("20s", 20)])
def test_progress_notification_interval_is_parsed(text: str, seconds: float) -> None:
    config = parse([f"-watch-progress-notify-interval={text}"], {})
    assert config.watch_progress_seconds == seconds


def test_proxy_flags_are_converted_to_seconds() -> None:
    line = (
        "-proxy readonly -proxy-failure-wait 1000 -proxy-refresh-interval 2000"
        " -proxy-dial-timeout 3000 -proxy-write-timeout 4000 -proxy-read-timeout 500"
    )
    assert parse(line.split(), {}).proxy == ProxyConfig(
        enabled=True,
        readonly=True,
        failure_wait_seconds=1,
        refresh_seconds=2,
        dial_timeout_seconds=3,
        write_timeout_seconds=4,
        read_timeout_seconds=0.5,
    )
    assert parse(["-proxy", "on"], {}).proxy.enabled
    assert not parse(["-proxy", "on"], {}).proxy.readonly


def test_discovery_token_omits_credentials() -> None:
    """The token is stored and logged, and must be the same on all members."""
    url = "http://user:pa%40ss@d:1/t"
    config = parse([], {"ETCD_DISCOVERY": url})
    assert config.discovery_url == url
    assert config.initial_cluster_token == "http://d:1/t"
    assert not [note for note in config.notes if "pa%40ss" in note.text]


@pytest.mark.parametrize(
    "argv",
    [["-proxy", "on"], ["-discovery", TOKEN]],
)
def test_member_that_may_become_a_proxy_needs_no_advertised_url(argv: list[str]) -> None:
    parse([*argv, "-listen-client-urls", "http://a:1"], {})


def test_discovery_without_fallback_needs_an_advertised_url() -> None:
    argv = ["-discovery", TOKEN, "-discovery-fallback", "exit", "-listen-client-urls", "http://a:1"]
    assert "--advertise-client-urls is required" in error_of(*argv)


@pytest.mark.parametrize(
    ("argv", "line"),
    [
        (
            ["-discovery", TOKEN, "-initial-cluster-state", "existing"],
            "discovery URL should not be set when joining existing initial cluster; list the"
            " members in --initial-cluster instead of using --discovery",
        ),
        (
            ["-discovery", "d:1/t"],
            "--discovery d:1/t: invalid URL; expected http://HOST:2379/v2/keys/discovery/TOKEN",
        ),
        (
            ["-discovery", "http://a..b/t"],
            "--discovery http://a..b/t: invalid URL; expected"
            " http://HOST:2379/v2/keys/discovery/TOKEN",
        ),
        (
            ["-discovery", "http://u:secret@[/t"],
            "--discovery http://[/t: invalid URL; expected"
            " http://HOST:2379/v2/keys/discovery/TOKEN",
        ),
        (
            ["-discovery", "http://u:secret@d:1/"],
            "--discovery http://d:1/: the URL has no token; expected"
            " http://HOST:2379/v2/keys/discovery/TOKEN",
        ),
        (
            ["-discovery", TOKEN, "-discovery-proxy", "http://u:secret@:x"],
            "--discovery-proxy http://:x: invalid URL; expected http://HOST:3128",
        ),
        (
            ["-discovery", TOKEN, "-discovery-srv", "example.com"],
            "multiple discovery or bootstrap flags are set. Choose one of"
            ' "initial-cluster", "discovery", "discovery-endpoints" or "discovery-srv":'
            " --discovery and --discovery-srv are given",
        ),
    ],
)
def test_conflicting_discovery_flags_are_rejected_with_advice(argv: list[str], line: str) -> None:
    assert error_of(*argv) == line


@pytest.mark.parametrize(
    ("argv", "limits"),
    [
        (["-auto-compaction-retention=0"], (0, 0, 0)),
        (["-auto-compaction-retention=2"], (0, 0, 7200)),
        (["-auto-compaction-retention=1h30m"], (0, 0, 5400)),
        (["-auto-compaction-mode=revision", "-auto-compaction-retention=1000"], (0, 1000, 0)),
    ],
)
def test_auto_compaction_flags_replace_the_limit_in_bytes(
    argv: list[str], limits: tuple[int, int, float]
) -> None:
    config = parse(argv, {})
    assert (config.history_bytes, config.history_revisions, config.history_seconds) == limits


@pytest.mark.parametrize(
    ("argv", "protocol"),
    [
        ("", TlsProtocol()),
        ("-tls-min-version TLS1.3", TlsProtocol(lowest=ssl.TLSVersion.TLSv1_3)),
        ("-tls-max-version TLS1.2", TlsProtocol(highest=ssl.TLSVersion.TLSv1_2)),
        (
            "-cipher-suites TLS_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            TlsProtocol(ciphers="ECDHE-RSA-AES128-GCM-SHA256"),
        ),
        # TLS 1.2 has no cipher left.
        ("-cipher-suites TLS_AES_128_GCM_SHA256", TlsProtocol(lowest=ssl.TLSVersion.TLSv1_3)),
    ],
)
def test_tls_flags_apply_to_both_ports(argv: str, protocol: TlsProtocol) -> None:
    config = parse(argv.split(), {})
    assert config.client_tls.protocol == config.peer_tls.protocol == protocol


@pytest.mark.parametrize(
    ("argv", "line"),
    [
        (
            "-auto-compaction-retention soon",
            "--auto-compaction-retention soon: expected a number with a unit, such as 10m or 1.5s",
        ),
        (
            "-cipher-suites TLS_RSA_WITH_NULL_SHA",
            "--cipher-suites: unexpected TLS cipher suite TLS_RSA_WITH_NULL_SHA; expected names"
            " such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        ),
        (
            "-tls-min-version TLS1.3 -tls-max-version TLS1.2",
            "--tls-max-version allows no version of TLS that --tls-min-version and --cipher-suites"
            " allow; remove it",
        ),
        (
            "-client-crl-file /crl",
            "--client-crl-file has no effect without certificates; set --cert-file, --key-file and"
            " --trusted-ca-file, too",
        ),
        (
            "-peer-cert-file c -peer-key-file k -peer-cert-allowed-cn a",
            "--peer-cert-allowed-cn has no effect without certificates; set --peer-cert-file,"
            " --peer-key-file and --peer-trusted-ca-file, too",
        ),
        (
            "-peer-cert-allowed-cn a -peer-cert-allowed-hostname b",
            "--peer-cert-allowed-cn and --peer-cert-allowed-hostname are mutually exclusive; set"
            " only one of them",
        ),
        (
            "-peer-require-address-match",
            "--peer-require-address-match has no effect without certificates; set --peer-cert-file,"
            " --peer-key-file and --peer-trusted-ca-file, too",
        ),
        (
            "-peer-require-address-match -peer-skip-client-san-verification",
            "--peer-require-address-match and --peer-skip-client-san-verification are mutually"
            " exclusive; set only one of them",
        ),
        (
            "-log-level loud",
            "--log-level: couldn't parse log level loud; expected debug, info, warn, error or"
            " fatal",
        ),
        (
            "-enable-log-rotation",
            "--enable-log-rotation requires a log file; set --log-outputs=FILE",
        ),
        (
            '-log-outputs a -enable-log-rotation -log-rotation-config-json {"maxsize":"1"}',
            '--log-rotation-config-json {"maxsize":"1"}: expected'
            ' {"maxsize":100,"maxage":0,"maxbackups":0,"localtime":false,"compress":false}',
        ),
        (
            "-peer-client-cert-file c",
            "--peer-client-cert-file and --peer-client-key-file must be set together",
        ),
    ],
)
def test_unsupported_etcd_3_flag_is_rejected(argv: str, line: str) -> None:
    assert error_of(*argv.split()) == line


def test_log_level_is_the_default_for_all_packages() -> None:
    config = parse(["-log-level=warn", "-log-package-levels=raft=DEBUG"], {})
    assert config.log_package_levels == {"*": logging.WARNING, "raft": logging.DEBUG}


@pytest.mark.parametrize(
    ("text", "level"),
    [("INFO", logging.INFO), ("Warning", logging.WARNING), ("fatal", logging.CRITICAL)],
)
def test_log_level_in_any_spelling_is_accepted(text: str, level: int) -> None:
    assert parse([f"-log-level={text}"], {}).log_package_levels == {"*": level}


def test_log_outputs_and_format_set_their_fields() -> None:
    config = parse(["-log-outputs=Stdout, /var/log/etcd.log,stdout", "-log-format=JSON"], {})
    assert config.log_outputs == ("stdout", "/var/log/etcd.log")
    assert config.log_as_json
    assert config.log_rotation is None
    assert parse(["-log-output=journal"], {}).log_outputs == ("systemd/journal",)
    assert parse(["-log-outputs=default"], {}).log_outputs == ("stderr",)


def test_log_rotation_limits_set_their_fields() -> None:
    argv = ["-log-outputs=a.log", "-enable-log-rotation"]
    assert parse(argv, {}).log_rotation == Rotation()
    config = parse([*argv, '-log-rotation-config-json={"maxsize":1,"compress":true}'], {})
    assert config.log_rotation == Rotation(maxsize=1, compress=True)


def test_connection_quota_always_fits_the_largest_request() -> None:
    assert parse(["--quota-connection-bytes=1000"], {}).connection_quota_bytes == 24 << 20
    assert parse(["--quota-connection-bytes=0"], {}).connection_quota_bytes == 512 << 20
    assert parse([f"--max-request-bytes={60 << 20}"], {}).connection_quota_bytes == 960 << 20
