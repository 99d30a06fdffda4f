"""Commands in the scripts of users, which share their standard input with other programs."""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path
from urllib.request import Request, urlopen

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server


def script(etcd: Server, text: str, typed: str = "") -> str:
    """Run a shell script with the command `ctl`, and return its output."""
    ctl = f'ctl() {{ "{sys.executable}" -m pyetcd.ctl "$@"; }}\n'
    environment = {**os.environ, "ETCDCTL_ENDPOINTS": etcd.url}
    ended = subprocess.run(
        ["bash", "-c", ctl + text],
        input=typed,
        env=environment,
        capture_output=True,
        text=True,
        check=True,
    )
    return ended.stdout


def test_alarm_disarm_clears_all_alarms(etcd: Server, capsys: pytest.CaptureFixture[str]) -> None:
    alarms = [(etcd.member_id, "NOSPACE"), (7, "CORRUPT")]
    for member_id, alarm in alarms:
        fields = {"action": "ACTIVATE", "memberID": member_id, "alarm": alarm}
        urlopen(Request(f"{etcd.url}/v3/maintenance/alarm", json.dumps(fields).encode())).close()
    ctl = ["--endpoints", etcd.url]
    assert run([*ctl, "put", "a", "1"]) == 1
    capsys.readouterr()
    assert run([*ctl, "alarm", "disarm"]) == 0
    lines = {f"memberID:{member_id} alarm:{alarm} " for member_id, alarm in alarms}
    assert set(capsys.readouterr().out.splitlines()) == lines
    assert run([*ctl, "alarm", "disarm", "-w", "json"]) == 0
    assert run([*ctl, "alarm", "list"]) == 0
    assert run([*ctl, "put", "a", "1"]) == 0
    assert capsys.readouterr().out == "{}\nOK\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    ["lock l -- cat", "watch k --rev=1 -- sh -c 'cat; kill $PPID'"],
    ids=["lock", "watch"],
)
def test_child_program_does_not_consume_the_scripts_stdin(etcd: Server, command: str) -> None:
    etcd.client.put("k", "v")
    loop = f"while read host; do ctl {command} >/dev/null; echo $host; done"
    assert script(etcd, loop, "a\nb\nc\n") == "a\nb\nc\n"


@pytest.mark.slow
@pytest.mark.every_build
def test_watch_exits_if_its_program_cannot_start(
    etcd: Server, tmp_path, capsys: pytest.CaptureFixture[str]
) -> None:
    etcd.client.put("k", "v")
    text = tmp_path / "text"
    text.touch()
    for program, reason in (("nosuch", "not found in $PATH"), (str(text), "Permission denied")):
        assert run(["--endpoints", etcd.url, "watch", "k", "--rev=1", "--", program]) == 1
        assert f'error (exec: "{program}": ' in (error := capsys.readouterr().err)
        assert reason in error


@pytest.mark.slow
def test_interactive_watch_uses_the_key_from_the_environment(etcd: Server) -> None:
    etcd.client.put("k", "v")
    line = "watch --rev 1 -- sh -c 'kill $PPID'"
    text = f"export ETCDCTL_WATCH_KEY=k; ctl watch --interactive <<< {shlex.quote(line)}; true"
    assert script(etcd, text) == "PUT\nk\nv\n"


@pytest.mark.slow
@pytest.mark.every_build
def test_interactive_watch_reports_progress_after_all_events(etcd: Server) -> None:
    ctl = [sys.executable, "-m", "pyetcd.ctl", "--endpoints", etcd.url]
    pipe = subprocess.PIPE
    with subprocess.Popen([*ctl, "watch", "-i"], stdin=pipe, stdout=pipe, stderr=pipe) as watch:
        assert watch.stdin
        assert watch.stdout
        assert watch.stderr
        revision = etcd.client.put("k", "v")
        watch.stdin.write(b"watch\nwatch k --rev=%d\nprogress\n" % revision)
        watch.stdin.flush()
        wrong = watch.stderr.readline()
        printed = [watch.stdout.readline() for _ in range(4)]
        watch.terminate()
    assert b"key is not provided" in wrong
    assert printed == [b"PUT\n", b"k\n", b"v\n", b"progress notify: %d\n" % revision]


def test_lock_that_was_deleted_while_its_program_ran_is_reported(
    etcd: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    for code, reported in ((0, 1), (3, 3)):

        async def delete_lock(program: list[str], variables: dict[str, str], code=code) -> int:
            etcd.client.delete(variables["ETCD_LOCK_KEY"])
            return code

        monkeypatch.setattr("pyetcd.ctl.v3.lock.run_program", delete_lock)
        assert run(["--endpoints", etcd.url, "lock", "job", "--", "program"], "etcdctl") == reported
        assert "job was lost" in capsys.readouterr().err


def test_lock_reports_the_signal_that_killed_its_program(
    etcd: Server, capsys: pytest.CaptureFixture[str]
) -> None:
    command = ["lock", "--ttl=0", "job", "--", "sh", "-c", "kill -KILL $$"]
    assert run(["--endpoints", etcd.url, *command]) == 255
    error = capsys.readouterr().err
    assert "using 60 seconds" in error
    assert "Error: signal: killed" in error


def test_lock_without_a_program_prints_its_key_and_is_held_until_a_signal(
    etcd: Server, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def wait_for_signal(_lock: object) -> None:
        held.extend(kv.key for kv in etcd.client.get_prefix("job/").kvs)

    held: list[str] = []
    monkeypatch.setattr("pyetcd.ctl.v3.lock._wait_for_signal", wait_for_signal)
    assert run(["--endpoints", etcd.url, "lock", "job"]) == 0
    assert (len(held), capsys.readouterr().out.split()[:1]) == (1, held)
    assert etcd.client.count_prefix("job/") == 0


@pytest.mark.slow
@pytest.mark.every_build
def test_undelete_sees_the_changes_on_both_sides_of_a_compaction(
    etcd: Server, capsys: pytest.CaptureFixture[str]
) -> None:
    ctl = ["--endpoints", etcd.url]
    assert run([*ctl, "undelete", "a"]) == 1
    assert run([*ctl, "compaction", str(etcd.client.put("a", "1"))]) == 0
    etcd.client.put("b", "2")
    for key in "ab":
        assert run([*ctl, "undelete", key]) == 1
        assert f"{key} exists" in capsys.readouterr().err
    etcd.client.delete("a")
    assert run([*ctl, "undelete", "a"]) == 0
    assert etcd.client.get_value("a") == b"1"


@pytest.mark.slow
@pytest.mark.every_build
def test_undelete_restores_the_key_of_an_expired_lease_only_on_request(
    etcd: Server, capsys: pytest.CaptureFixture[str]
) -> None:
    ctl = ["--endpoints", etcd.url, "undelete"]
    with etcd.client.lock("job") as lock:
        pass
    assert run([*ctl, lock.key]) == 1
    assert "add --without-lease" in capsys.readouterr().err
    assert etcd.client.get(lock.key) is None
    assert run([*ctl, "--without-lease", lock.key]) == 0
    with etcd.client.lease() as lease:
        etcd.client.put("service", "up", lease=lease)
        etcd.client.delete("service")
        assert run([*ctl, "service"]) == 0
        assert (found := etcd.client.get("service"))
        assert found.lease == lease.id


@pytest.mark.slow
@pytest.mark.every_build
def test_observer_of_an_election_waits_for_its_first_leader(etcd: Server) -> None:
    ctl = [sys.executable, "-m", "pyetcd.ctl", "--endpoints", etcd.url, "--debug"]
    pipe = subprocess.PIPE
    with subprocess.Popen([*ctl, "elect", "job", "-l"], stdout=pipe, stderr=pipe) as observer:
        assert observer.stdout
        assert observer.stderr
        assert b"/v3/watch" in observer.stderr.readline()
        with etcd.client.campaign("job", "me"):
            observer.stdout.readline()
            assert observer.stdout.readline() == b"me\n"
        observer.terminate()


@pytest.mark.slow
def test_input_is_stored_as_typed_in_every_locale(etcd: Server) -> None:
    text = r"export PYTHONIOENCODING=latin-1; printf '\nput k caf\xe9\xc3\xa9\n\n\n' | ctl txn"
    assert script(etcd, text) == "SUCCESS\n\nOK\n"
    found = etcd.client.get("k")
    assert found is not None
    assert found.value == b"caf\xe9\xc3\xa9"


@pytest.mark.slow
def test_several_commands_read_their_passwords_from_successive_input_lines(etcd: Server) -> None:
    text = "ctl user add a --interactive=false; ctl user add b --interactive=false; cat"
    assert script(etcd, text, "one\ntwo\nrest\n") == "User a created\nUser b created\nrest\n"


@pytest.mark.slow
def test_empty_line_is_an_empty_password(
    etcd: Server,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    (tmp_path / "typed").write_text("\n")
    with (tmp_path / "typed").open() as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        command = ["--endpoints", etcd.url, "user", "add", "u", "--interactive=false"]
        assert run(command) == 0
    assert capsys.readouterr().out == "User u created\n"
