"""Names never become code: real shells run what pyetcdctl prints and completes."""

import io
import os
import re
import select
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest
from click.shell_completion import get_completion_class

from pyetcd.client.request import EndpointRequest
from pyetcd.ctl.main import pyetcdctl, run
from pyetcd.ctl.shell import in_quotes, quote
from pyetcd.ctl.terminal import TerminalText
from pyetcd.ctl.v2.other_api import v3_command
from pyetcd.testing import Server
from tests.support.awkward_names import NAMES, TEXT_NAMES

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("patient_completion")]

PRINT = "printf '%s\\0'"


@pytest.fixture(autouse=True)
def nothing_runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.chdir(tmp_path)
    for variable in ("HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_CACHE_HOME"):
        monkeypatch.setenv(variable, str(tmp_path))
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    yield
    assert not (tmp_path / "ran").exists()


def installed(shell: str) -> str:
    return shutil.which(shell) or pytest.skip(f"needs {shell}")


def printed(script: str, shell: str = "bash") -> list[str]:
    """Run a script, and return the words that it prints with PRINT."""
    output = subprocess.run([installed(shell), "-c", script], stdout=subprocess.PIPE, check=True)
    return output.stdout.decode(errors="surrogateescape").split("\0")[:-1]


@pytest.mark.parametrize("shell", ["bash", "zsh", "sh", "fish"])
@pytest.mark.parametrize("quoted", [quote, in_quotes])
def test_quoted_name_is_one_word(shell: str, quoted) -> None:
    names = [name for name in NAMES if shell in ("bash", "zsh") or name.isprintable()]
    assert printed(f"{PRINT} {' '.join(map(quoted, names))}", shell) == names
    assert all(quoted(name).isprintable() for name in NAMES)


def test_undo_commands_restore_exactly_their_key(etcd: Server, capfd) -> None:
    for name in NAMES:
        etcd.client.put("source", "new")
        etcd.client.put(name, "old")
        assert run(["--endpoints", etcd.url, "cp", "--overwrite", "--", "source", name]) == 0
        # The undo of the copy is a revert, which prints an undo itself.
        for expected in (b"old", b"new"):
            command = "".join(capfd.readouterr()).splitlines()[-1].removeprefix("to undo this: ")
            assert run(printed(command.replace("pyetcdctl", PRINT, 1))) == 0
            assert etcd.client.get_value(name) == expected


def test_variables_for_a_new_member_preserve_its_name(capfd) -> None:
    with Server() as server:
        ctl = ["--endpoints", server.url, "member"]
        for number, name in enumerate(NAMES, 1):
            add = ["add", "--learner", "--peer-urls", f"unix://never-started:{number}", "--", name]
            assert run([*ctl, *add]) == 0
            first, variables = capfd.readouterr().out.split("\n", 1)
            value, cluster = printed(f'{variables}{PRINT} "$ETCD_NAME" "$ETCD_INITIAL_CLUSTER"')
            assert value == name
            assert f"{name}=unix" in cluster
            assert run([*ctl, "remove", first.split()[1]]) == 0
            capfd.readouterr()


def test_suggested_commands_preserve_the_name() -> None:
    for name in TEXT_NAMES:
        assert printed(f"{PRINT} {v3_command('get', name)}")[-1] == name
        curl = EndpointRequest("POST", f"/{name} ", name.encode()).curl("http://h", name)
        assert printed(f"{PRINT} {curl}")[4:6] == [name, f"http://h/{name} "]


def test_each_name_is_one_harmless_line_on_a_terminal(etcd: Server, monkeypatch) -> None:
    for name in NAMES:
        etcd.client.put(f"a/{name.replace('/', '')}", "")
    for line in ("list a/", "cp --prefix a/ b/ --dry-run", "history --prefix a/"):
        screen = io.BytesIO()
        monkeypatch.setattr(sys, "stdout", TerminalText(screen, encoding="utf-8"))
        assert run(["--endpoints", etcd.url, *line.split()]) == 0
        lines = screen.getvalue().decode().splitlines()
        assert len(lines) == len(NAMES)
        assert all(output_line.isprintable() for output_line in lines)


def test_editor_gets_a_file_whose_name_does_not_depend_on_the_key(etcd, monkeypatch) -> None:
    Path("editor").write_text('echo "$@" >>files')
    monkeypatch.setenv("VISUAL", "sh editor")
    for name in NAMES:
        assert run(["--endpoints", etcd.url, "edit", "--", name]) == 0
    files = [Path(line).name for line in Path("files").read_text().splitlines()]
    assert len(files) == len(NAMES)
    assert all(re.fullmatch(r"pyetcdctl-edit-\w+\.txt", file) for file in files)


# ------------------------------------------------------------------------------------ completion

# Each key has a number of its own, so that typing that number selects it.
KEYS = [f"/{at:02}{name.replace('/', '')}" for at, name in enumerate(NAMES)]
COMPLETED = [key for key in KEYS if not re.search("[\x00-\x1f\udcff]", key)]


@pytest.fixture
def install(etcd: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd):
    """Return a function that installs a shell's completion, and a fast stand-in for pyetcdctl.

    The stand-in replays the real proposals for each key, and records its arguments when it is run.
    """

    def for_shell(shell: str) -> None:
        assert run(["completion", shell]) == 0
        Path("completion").write_text(capfd.readouterr().out)
        kind = get_completion_class("bash" if shell == "powershell" else shell)
        assert kind is not None
        completion = kind(pyetcdctl, {}, "pyetcdctl", "_PYETCDCTL_COMPLETE")
        for key in KEYS:
            etcd.client.put(key, "")
            items = completion.get_completions(["--endpoints", etcd.url, "get"], key[:3])
            assert [item.value for item in items] == ([key] if key in COMPLETED else [])
            Path(key[1:3]).write_text(
                "".join(f"{completion.format_completion(item)}\n" for item in items)
            )
        program = tmp_path / "pyetcdctl"
        program.write_text(
            f'#!/bin/sh\n[ "$_PYETCDCTL_COMPLETE" ] || exec {PRINT} "$@" >>arguments\n'
            'exec cat "$(printf %s "$COMP_WORDS" | tr -cd 0-9)"\n'
        )
        program.chmod(0o700)
        monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")

    return for_shell


def type_lines(command: list[str], lines: Iterable[str]) -> list[str]:
    """Type lines into an interactive shell, and return the keys that pyetcdctl has received."""
    screen, terminal = os.openpty()
    streams = {"stdin": terminal, "stdout": terminal, "stderr": terminal}
    environment = {**os.environ, "TERM": "xterm"}
    with subprocess.Popen(command, env=environment, start_new_session=True, **streams) as shell:
        try:
            for line in lines:
                os.write(screen, f"{line}\necho DONE''DONE\n".encode())
                seen = b""
                while b"DONEDONE" not in seen:
                    assert select.select([screen], [], [], 30)[0], seen
                    seen += os.read(screen, 1 << 16)
        finally:
            shell.kill()
            os.close(screen)
            os.close(terminal)
    return [
        argument for argument in Path("arguments").read_text().split("\0")[:-1] if argument != "get"
    ]


@pytest.mark.parametrize(
    ("command", "setup"),
    [("bash --norc -i", ":"), ("zsh -f -i", "autoload compinit; compinit -D -u")],
)
@pytest.mark.parametrize("typed", ["{}", '"{}', "'{}", '"{}"'])
def test_tab_and_enter_pass_the_key_unchanged(
    install, command: str, setup: str, typed: str
) -> None:
    shell, *flags = command.split()
    program = installed(shell)
    install(shell)
    lines = [f"pyetcdctl get {typed.format(key[:3])}\t" for key in COMPLETED]
    assert type_lines([program, *flags], [f"{setup}; source ./completion", *lines]) == COMPLETED


def test_fish_receives_each_key_as_one_completion(install) -> None:
    installed("fish")
    install("fish")
    lines = [
        f"{PRINT} (complete -C {shlex.quote(f'pyetcdctl get {key[:3]}')})" for key in COMPLETED
    ]
    assert printed("\n".join(["source completion", *lines]), "fish") == COMPLETED


def test_powershell_passes_the_completed_key_unchanged(install) -> None:
    program = installed("pwsh")
    install("powershell")
    Path("script.ps1").write_text(
        f"""Invoke-Expression (Get-Content -Raw completion)
        foreach ($line in {",".join(f"'pyetcdctl get {key[:3]}'" for key in COMPLETED)}) {{
            $typed = (TabExpansion2 $line $line.Length).CompletionMatches.CompletionText
            Invoke-Expression "pyetcdctl $typed"
        }}"""
    )
    subprocess.run([program, "-NoProfile", "-File", "script.ps1"], check=True)
    assert Path("arguments").read_text().split("\0")[:-1] == COMPLETED
