"""What `pyetcd apply` makes of the output of `ssh`, which a script stands in for."""

import os
import signal
import subprocess
import sys
import tarfile
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import closing
from io import BytesIO
from pathlib import Path

import pytest

from pyetcd.deployment import command
from pyetcd.deployment.apply.remote import Remote, Service, StepFailed
from pyetcd.deployment.machines import Machine

Connect = Callable[[str], Remote]
SAVE_SCRIPT = 'echo "$script" > script\n'


@pytest.fixture
def connect(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Connect:
    """A function that returns a machine on which every step runs the given commands."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))

    def connect(commands: str) -> Remote:
        Path("ssh").write_text(f"#!/bin/sh\nread -r script\n{commands}\n")
        Path("ssh").chmod(0o700)
        return Remote(Machine("a", "a.test"), "run", print)

    return connect


def report(name: str, text: str = "") -> str:
    return f"echo 'pyetcd-report {name} {b64encode(text.encode()).decode()}'\n"


def saved_script() -> str:
    return b64decode(Path("script").read_text()).decode()


def test_a_lock_is_kept_alive(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pyetcd.deployment.apply.remote._HEARTBEAT_SECONDS", 0.001)
    os.mkfifo("received")
    echo = "read -r first; read -r second; echo $first $second > received"
    with closing(connect(report("lock", "held") + echo)) as remote:
        assert remote.lock() == "held"
        assert Path("received").read_text() == "alive alive\n"


@pytest.mark.parametrize(
    ("commands", "reason"),
    [
        ("", "ssh printed nothing"),
        ("echo Welcome; echo sudo: denied; echo", "sudo: denied; log in as root"),
    ],
)
def test_a_failed_login_is_explained(connect: Connect, commands: str, reason: str) -> None:
    with closing(connect(commands)) as remote, pytest.raises(StepFailed, match=f"^{reason}"):
        remote.lock()


def test_a_download_is_kept_apart_from_the_login_and_the_messages(
    connect: Connect, capsys: pytest.CaptureFixture[str]
) -> None:
    archive = BytesIO()
    remote = connect(f"echo Welcome; {report('begin')}echo data; echo a \x1bwarning >&2")
    remote.run("restore", download=archive)
    assert (archive.getvalue(), capsys.readouterr().out) == (b"data\n", "  a: a warning\n")


@pytest.mark.parametrize(
    ("properties", "flags"),
    [
        ("", ""),
        ("ActiveState=active MainPID=7 UnitFileState=enabled", "is_running is_active is_enabled"),
        ("ActiveState=activating MainPID=7 NRestarts=0 Job=", "is_running"),
        ("ActiveState=deactivating MainPID=7 UnitFileState=enabled-runtime", "is_running"),
        ("ActiveState=activating MainPID=0 NRestarts=1 Job=", "has_exited"),
        ("ActiveState=inactive NRestarts=0 Job=7 UnitFileState=disabled", ""),
        ("ActiveState=inactive NRestarts=0 Job=", "has_exited"),
        ("ActiveState=failed NRestarts=0 Job=", "has_exited"),
    ],
)
def test_the_state_of_the_service_follows_systemds_properties(
    connect: Connect, properties: str, flags: str
) -> None:
    remote = connect(report("begin") + report("service", properties.replace(" ", "\n")))
    assert remote.service() == Service(**dict.fromkeys(flags.split(), True))


@pytest.mark.parametrize("name", ["data", "service"])
def test_a_machine_has_data_or_systemd_only_if_it_says_so(connect: Connect, name: str) -> None:
    found = connect("".join(map(report, ("begin", "digests", "version", name)))).status("/data")
    assert (found.has_data, found.has_systemd) == (name == "data", name == "service")


@pytest.mark.parametrize("outcome", ["held", "busy", "same"])
def test_the_machine_decides_who_has_its_lock(connect: Connect, outcome: str) -> None:
    with closing(connect("echo held\n" + report("lock", outcome))) as remote:
        assert remote.lock() == outcome


@pytest.mark.parametrize("end", ["exit 1", "exit 255", "kill -KILL $$"])
@pytest.mark.parametrize("output", ["", report("begin")], ids=["silent", "begun"])
def test_a_step_that_does_not_finish_fails_and_is_not_repeated(
    connect: Connect, output: str, end: str
) -> None:
    remote = connect(f"echo once >> attempts\n{output}{end}")
    with pytest.raises(StepFailed) as failure:
        remote.run("place")
    assert (failure.value.machine, Path("attempts").read_text()) == (remote.machine, "once\n")


def test_an_upload_is_private_and_ends_with_a_marker(connect: Connect) -> None:
    connect("/bin/cat > received").run("activate", upload={"first": b"1", "second": b"2"})
    with tarfile.open("received", ignore_zeros=True) as archive:
        entries = [(entry.name, entry.mode, entry.size) for entry in archive]
    assert entries == [("first", 0o600, 1), ("second", 0o600, 1), ("complete", 0o600, 0)]


def test_host_keys_and_forwarding_are_left_to_the_users_configuration(connect: Connect) -> None:
    with closing(connect('echo "$@" > arguments\n' + report("lock", "held"))) as remote:
        remote.lock()
        words = Path("arguments").read_text().partition(" a.test ")[0].split()
        options = dict(word.partition("=")[::2] for word in words)
        assert Path(options.pop("ControlPath")).parent.stat().st_mode & 0o077 == 0
    assert options.pop("ControlPersist") == "no"
    harmless = {"ConnectTimeout", "ServerAliveInterval", "RemoteCommand", "ControlMaster"}
    assert options.keys() == {"-T", "-o", *harmless}


def test_all_steps_share_the_login_of_the_lock(connect: Connect) -> None:
    with closing(connect('echo "$@" >> arguments\n' + report("lock", "held"))) as remote:
        remote.lock()
        remote.run("start")
        first, second = (line.split() for line in Path("arguments").read_text().splitlines())
    [option] = {word for word in (*first, *second) if word.startswith("ControlPath=")}
    assert {option, "ControlMaster=yes", "RemoteCommand=none"} <= {*first}
    assert {option, "ControlMaster=no"} <= {*second}
    assert not Path(option.partition("=")[2]).parent.exists()


def test_arguments_reach_a_step_verbatim_and_not_on_the_command_line(connect: Connect) -> None:
    arguments = ["hunter2 x", "$(echo a)", "`echo b`", "it's", "c; echo d", "*", "e\nf", ""]
    connect('echo "$script" > script; echo "$@" > command').run("start", *arguments)
    assert "hunter2" not in Path("command").read_text()
    header = saved_script().partition("\n#")[0]
    output = subprocess.check_output(["/bin/sh", "-c", f'{header}\nprintf "%s|" "$@"'], text=True)
    assert output.split("|") == ["run", "start", *arguments, ""]


def test_a_step_that_hangs_fails(connect: Connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pyetcd.deployment.apply.remote._MINUTE", 0.01)
    os.mkfifo("silent")
    remote = connect("read -r line < silent")
    with pytest.raises(StepFailed, match="time limit") as failure:
        remote.run("start")
    assert failure.value.machine == remote.machine
    with closing(remote), pytest.raises(StepFailed, match="the login has not completed"):
        remote.lock()


def test_rejected_settings_are_not_the_machines_fault(connect: Connect) -> None:
    with pytest.raises(StepFailed) as failure:
        connect(report("begin") + report("rejected") + "exit 1").run("prepare")
    assert failure.value.machine is None


@pytest.mark.slow
def test_ctrl_c_in_the_real_command_says_how_to_continue(
    connect: Connect, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    connect("read -r line")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    assert command.main(["a=a.test"]) == 0
    pipe = subprocess.PIPE
    with subprocess.Popen(
        [sys.executable, "-m", "pyetcd", "apply"], stdout=pipe, stderr=pipe
    ) as run:
        assert run.stdout is not None
        assert run.stdout.readline().startswith(b"Connecting")
        run.send_signal(signal.SIGINT)
        assert b"interrupted; run this again" in run.communicate()[1]
    assert run.returncode == 130


@pytest.mark.slow
def test_a_step_gets_a_whole_file_or_a_response_to_each_complete_request(connect: Connect) -> None:
    (upload := BytesIO()).write(b"data")
    connect("/bin/cat > file").run("place", upload=upload)
    assert Path("file").read_text() == "data"
    requests = report("begin") + report("request", "abc") + "read -r size\n" + report("request")
    remote = connect(f"{requests}/bin/cat > size$size; printf 'pyetcd-report request dG9y'")
    remote.run("restore", serve={b"abc": b"done"}.__getitem__)
    assert Path("size4").read_text() == "done"


@pytest.mark.slow
def test_backups_are_shared_completely_or_with_an_error(connect: Connect) -> None:
    echo = r"""read -r line; printf '3\n%s' "$line"; read -r line; printf '3\nx'"""
    with connect(SAVE_SCRIPT + report("share", "ready") + echo).share("/my-backups") as respond:
        assert respond(b"abc") == b"abc"
        with pytest.raises(StepFailed, match="connection was lost"):
            respond(b"def")
    assert " /my-backups\n" in saved_script()
    with pytest.raises(StepFailed, match="denied"), connect("echo denied").share("/"):
        pass
    with connect(report("share", "missing") + "read -r line; : > closed").share("/") as respond:
        assert respond is None
    assert Path("closed").exists()


@pytest.mark.slow
def test_a_relay_gets_its_program(connect: Connect) -> None:
    with closing(connect(SAVE_SCRIPT + report("lock", "held") + "/bin/cat")) as remote:
        remote.lock()
        assert remote.relay("url")
    assert "class Socket" in saved_script()


@pytest.mark.slow
def test_every_directory_is_measured(connect: Connect) -> None:
    reports = report("begin") + report("0", "a 2 512 3 5") + report("1", "b 1 4096")
    usages = connect(SAVE_SCRIPT + reports).measure("/full", "/empty")
    assert usages == [("a", 1024, 8, 5), ("b", 4096, 0, 0)]
    assert "measure /full /empty\n" in saved_script()


@pytest.mark.slow
def test_a_step_fails_although_a_child_of_ssh_still_blocks_the_upload(connect: Connect) -> None:
    os.mkfifo("release")
    remote = connect("exec 3<&0 > output 2>&1; read -r line < release & exit 1")
    with pytest.raises(StepFailed):
        remote.run("place", upload=BytesIO(bytes(2 << 20)))
    Path("release").write_text("\n")


def test_version_with_two_digits_is_read(connect: Connect) -> None:
    printed = "etcd Version: 3.7.5\npyetcd Version: 1.10.0 (compiled)\n"
    remote = connect(report("begin") + report("digests") + report("version", printed))
    assert remote.status("/data").version == "1.10.0 (compiled)"
