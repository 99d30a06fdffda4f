"""What pyetcdctl does differently for a person at a terminal, and leaves unchanged for scripts."""

import os
import subprocess
import sys
from contextlib import suppress

import pytest

from pyetcd.ctl.main import run
from scripts.harness import hosts
from scripts.harness.init_cluster import InitCluster

pytestmark = pytest.mark.slow

CTL = [sys.executable, "-m", "pyetcd.ctl"]


@pytest.fixture(autouse=True)
def variables(api, monkeypatch):
    monkeypatch.delenv("ETCDCTL_API")
    monkeypatch.delenv("NO_COLOR", raising=False)
    monkeypatch.setenv("TERM", "xterm")


def on_terminal(*command):
    """Return what a command shows on a terminal."""
    screen, terminal = os.openpty()
    output = b""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal):
        os.close(terminal)
        with open(screen, "rb", buffering=0) as reader, suppress(OSError):
            while data := reader.read(4096):
                output += data
    return output.decode().replace("\r\n", "\n")


def in_pipe(*command):
    pipe = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.run(command, text=True, check=False, **pipe).stdout


@pytest.mark.parametrize("line", ["diff a b", "cp b a --overwrite --diff", "history a --diff"])
def test_diffs_are_in_color_but_values_cannot_add_any(etcd, line):
    for key, value in ("a", "new\x1b[5m"), ("b", "new\x1b[5m"), ("a", "old"), ("a", "new\x1b[5m"):
        etcd.client.put(key, value)
    if "history" not in line:
        etcd.client.put("a", "old")
    output = on_terminal(*CTL, "--endpoints", etcd.url, *line.split())
    assert "\x1b[31m-old\x1b[0m\n\x1b[32m+new\\x1b[5m\x1b[0m\n" in output


def test_health_is_in_color_only_where_that_is_wanted(etcd, monkeypatch):
    command = [*CTL, "--endpoints", etcd.url, "health"]
    status = in_pipe(*command).partition(":")[0]
    color = {"HEALTHY": 32, "WARNING": 33}[status]
    assert on_terminal(*command).startswith(f"\x1b[{color}m{status}\x1b[0m: ")
    for variable in "NO_COLOR=1", "TERM=dumb":
        assert on_terminal("env", variable, *command).startswith(f"{status}: ")


@pytest.mark.parametrize(("name", "output"), [("del", "0\n"), ("history", "")])
def test_folder_is_explained(etcd, capsys, monkeypatch, name, output):
    etcd.client.put("shop/config/a", "1")

    def ctl(*arguments):
        assert run(["--endpoints", etcd.url, name, *arguments]) == 0
        return tuple(capsys.readouterr())

    assert ctl("shop/config/") == (output, "")
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    note = "Note: this is a folder; add --prefix, or run: pyetcdctl list shop/config/\n"
    assert ctl("shop/config/") == ctl("shop/config") == (output, note)
    assert "del --prefix" not in (wildcard := ctl("shop/*")[1])
    assert wildcard.startswith("Note: * is not a wildcard")
    assert ctl("shop/other/") == (output, "")
    assert ctl("shop/config/a")[1] == ""


@pytest.mark.parametrize(
    ("name", "is_refused"),
    [("a.toml", True), (".env.local", True), ("env.json", False), ("test-env", False)],
)
def test_export_leaves_a_file_of_another_format_alone(etcd, capsys, tmp_path, name, is_refused):
    etcd.client.put("a", "1")
    (file := tmp_path / name).write_text("a=2")
    assert run(["--endpoints", etcd.url, "export", "a", str(file)]) == 128 * is_refused
    assert file.read_text().startswith("a=2" if is_refused else "{")
    assert ("ends in .json" in capsys.readouterr().err) == is_refused


def test_lock_does_not_explain_how_to_find_an_owner_that_it_names(etcd):
    with etcd.client.lock("job", value="me"):
        output = on_terminal(*CTL, "--endpoints", etcd.url, "lock", "--wait=0s", "job")
    assert output == "Error: did not get the lock job within 0 s\nlast known owner: 'me'\n"


CLIENT_FILES = {"cacert": "ca.pem", "cert": "client.pem", "key": "client-key.pem"}


def test_undo_command_names_the_client_folder_instead_of_its_files(tmp_path):
    if reason := hosts.why_not():
        pytest.skip(reason)
    (tmp_path / "a.json").write_text('{"a": "1"}')
    with InitCluster(tmp_path, size=1) as cluster:
        folder = cluster.admin.folder

        def undo_of(runner, *flags):
            command = [
                "env",
                f"PYETCDCTL_DIR={folder}",
                *CTL,
                *flags,
                "import",
                tmp_path / "a.json",
            ]
            undo = runner(*cluster.hosts.enter([*map(str, command)])).split("to undo this: ")[1]
            script = f'pyetcdctl() {{ {" ".join(CTL)} "$@"; }}; {undo}'
            assert "1 deleted" in in_pipe(*cluster.hosts.enter(["bash", "-c", script]))
            return undo

        short = undo_of(on_terminal)
        assert short.startswith(f"PYETCDCTL_DIR={folder} pyetcdctl revert a --to ")
        assert "--cert" not in short
        assert f"--cert={folder}/client.pem" in undo_of(in_pipe)
        one = f"--endpoints={cluster.endpoints[0]}"
        files = [f"--{flag}={folder}/{file}" for flag, file in CLIENT_FILES.items()]
        assert one in undo_of(on_terminal, one, *files)
