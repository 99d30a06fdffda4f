"""The commands history, diff and revert, and the moments that people type."""

import re
import shlex
import sys
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import TypeAlias

import pytest

from pyetcd.ctl.main import run
from pyetcd.ctl.settings import Failed, Settings
from pyetcd.ctl.v3.moment import Moment, parse
from pyetcd.ctl.v3.undo import parse_revisions, reimport_command, undo_command
from pyetcd.testing import Server

# Runs a command line -> exit code, output with "TIME" for each time
Ctl: TypeAlias = Callable[..., tuple[int, list[str]]]

NOW = 1_766_560_720


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("now", Moment()),
        ("17", Moment(revision=17)),
        ("Revision 17", Moment(revision=17)),
        ("4 seconds ago", Moment(seconds_ago=4)),
        ("1h30m", Moment(seconds_ago=5400)),
        ("2025-12-23T12:00Z", Moment(time=1_766_491_200)),
    ],
)
def test_point_in_time_is_a_revision_a_time_or_a_duration(typed: str, expected: Moment) -> None:
    assert parse(typed, NOW) == expected


@pytest.mark.parametrize("typed", ["2027-01-01", "last week", "0x", ""])
def test_invalid_point_in_time_is_rejected_with_an_example(typed: str) -> None:
    with pytest.raises(Failed) as raised:
        parse(typed, NOW)
    assert 'ago", or a revision' in raised.value.args[1]


@pytest.fixture
def ctl(etcd: Server, capfd: pytest.CaptureFixture[str]) -> Ctl:
    def command(*args: str) -> tuple[int, list[str]]:
        capfd.readouterr()
        code = run(["--endpoints", etcd.url, *args])
        output = "".join(capfd.readouterr())
        return code, re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "TIME", output).splitlines()

    return command


def test_folder_can_be_diffed_and_reverted(etcd: Server, ctl: Ctl) -> None:
    for key, value in (("f/a", "1\n2\n3"), ("f/gone", "x"), ("g", "other")):
        last = etcd.client.put(key, value)
    etcd.client.put("f/a", "1\n2\n4")
    etcd.client.delete("f/gone")
    etcd.client.put("f/it's new", "")
    folder = ("--prefix", "f/")
    assert ctl("history", *folder, "--from", str(last)) == (
        0,
        [
            f"{last + 1}  TIME  PUT f/a 1",
            "2",
            "4",
            f"{last + 2}  TIME  DELETE f/gone",
            f"{last + 3}  TIME  PUT f/it's new ",
        ],
    )
    assert ctl("history", "f/a", "--to", str(last))[1][0] == f"{last - 2}  TIME  PUT 1"
    assert ctl("diff", *folder, "--from", str(last), "--to", str(last + 2)) == (
        0,
        [
            f"f/a  (TIME, revision {last + 1})",
            *(" 1", " 2", "-3", "+4"),
            f"f/gone  (TIME, revision {last + 2})",
            "-x",
        ],
    )
    assert ctl("revert", *folder, "--to", str(last), "--dry-run") == (
        0,
        [
            "put f/a",
            "put f/gone",
            "delete f/it's new",
            "would change: 2 put, 1 deleted, 0 left out",
        ],
    )
    assert ctl("revert", *folder, "--to", str(last)) == (
        0,
        [
            "changed: 2 put, 1 deleted, 0 left out",
            f"to undo this: pyetcdctl revert --prefix f/ --to {last + 3} --only {last + 4}"
            f" --endpoints={etcd.url}",
        ],
    )
    assert etcd.client.get_value("f/a") == b"1\n2\n3"
    assert ctl("revert", *folder, "--to", str(last)) == (
        0,
        ["changed: 0 put, 0 deleted, 0 left out"],
    )
    ctl("revert", "f/it's new", "--to", str(last + 3))
    assert etcd.client.get("f/it's new") is not None


def test_undo_of_a_revert_keeps_later_writes(etcd: Server, ctl: Ctl) -> None:
    etcd.client.put("shop/a", "right")
    right = etcd.client.put("shop/b", "right")
    for key in ("shop/a", "shop/b"):
        etcd.client.put(key, "wrong")
    undo = ctl("revert", "--prefix", "shop/", "--to", str(right))[1][-1]
    for key in ("shop/b", "shop/order"):
        etcd.client.put(key, "later")
    code, lines = ctl(*shlex.split(undo.removeprefix("to undo this: pyetcdctl ")))
    assert code == 1
    assert lines[0] == "left out shop/b: it has been changed since"
    values = [kv.value for kv in etcd.client.get_prefix("shop/").kvs]
    assert values == [b"wrong", b"later", b"later"]


def test_undo_of_a_move_keeps_a_value_that_it_cannot_move_back(etcd: Server, ctl: Ctl) -> None:
    for key in ("db/url", "db/user"):
        etcd.client.put(key, "prod")
    undo = ctl("mv", "--prefix", "db/", "database/")[1][-1]
    etcd.client.put("db/url", "default")
    args = shlex.split(undo.removeprefix("to undo this: pyetcdctl "))
    assert ctl(*args, "--dry-run")[0] == 0
    code, lines = ctl(*args)
    assert (code, lines[:3], lines[-1]) == (
        1,
        [
            "left out database/url: it has the value of db/url, which was not restored",
            "left out db/url: it has been changed since",
            "changed: 1 put, 1 deleted, 2 left out",
        ],
        'Error: the revert is incomplete: it left out 2 keys, such as "database/url"',
    )
    assert etcd.client.get_value("database/url") == etcd.client.get_value("db/user") == b"prod"


def test_revert_fails_if_any_renamed_key_has_to_keep_its_new_name(etcd: Server, ctl: Ctl) -> None:
    before = etcd.client.put("f/old", "value")
    ctl("mv", "f/old", "f/renamed")
    for key in ("f/a", "f/old"):
        etcd.client.put(key, "", ttl_seconds=600)
    assert ctl("revert", "--prefix", "f/", "--to", str(before))[0] == 1
    assert etcd.client.get_value("f/renamed") == b"value"


def test_revert_to_a_time_succeeds_although_it_skips_leased_keys(etcd, ctl: Ctl) -> None:
    before = etcd.client.put("f/a", "")
    etcd.client.put("f/worker", "", ttl_seconds=60)
    code, lines = ctl("revert", "--prefix", "f/", "--to", str(before))
    assert (code, lines[-1]) == (0, "changed: 0 put, 0 deleted, 1 left out")


def test_revert_previews_the_values_that_it_restores(etcd: Server, ctl: Ctl) -> None:
    first, second, _, last = (etcd.client.put("a", value) for value in "1234")
    summary = "would change: 1 put, 0 deleted, 0 left out"
    assert ctl("revert", "a", "--to", str(first), "--diff")[1] == ["put a", "-4", "+1", summary]
    only = ("--only", f"{second},{last}")
    assert ctl("revert", "a", *only, "--diff")[1] == ["put a", "-4", "+3", summary]
    assert etcd.client.get_value("a") == b"4"
    ctl("revert", "a", *only)
    assert etcd.client.get_value("a") == b"3"


def test_history_shows_the_changed_json_field(etcd: Server, ctl: Ctl) -> None:
    etcd.client.put("a", '{"x":1,"y":2}')
    last = etcd.client.put("a", '{"x":1,"y":3}')
    assert ctl("history", "a", "--limit", "1", "--diff")[1] == [
        f"{last}  TIME  PUT a",
        *(" {", '   "x": 1,', '-  "y": 2', '+  "y": 3', " }"),
    ]


def test_two_folders_are_compared(etcd: Server, ctl: Ctl) -> None:
    for key, value in {"qa/a": 1, "qa/b": 2, "qa/c": 3, "qa2/x": 0, "p/a": 1, "p/b": 5}.items():
        before = etcd.client.put(key, str(value))
    etcd.client.put("p/d", "4")
    lines = ["qa/b  (differs from p/b)", "-2", "+5", "qa/c  (missing in p/)", "-3"]
    assert ctl("diff", "--prefix", "qa", "p/") == (0, [*lines, "p/d  (missing in qa/)", "+4"])
    assert ctl("diff", "--prefix", "qa", "p/", "--to", str(before)) == (0, lines)
    assert ctl("diff", "qa/a", "p/a") == (0, [])
    assert ctl("diff", "--prefix", "qa", "typo") == (1, ['Error: there is no key "typo/"'])


def test_lists_of_revisions_use_ranges() -> None:
    revisions = [7, 9, 10, 11, 12, 20]
    command = undo_command("a b", revisions, is_prefix=False, settings=Settings())
    assert command == "pyetcdctl revert 'a b' --to 6 --only 7,9-12,20"
    assert parse_revisions(command.split()[-1]) == revisions


@pytest.mark.parametrize(
    ("endpoints", "shown"),
    [
        ("https://root:secret@a:1,https://b:1", "https://a:1,https://b:1"),
        ("root:se@cret@a:1,root:secret@b:1", "a:1,b:1"),
        ("unix://etcd@a.sock", "unix://etcd@a.sock"),
    ],
)
def test_undo_command_has_the_endpoints_but_no_password(endpoints: str, shown: str) -> None:
    settings = Settings(endpoints=endpoints, user="ann:se:cret", cert="ann@a.pem")
    command = undo_command("a", [7], is_prefix=False, settings=settings)
    assert command.endswith(f" --endpoints={shown} --cert=ann@a.pem --user=ann")


@pytest.mark.parametrize("variable", ["same", "other"])
def test_undo_command_reaches_the_same_cluster_in_the_same_environment(monkeypatch, variable):
    for name in (
        "endpoints",
        "discovery_srv",
        "discovery_srv_name",
        "cacert",
        "cert",
        "key",
        "user",
    ):
        monkeypatch.setenv(f"ETCDCTL_{name.upper()}", variable)
        settings = Settings(password="secret", auth_jwt_token="secret", **{name: "same"})
        flag = "" if variable == "same" else f" --{name.replace('_', '-')}=same"
        command = undo_command("a", [7], is_prefix=False, settings=settings)
        assert command == f"pyetcdctl revert a --to 6 --only 7{flag}"


@pytest.mark.parametrize(("was_empty", "calls"), [(True, 1), (False, 2)])
def test_undo_without_revert_reaches_the_same_cluster(was_empty: bool, calls: int) -> None:
    command = reimport_command("a/", [7], Settings(endpoints="other:1"), was_empty=was_empty)
    assert command.count("pyetcdctl") == command.count("pyetcdctl --endpoints=other:1 ") == calls


def test_undo_command_on_a_terminal_needs_no_client_folder(monkeypatch) -> None:
    monkeypatch.delenv("PYETCDCTL_DIR", raising=False)
    for stream in sys.stdout, sys.stderr:
        monkeypatch.setattr(stream, "isatty", lambda: True)
    command = undo_command("a", [7], is_prefix=False, settings=Settings())
    assert command == "pyetcdctl revert a --to 6 --only 7"


@pytest.mark.parametrize("only", ["", "x", "9-7", "7,", "0", "2-999999999999", "3"])
def test_invalid_list_of_revisions_is_refused(ctl: Ctl, only: str) -> None:
    assert ctl("revert", "a", "--to", "3", "--only", only)[0] == 128


@pytest.mark.slow
def test_revert_reports_what_it_resolved_on_stderr(etcd: Server, capfd) -> None:
    revision = etcd.client.put("a", "right")
    time.sleep(1.1)
    moment = f"@{int(time.time())}"
    time.sleep(1.1)
    etcd.client.put("a", "wrong")
    capfd.readouterr()
    assert run(["--endpoints", etcd.url, "revert", "a", "--to", moment]) == 0
    out, err = capfd.readouterr()
    assert out.startswith("changed: 1 put")
    assert re.fullmatch(rf'"{moment}" is \S+ \S+[-+]\d\d:\d\d, revision {revision}\n', err)


def test_time_warns_if_the_clocks_of_cluster_and_client_differ(ctl: Ctl, monkeypatch) -> None:
    ahead = SimpleNamespace(time=lambda: time.time() + 3600)
    monkeypatch.setattr("pyetcd.ctl.v3.moment.time", ahead)
    _, lines = ctl("get", "a", "--at", f"@{time.time() + 60}")
    # The time that the request takes reduces the measured difference.
    assert re.match(r"Warning: the cluster's clock is (359|360)\d seconds behind", lines[0])


def test_undo_command_works_for_a_key_that_starts_with_a_dash(etcd: Server, ctl: Ctl) -> None:
    first = etcd.client.put("-a b", "old")
    etcd.client.put("-a b", "new")
    _, lines = ctl("revert", "--to", str(first), "--", "-a b")
    command = lines[-1].removeprefix("to undo this: pyetcdctl ")
    assert ctl(*shlex.split(command))[0] == 0
    assert etcd.client.get_value("-a b") == b"new"


@pytest.mark.parametrize(
    "line",
    ["get a --at", "history a --from", "history a --to", "diff a --from 1 --to", "revert a --to"],
)
def test_empty_time_argument_does_not_mean_now(ctl: Ctl, line: str) -> None:
    code, lines = ctl(*line.split(), "")
    assert code == 1
    assert lines == [
        f"Error: {line.split()[-1]} is empty",
        "specify a time, or omit the flag",
    ]


def test_revert_of_a_folder_without_prefix_says_why_nothing_changed(etcd, ctl: Ctl) -> None:
    revision = etcd.client.put("shop/a", "good")
    etcd.client.put("shop/a", "bad")
    for name, has_hint in (("shop/", True), ("shop", True), ("sho", False)):
        code, lines = ctl("revert", name, "--to", str(revision))
        assert (code, any("add --prefix" in line for line in lines)) == (0, has_hint)
    assert etcd.client.get_value("shop/a") == b"bad"


def test_revert_to_zero_explains_that_it_is_not_the_first_revision(ctl: Ctl) -> None:
    code, lines = ctl("revert", "a", "--to", "0")
    assert (code, lines[0]) == (128, 'Error: --to "0" means now, so nothing would change')


@pytest.mark.parametrize("is_compacted", [False, True])
def test_time_before_the_retained_history_reports_the_earliest_known_time(
    etcd, ctl, is_compacted
) -> None:
    revision = etcd.client.put("a", "")
    if is_compacted:
        ctl("compaction", str(revision))
    code, lines = ctl("get", "a", "--at", "2 days ago")
    assert code == 1
    assert lines[0].startswith("Error: the cluster's history starts at TIME, revision ")
    assert ("--auto-compaction-retention" in lines[1]) == is_compacted


@pytest.mark.parametrize(
    "line", ["diff a", "revert a", "get a --at x", "get a --at 3 --rev 3", "diff a --from x"]
)
def test_missing_or_unknown_point_in_time_is_rejected(ctl: Ctl, line: str) -> None:
    assert ctl(*line.split())[0] == 128
