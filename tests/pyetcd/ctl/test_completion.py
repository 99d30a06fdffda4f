"""What the Tab key proposes, and what the shells make of it."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from click.shell_completion import ShellComplete

from pyetcd.client import Put
from pyetcd.ctl.main import pyetcdctl, run
from pyetcd.testing import Server

pytestmark = pytest.mark.usefixtures("patient_completion")


@pytest.fixture(autouse=True)
def v3(api: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Select the commands of etcdctl 3."""
    monkeypatch.delenv("ETCDCTL_API")


def proposed(*typed: str) -> list[str]:
    """Return what can replace the last word."""
    completion = ShellComplete(pyetcdctl, {}, "pyetcdctl", "_PYETCDCTL_COMPLETE")
    *words, last = typed
    return [item.value for item in completion.get_completions(words, last)]


def test_keys_are_completed_folder_by_folder(etcd: Server) -> None:
    for key in ("/config", "/many/1", "/many/2/a", "/other/1", "relative/key"):
        etcd.client.put(key, "")
    # More than one answer has
    etcd.client.txn([], [Put(f"/blobs/{number:03}", "") for number in range(60)])
    get = ["--endpoints", etcd.url, "get"]
    assert proposed(*get, "") == ["/blobs/", "/config", "/many/", "/other/", "relative/"]
    assert proposed(*get, "/m") == ["/many/"]
    assert proposed("get", "--endpoints", etcd.url, "/many/") == ["/many/1", "/many/2/"]
    for words in ["workers"], ["import", "file", "--prefix"]:
        assert proposed(*get[:2], *words, "/m") == ["/many/"]
    assert proposed("get", "-w", "f") == ["fields"]
    assert proposed(*get[:2], "put", "relative/key", "/m") == []


def test_v2_keys_are_completed(etcd: Server) -> None:
    endpoints = ["--endpoints", etcd.url]
    assert run([*endpoints, "set", "/app/name", "1"]) == 0
    assert proposed(*endpoints, "ls", "/a") == ["/app/"]
    assert proposed(*endpoints, "ls", "app/") == ["app/name"]
    assert proposed(*endpoints, "ls", "/missing/") == []
    assert proposed(*endpoints, "ls", "/\udcff/") == []


@pytest.mark.slow
def test_names_and_words_are_completed(etcd: Server) -> None:
    def found(*typed: str) -> list[str]:
        return proposed("--endpoints", etcd.url, *typed)

    etcd.client.role_add("reader")
    etcd.client.user_add("ann", "secret")
    assert found("m") == ["mv", "mirror", "member", "move-leader", "mk", "mkdir", "monitoring"]
    assert found("--hel") == ["--help"]
    assert found("member", "remove", "") == [f"{etcd.member_id:x}"]
    assert found("user", "grant-role", "") == ["ann"]
    assert found("user", "grant-role", "ann", "r") == ["reader"]
    assert found("role", "grant-permission", "reader", "r") == ["read", "readwrite"]


def test_last_key_of_a_large_folder_is_always_offered(etcd: Server) -> None:
    """Otherwise the shell would type a common beginning that only the first keys have."""
    for letter in "abc":
        etcd.client.txn([], [Put(f"/{letter}{number:03}", "") for number in range(100)])
    found = proposed("--endpoints", etcd.url, "get", "/")
    assert (found[0], found[-1]) == ("/a000", "/c099")
    assert len(found) < 300


@pytest.mark.slow
@pytest.mark.parametrize(
    ("typed", "word", "expected"),
    [
        ("/odd/wi", "/odd/wi", r"/odd/with\ space"),
        ('"/odd/wi', '"/odd/wi', "/odd/with space"),
        ("'/odd/it", "'/odd/it", r"/odd/it'\''s"),
        ("/odd/a:8", "8", "80"),
        ("/o", "/o", "/odd/"),
    ],
)
def test_bash_completions_are_quoted_as_needed(
    etcd: Server, typed: str, word: str, expected: str
) -> None:
    for key in ("/odd/with space", "/odd/it's", "/odd/a:80"):
        etcd.client.put(key, "")
    script = """source <(pyetcdctl completion bash)
        COMP_LINE="pyetcdctl get $1"; COMP_POINT=${#COMP_LINE}; COMP_WORDS=("$2"); COMP_CWORD=0
        _pyetcdctl_completion pyetcdctl
        printf %s "${COMPREPLY[*]}" """
    programs = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    ended = subprocess.run(
        ["bash", "-c", script, "bash", typed, word],
        env={**os.environ, "PATH": programs, "ETCDCTL_ENDPOINTS": etcd.url},
        capture_output=True,  # `compopt` complains outside of a real completion.
        text=True,
        check=True,
    )
    assert ended.stdout == expected


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("pwsh") is None, reason="needs pwsh")
def test_powershell_completes_commands_and_files(tmp_path: Path) -> None:
    (tmp_path / "saved").touch()
    (tmp_path / "script.ps1").write_text(
        """Invoke-Expression (@(pyetcdctl completion powershell) -join "`n")
        foreach ($line in "pyetcdctl auth en", "1; pyetcdctl member ", "pyetcdctl put k sa") {
            (TabExpansion2 $line $line.Length).CompletionMatches.CompletionText
        }"""
    )
    programs = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    ended = subprocess.run(
        ["pwsh", "-NoProfile", "-File", "script.ps1"],
        cwd=tmp_path,
        env={**os.environ, "PATH": programs},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    first, *members, last = ended.stdout.split()
    assert first == "enable"
    assert {"add", "list", "remove"} <= set(members)
    assert Path(last).name == "saved"
