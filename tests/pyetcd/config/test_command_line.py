"""Tests of the syntax of the command line and the environment, which is that of etcd."""

import logging
import re

import pytest

from pyetcd.config import ConfigError, Note, ShowAndExit
from pyetcd.config.command_line import SYNTAX_STATUS, read, version_text
from pyetcd.config.flags import FLAGS, Kind
from pyetcd.config.proxies import GATEWAY, GRPC_PROXY
from pyetcd.proxy.discovery.options import DISCOVERY

LOGGER = "pyetcd.config.command_line"


@pytest.mark.parametrize(
    ("argv", "name"),
    [
        (["-name", "a"], "a"),
        (["--name", "a"], "a"),
        (["-name=a"], "a"),
        (["--name=a"], "a"),
        (["-name", "b", "--name=a"], "a"),
        (["-name", "a", "--"], "a"),
        (["-name", "-x"], "-x"),
        (["-name=a=b"], "a=b"),
        (["-name="], ""),
        (["-debug", "-name", "a"], "a"),
    ],
)
def test_flag_is_parsed_in_every_go_spelling(argv: list[str], name: str) -> None:
    settings = read(argv, {})
    assert settings.text("name") == name
    assert "name" in settings.explicit


@pytest.mark.parametrize(
    ("text", "value"), [("1", True), ("T", True), ("true", True), ("0", False), ("FALSE", False)]
)
def test_boolean_flag_accepts_go_values(text: str, value: bool) -> None:
    assert read([f"-debug={text}"], {}).switch("debug") is value


@pytest.mark.parametrize(
    ("text", "number"),
    [
        ("10", 10),
        ("0x1F", 31),
        ("012", 10),
        ("0b11", 3),
        ("10_000", 10_000),
        ("0", 0),
        ("18446744073709551615", 2**64 - 1),
    ],
)
def test_number_in_go_notation_is_parsed(text: str, number: int) -> None:
    assert read(["-snapshot-count", text], {}).number("snapshot-count") == number


@pytest.mark.parametrize(
    ("text", "value"),
    [("127.0.0.1:4001", "127.0.0.1:4001"), ("[::0]:1", "[::]:1"), (" 1.2.3.4:5 ", "1.2.3.4:5")],
)
def test_legacy_address_flag_takes_ip_and_port(text: str, value: str) -> None:
    assert read(["-addr", text], {}).text("addr") == value


@pytest.mark.parametrize(
    ("argv", "line"),
    [
        (["-nme", "a"], "flag provided but not defined: -nme; did you mean --name?"),
        (["-zzzzzz"], "flag provided but not defined: -zzzzzz; see pyetcd --help-all"),
        (["-name"], "flag needs an argument: -name; use --name=VALUE"),
        (["---name"], "bad flag syntax: ---name; expected --name"),
        (["a"], "'a' is not a valid flag; see pyetcd --help"),
        (["--config", "a"], "'a' is not a valid flag; to load a file, use --config-file=FILE"),
        (["version"], "'version' is not a valid flag; did you mean --version?"),
        (
            ["put", "a", "b"],
            "'put' is not a valid flag; pyetcd is the server, and the client is pyetcdctl: run"
            " pyetcdctl put",
        ),
        (["revoke", "alice"], "'revoke' is not a valid flag; did you mean: pyetcd init revoke?"),
        (["aply"], "'aply' is not a valid flag; did you mean: pyetcd apply?"),
        (["discovry"], "'discovry' is not a valid flag; did you mean: pyetcd discovery?"),
        (["--", "-name"], "'-name' is not a valid flag; see pyetcd --help"),
        (
            ["-debug", "true"],
            "'true' is not a valid flag; set a boolean flag with an equals sign, as in"
            " --debug=true",
        ),
        (
            ["-listen-peer-urls", "http://a:1,", "http://b:1"],
            "'http://b:1' is not a valid flag; separate URLs with commas and no spaces",
        ),
        (
            ["-initial-cluster", "a=http://a:1,", "b=http://b:1"],
            "'b=http://b:1' is not a valid flag; separate URLs with commas and no spaces",
        ),
        (["-debug=maybe"], 'invalid value "maybe" for flag -debug: expected true or false'),
        (
            ["-client-cert-auth="],
            'invalid value "" for flag -client-cert-auth: expected true or false',
        ),
        (
            [
                "-experimental-watch-progress-notify-interval=1s",
                "-watch-progress-notify-interval=1s",
            ],
            "cannot set --experimental-watch-progress-notify-interval and"
            " --watch-progress-notify-interval at the same time, please use"
            " --watch-progress-notify-interval only",
        ),
        (
            ["-snapshot-count", "1\n2"],
            'invalid value "1\\n2" for flag -snapshot-count: expected an integer, such as 100',
        ),
        (
            ["-snapshot-count", "18446744073709551616"],
            'invalid value "18446744073709551616" for flag -snapshot-count: the maximum is'
            " 18446744073709551615",
        ),
        (["-proxy", "yes"], 'invalid value "yes" for flag -proxy: expected off or readonly or on'),
        (
            ["-addr", "localhost:4001"],
            'invalid value "localhost:4001" for flag -addr: expected IP:PORT, such'
            " as 127.0.0.1:2379",
        ),
    ],
)
def test_command_line_error_is_one_line_with_advice(argv: list[str], line: str) -> None:
    with pytest.raises(ConfigError) as caught:
        read(argv, {})
    assert str(caught.value) == line
    assert caught.value.exit_status == SYNTAX_STATUS


def test_number_of_thousands_of_digits_is_refused() -> None:
    """Python's own conversion would raise an error that no user understands."""
    with pytest.raises(ConfigError, match="the maximum is"):
        read(["-snapshot-count", "9" * 5000], {})


@pytest.mark.parametrize(
    ("word", "name", "value"),
    [
        ("-DATA_DIR=/d", "data-dir", "/d"),
        ("--initial-cluster-state=NEW", "initial-cluster-state", "new"),
        ("--tls-min-version=tls1.3", "tls-min-version", "TLS1.3"),
        ("--client-cert-auth=Yes", "client-cert-auth", True),
        ("--data-dir='/d e'", "data-dir", "/d e"),
        ('--snapshot-count="5"', "snapshot-count", 5),
        ("--snapshot-count= 5 ", "snapshot-count", 5),
        ("--snapshot-count=", "snapshot-count", 10000),
        ("--listen-peer-urls=http://a:1, ", "listen-peer-urls", ("http://a:1",)),
        (
            "--listen-peer-urls=",
            "listen-peer-urls",
            ("http://localhost:2380", "http://localhost:7001"),
        ),
        ('--name="', "name", '"'),
        ("--data-dir='a' 'b'", "data-dir", "'a' 'b'"),
    ],
)
def test_flag_with_unusual_spelling_is_accepted(word: str, name: str, value: object) -> None:
    assert read([word], {}).values[name] == value
    variable, _, text = word.lstrip("-").partition("=")
    variable = f"ETCD_{variable.upper().replace('-', '_')}"
    assert read([], {variable: text}).values[name] == value


def test_environment_variable_sets_its_flag_and_is_logged() -> None:
    settings = read([], {"ETCD_NAME": "a", "ETCD_DATA_DIR": "", "PATH": "/bin"})
    assert settings.text("name") == "a"
    assert settings.explicit == {"name"}
    text = "recognized and used environment variable ETCD_NAME=a"
    assert settings.notes == [Note(LOGGER, logging.DEBUG, text)]


def test_command_line_takes_precedence_over_the_environment() -> None:
    settings = read(["-snapshot-count", "5"], {"ETCD_SNAPSHOT_COUNT": "many"})
    assert settings.number("snapshot-count") == 5
    assert [note.text for note in settings.notes] == [
        "recognized environment variable ETCD_SNAPSHOT_COUNT, but unused: "
        "shadowed by corresponding flag"
    ]


def test_unknown_environment_variable_is_only_a_warning() -> None:
    """Container images have ETCD_ variables of their own."""
    settings = read([], {"ETCD_VERSION": "v2.3.8", "ETCD_SERVICE_HOST": "10.0.0.1"})
    assert settings.notes == [
        Note(LOGGER, logging.WARNING, f"unrecognized environment variable {name}")
        for name in ("ETCD_SERVICE_HOST", "ETCD_VERSION")
    ]


def test_misspelt_environment_variable_gets_a_suggestion() -> None:
    (note,) = read([], {"ETCD_DATADIR": "infra0.etcd"}).notes
    assert note.text.endswith(" variable ETCD_DATADIR; did you mean ETCD_DATA_DIR?")


def test_mistake_in_the_environment_names_the_variable() -> None:
    with pytest.raises(ConfigError) as caught:
        read([], {"ETCD_DEBUG": "maybe"})
    assert str(caught.value) == 'invalid value "maybe" for ETCD_DEBUG: expected true or false'
    assert caught.value.exit_status == 1


@pytest.mark.parametrize(
    ("word", "text"),
    [
        ("-h", "Examples:"),
        ("--help", "Examples:"),
        ("--help-all", "-initial-cluster-token 'etcd-cluster'"),
        ("-help-all", "-initial-cluster-token 'etcd-cluster'"),
        ("--version", "etcd Version: 3.7.5\npyetcd Version: "),
    ],
)
def test_help_and_version_exit_without_starting_the_server(word: str, text: str) -> None:
    with pytest.raises(ShowAndExit) as caught:
        read(["-name", "a", word], {})
    assert text in caught.value.text


def test_unsupported_flag_is_accepted_only_with_its_default() -> None:
    read(["-experimental-v3demo=false"], {}).check_support()
    with pytest.raises(ConfigError) as caught:
        read(["-experimental-v3demo"], {}).check_support()
    assert (
        str(caught.value)
        == "--experimental-v3demo is not supported: members always serve the v3 API"
    )


@pytest.mark.parametrize(
    ("argv", "line"),
    [
        (["-enable-pprof"], "--enable-pprof has no effect: only Go programs have these profiles"),
        (["-vv"], 'flag "-vv" is no longer supported - ignoring.'),
    ],
)
def test_ineffective_flag_causes_a_warning(argv: list[str], line: str) -> None:
    settings = read(argv, {})
    settings.check_support()
    assert settings.notes == [Note(LOGGER, logging.WARNING, line)]


@pytest.mark.parametrize(
    ("name", "text", "value"),
    [
        ("quota-backend-bytes", "64MiB", 64 << 20),
        ("max-request-bytes", "2 MB", 2_000_000),
        ("max-request-bytes", "0x1B", 27),
        ("election-timeout", "5s", 5000),
        ("auth-token-ttl", "10m", 600),
        ("self-signed-cert-validity", "2y", 2),
        ("backup-interval", "1d", 86_400),
    ],
)
def test_unit_is_read_from_flags_variables_and_files(tmp_path, name: str, text: str, value) -> None:
    (tmp_path / "file").write_text(f"{name}: {text}")
    for argv, environ in (
        ([f"--{name}={text}"], {}),
        ([], {FLAGS[name].environment: text}),
        ([f"--config-file={tmp_path / 'file'}"], {}),
    ):
        assert read(argv, environ).values[name] == value


def test_every_size_or_duration_accepts_a_unit() -> None:
    rows = [*FLAGS.values(), *DISCOVERY.flags, *GATEWAY.flags, *GRPC_PROXY.flags]
    for row in rows:
        named = re.search(r"in (bytes|\w*seconds|years)", row.about)
        if row.kind in (Kind.NUMBER, Kind.LIMIT):
            assert row.unit == (named[1] if named else ""), row.name


@pytest.mark.parametrize(
    ("flag", "advice"),
    [
        ("--quota-backend-bytes=2G", "use 2GiB"),
        ("--quota-backend-bytes=99999999TB", "the maximum is"),
        ("--heartbeat-interval=500us", "whole milliseconds, such as 100, 100ms or 5s"),
        ("--auth-token-ttl=1M", "minutes or months"),
        ("--snapshot-count=5s", "expected an integer"),
    ],
)
def test_ambiguous_unit_is_rejected_with_the_valid_forms(flag: str, advice: str) -> None:
    with pytest.raises(ConfigError, match=advice):
        read([flag], {})


def test_version_under_the_name_etcd_has_one_line_like_that_of_etcd(monkeypatch):
    monkeypatch.setattr("sys.argv", ["/usr/bin/etcd", "--version"])
    assert version_text().lower().count("etcd version") == 1
