"""Command lines are parsed as by Go's flag package."""

from itertools import product

import click
import pytest

from pyetcd.base.parsers.go_duration import parse_duration
from pyetcd.ctl.grammar import GoCommand, split_arguments
from pyetcd.ctl.main import pyetcdctl

PARAMS = [
    click.Option(["--ttl"], default="0"),
    click.Option(["--output", "-o"], default=""),
    click.Option(["--recursive"], is_flag=True),
    click.Option(["--ask/--no-ask"]),
]


@pytest.mark.parametrize(
    ("args", "flags", "arguments"),
    [
        (["k", "v"], [], ["k", "v"]),
        (["-ttl", "5", "k"], ["--ttl=5"], ["k"]),
        (["k", "--ttl=5", "v"], ["--ttl=5"], ["k", "v"]),
        (["--ttl", "-5", "k"], ["--ttl=-5"], ["k"]),
        (["-o", "json"], ["--output=json"], []),
        (["-o=", "k"], ["--output="], ["k"]),
        (["k", "--recursive"], ["--recursive"], ["k"]),
        (["-recursive=t", "--recursive=false"], [], []),
        (["--recursive=false", "-recursive=t"], ["--recursive"], []),
        (["--ask=false"], ["--no-ask"], []),
        (["--no-ask=false"], ["--ask"], []),
        (["k", "--", "-5", "--ttl"], [], ["k", "-5", "--ttl"]),
        (["-", "k"], [], ["-", "k"]),
        (["-ttl", "1", "-ttl", "2"], ["--ttl=1", "--ttl=2"], []),
    ],
)
def test_flags_are_split_from_arguments(
    args: list[str], flags: list[str], arguments: list[str]
) -> None:
    assert split_arguments(PARAMS, args, between=True) == (flags, arguments)


@pytest.mark.parametrize("name", ["insecure-skip-tls-verify", "insecure-transport", "hex"])
def test_last_value_of_a_global_switch_overrides_earlier_ones_and_the_variable(name, monkeypatch):
    field = name.replace("-", "_")
    show = GoCommand("show", callback=click.pass_obj(lambda settings: getattr(settings, field)))
    monkeypatch.setattr(pyetcdctl, "commands", {"show": show})
    for variable, before, after in product([True, False], *[[(), (True,), (False,)]] * 2):
        monkeypatch.setenv(f"ETCDCTL_{field.upper()}", str(variable))
        args = [f"--{name}={value}" for value in before + after]
        args.insert(len(before), "show")
        assert pyetcdctl.main(args, standalone_mode=False) is (variable, *before, *after)[-1]


def test_group_flags_are_parsed_only_up_to_the_subcommand() -> None:
    split = split_arguments(PARAMS, ["-ttl", "1", "set", "-x"], between=False)
    assert split == (["--ttl=1"], ["set", "-x"])


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["--bogus"], "flag provided but not defined: -bogus"),
        (["k", "-5"], "flag provided but not defined: -5"),
        (["---ttl", "5"], "flag provided but not defined: -ttl"),
        (["--ttl"], "flag needs an argument: -ttl"),
        (["--recursive=maybe"], 'invalid boolean value "maybe" for -recursive: parse error'),
    ],
)
def test_invalid_flags_are_rejected_with_etcdctl_2_messages(args: list[str], message: str) -> None:
    with pytest.raises(click.UsageError) as caught:
        split_arguments(PARAMS, args, between=True)
    assert caught.value.message == message


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["--bogus=1"], "Error: unknown flag: --bogus"),
        (["k", "-5"], "Error: unknown shorthand flag: '5' in -5"),
        (["--ttl"], "Error: flag needs an argument: --ttl"),
        (["-o"], "Error: flag needs an argument: 'o' in -o"),
        (
            ["--recursive=maybe"],
            'Error: invalid argument "maybe" for "--recursive" flag:'
            ' strconv.ParseBool: parsing "maybe": invalid syntax',
        ),
    ],
)
def test_invalid_flags_are_rejected_with_etcdctl_3_messages(
    args: list[str], message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("ETCDCTL_API")
    with pytest.raises(click.UsageError) as caught:
        split_arguments(PARAMS, args, between=True)
    assert caught.value.message == message


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("1s", 1.0),
        ("500ms", 0.5),
        ("1m30s", 90.0),
        ("1.5h", 5400.0),
        (".5s", 0.5),
        ("0", 0.0),
        ("-2s", -2.0),
        ("+2us", 2e-6),
        ("", None),
        ("5", None),
        ("1x", None),
        ("s", None),
        ("1s ", None),
        ("1s5", None),
    ],
)
def test_duration_is_parsed_as_in_go(text: str, seconds: float | None) -> None:
    assert parse_duration(text) == (None if seconds is None else pytest.approx(seconds))
