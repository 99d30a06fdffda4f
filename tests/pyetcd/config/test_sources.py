"""A setting means the same on the command line, in a variable and in the configuration file."""

import json
import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.config import ConfigError, ShowAndExit, parse
from pyetcd.config.command_line import CLIENT_COMMANDS, Value, read
from pyetcd.config.flags import FLAGS, Flag, Kind
from pyetcd.ctl.commands import SHARED, V2, V3
from tests.pyetcd.config.own_flags import OWN_FLAGS

# The other two flags select an action rather than hold a value.
SETTINGS = [flag for name, flag in FLAGS.items() if name not in ("version", "config-file")]
NUMERIC = [flag for flag in SETTINGS if flag.kind in (Kind.NUMBER, Kind.LIMIT, Kind.DURATION)]
SAMPLES = (
    *("0", "1", "10", "499", "010", "0x10", "1_000", "-1", "1.5", "1.50e2", "1e4", "60000000000"),
    *("1ns", "0.1ns", "5s", "1M", "1h30M", "64MiB", "0.1B", "0" * 120 + "5", "٣"),
    *("true", "off", "No", "null", "~", "auto", "a,b", "'a'", " a ", "a #b", "a: b", "ä"),
    *("http://127.0.0.1:1", "127.0.0.1:1"),
)
NUMBERS = st.builds(
    "{}{}{}{}".format,
    st.sampled_from(["", "0", "0.", "0.000000000", "0x", "-", "+"]),
    st.integers(0, 10**21),
    st.sampled_from(["", ".0", ".5", "e3"]),
    st.sampled_from(["", "ns", "us", "ms", "s", " m", "M", "h", "d", "y", "B", "kB", "MiB"]),
)
# YAML reads these characters literally without quotes.
PLAIN = re.compile(r"(?!null$)[-+]?\w[\w.,/]*(:[\w./]+)*")


def outcome(flag: Flag, argv: list[str], environ: dict[str, str]) -> Value | tuple[str, str]:
    """Return the flag's value, or the reason why it is rejected."""
    try:
        return read(argv, environ).values[flag.name]
    except ConfigError as error:
        return "error", str(error).partition(" for ")[2].partition(": ")[2]


def check(flag: Flag, text: str, path: Path) -> None:
    value = outcome(flag, [f"--{flag.name}={text}"], {})
    assert outcome(flag, [], {flag.environment: text}) == value, (flag.name, text)
    in_file = value
    is_plain = flag.kind is Kind.DURATION and text.isdecimal()
    if is_plain and (flag.name not in OWN_FLAGS.split() or int(text) >= 10**8):
        # This is the only difference: in etcd's files, a plain number counts nanoseconds.
        in_file = outcome(flag, [f"--{flag.name}={text}ns"], {})
    for spelling in (json.dumps(text), text)[: 2 if PLAIN.fullmatch(text) else 1]:
        path.write_text(f"{flag.name}: {spelling}\n", encoding="utf-8")
        assert outcome(flag, [f"--config-file={path}"], {}) == in_file, (flag.name, spelling)
    if flag in NUMERIC and re.search("[1-9]", re.sub("e[0-9]", "", text)):
        assert 0 not in (value, in_file), (flag.name, text)


@pytest.mark.slow
def test_every_flag_is_parsed_the_same_from_every_source(tmp_path: Path) -> None:
    tested: set[object] = set()
    for flag in SETTINGS:
        # Each kind of flag gets all samples once. Other flags of that kind share its parser.
        kind = flag.kind, flag.unit
        for text in (
            ("true" if flag.is_switch else "10", *flag.choices[-1:]) if kind in tested else SAMPLES
        ):
            check(flag, text, tmp_path / "etcd.yaml")
        tested.add(kind)


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(flag=st.sampled_from(NUMERIC), text=NUMBERS)
def test_any_number_is_parsed_the_same_from_every_source(
    tmp_path_factory: pytest.TempPathFactory, flag: Flag, text: str
) -> None:
    check(flag, text, tmp_path_factory.getbasetemp() / "numbers.yaml")


@pytest.mark.parametrize("text", ["1M", "1 M", "1h30M", "+1M"])
def test_retention_in_months_or_minutes_is_rejected(text: str) -> None:
    with pytest.raises(ConfigError, match="could mean minutes or months"):
        parse([f"--auto-compaction-retention={text}"], {})


@pytest.mark.parametrize(
    ("mode", "text", "expected"),
    [("periodic", "1Min", (0, 60)), ("periodic", "010", (0, 36_000)), ("revision", "010", (10, 0))],
)
def test_retention_is_parsed_as_in_etcd(mode: str, text: str, expected: tuple[int, int]) -> None:
    config = parse([f"--auto-compaction-mode={mode}", f"--auto-compaction-retention={text}"], {})
    assert (config.history_revisions, config.history_seconds) == expected


@pytest.mark.parametrize(("text", "number"), [("1e4", 10_000), ("1.073741824e+09", 2**30)])
def test_number_may_have_an_exponent(text: str, number: int) -> None:
    assert parse([f"--quota-backend-bytes={text}"], {}).quota_bytes == number


@pytest.mark.parametrize(
    ("flag", "warning"),
    [
        ("--data-dir=~/x", "refers to a directory named ~"),
        ("--data-dir=x\r", "ends with a carriage return"),
        ("--data-dir=~x", ""),
        ("--config=etcd.yaml", "use --config-file=FILE"),
        ("--backup-changes-interval=1s", "has no effect without --backup-dir"),
    ],
)
def test_likely_mistake_causes_a_warning(flag: str, warning: str) -> None:
    notes = parse(["--data-dir=data", flag], {}).notes
    assert [warning in note.text for note in notes] == ([True] if warning else [])


def test_unitless_number_of_nanoseconds_causes_a_warning(tmp_path: Path) -> None:
    (tmp_path / "etcd.yaml").write_text("watch-progress-notify-interval: 10\n")
    notes = read([f"--config-file={tmp_path / 'etcd.yaml'}"], {}).notes
    assert "is only 10ns; add a unit" in notes[-1].text


@pytest.mark.parametrize("name", ["backup-interval", "backup-changes-interval"])
def test_backup_interval_in_a_file_accepts_plausible_nanosecond_values(
    tmp_path: Path, name: str
) -> None:
    def seconds(number: int) -> float:
        (tmp_path / "etcd.yaml").write_text(f"{name}: {number}\n")
        return read([f"--config-file={tmp_path / 'etcd.yaml'}"], {}).seconds(name)

    assert [seconds(number) for number in (0, 10**8, 3600 * 10**9)] == [0, 0.1, 3600]
    for number in (10, 86_400_000, 10**8 - 1):
        with pytest.raises(ConfigError, match="invalid value"):
            seconds(number)


def test_help_is_also_a_command() -> None:
    with pytest.raises(ShowAndExit, match="usage: pyetcd"):
        read(["help"], {})


def test_suggested_client_commands_exist() -> None:
    assert CLIENT_COMMANDS.issubset({*V3, *V2, *SHARED})
