"""pyetcdctl says which of the two APIs has a key, and which one is open to everybody."""

import shlex
import subprocess
from collections.abc import Callable

import pytest

from pyetcd.ctl.main import run
from pyetcd.protocol.open_access import GUESTS_ARE_ADMITTED, V2_IS_OPEN, V3_IS_OPEN
from pyetcd.testing import Server

LS_NOTE = "Note: ls shows only v2 keys; for the v3 keys, run: {}\n"
NOTE = "Note: the {} API, which has separate keys, has {}; run: {}\n"


class Ctl:
    """Runs commands, and returns their exit codes and output."""

    def __init__(self, etcd: Server, capture: pytest.CaptureFixture[str]) -> None:
        self._etcd = etcd
        self._capture = capture

    def __call__(self, words: str) -> tuple[int, str, str]:
        self._capture.readouterr()
        code = run(["--endpoints", self._etcd.url, *shlex.split(words)])
        out, err = self._capture.readouterr()
        return code, out, err


@pytest.fixture
def ctl(etcd: Server, capsys: pytest.CaptureFixture[str]) -> Ctl:
    return Ctl(etcd, capsys)


def test_missing_v3_key_points_to_a_matching_v2_key(ctl: Ctl) -> None:
    assert ctl('get "" --prefix') == (0, "", "")
    assert ctl("set app/color blue") == (0, "blue\n", "")
    path = "/app/color"
    get, rm = (f"ETCDCTL_API=2 pyetcdctl {command} {path}" for command in ("get", "rm"))
    assert ctl("get app/color") == (0, "", NOTE.format("v2", path, get))
    assert ctl("del /app/color") == (0, "0\n", NOTE.format("v2", path, rm))
    for words, directory in (("get app --prefix", "/app"), ('get "" --prefix', "/")):
        ls = f"ETCDCTL_API=2 pyetcdctl ls {directory}"
        assert ctl(words) == (0, "", NOTE.format("v2", directory, ls))
    assert ctl("get shape") == (0, "", "")


def test_missing_v2_key_points_to_a_matching_v3_key(
    ctl: Ctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert ctl("ls") == (0, "", "")
    assert ctl("put color blue")[0] == 0
    every = "pyetcdctl get color --prefix --keys-only"
    assert ctl("ls color")[2].startswith(LS_NOTE.format(every))
    assert ctl("put app/size 1")[0] == 0
    assert ctl("ls app")[2].startswith(LS_NOTE.format("pyetcdctl list app"))
    assert ctl("rm color")[2].startswith(NOTE.format("v3", "color", "pyetcdctl del color"))
    put = "pyetcdctl put color VALUE"
    assert ctl("set color red") == (0, "red\n", NOTE.format("v3", "color", put))
    monkeypatch.setenv("ETCDCTL_API", "2")
    assert ctl("set color red") == (0, "red\n", "")
    assert ctl("put shape round")[0] == 3
    monkeypatch.delenv("ETCDCTL_API")
    assert ctl("put shape round")[0] == 0
    monkeypatch.setenv("ETCDCTL_API", "2")
    code, out, err = ctl("get shape")
    assert (code, out) == (4, "")
    assert err.startswith(NOTE.format("v3", "shape", "ETCDCTL_API=3 pyetcdctl get shape"))


@pytest.mark.slow
def test_auth_enable_closes_an_unused_v2_api_until_auth_disable(ctl: Ctl) -> None:
    assert ctl("user add root:pw")[0] == 0
    for _ in range(2):
        assert ctl("auth enable") == (0, "Authentication Enabled\n", "")
        assert "Insufficient credentials" in ctl("set color red")[2]
        assert ctl("--user root:pw ls")[0] == 0
        assert ctl("--user root:pw auth disable")[0] == 0
        assert ctl("ls")[0] == 0
    assert ctl("set color red")[0] == 0


@pytest.mark.slow
@pytest.mark.every_build
def test_auth_enable_warns_that_v2_keys_stay_unprotected(
    ctl: Ctl, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert ctl("set lock held")[0] == ctl("rm lock")[0] == ctl("user add root:pw")[0] == 0
    assert ctl("auth enable") == (0, "Authentication Enabled\n", f"Warning: {V2_IS_OPEN}\n")
    assert V2_IS_OPEN in caplog.text
    monkeypatch.setenv("ETCDCTL_API", "2")
    assert ctl("--user root:pw user add root:pw")[0] == 0
    expected = f"Warning: {GUESTS_ARE_ADMITTED}\n"
    assert ctl("--user root:pw auth enable") == (0, "Authentication Enabled\n", expected)
    assert GUESTS_ARE_ADMITTED in caplog.text
    assert V3_IS_OPEN not in caplog.text


@pytest.mark.slow
@pytest.mark.every_build
def test_v2_auth_enable_warns_that_the_v3_api_stays_unprotected(
    ctl: Ctl, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("ETCDCTL_API", "2")
    assert ctl("user add root:pw")[0] == 0
    assert ctl("auth enable")[2] == f"Warning: {GUESTS_ARE_ADMITTED}\nWarning: {V3_IS_OPEN}\n"
    assert V3_IS_OPEN in caplog.text
    assert ctl("--user root:pw role revoke guest --path /* --readwrite")[0] == 0
    monkeypatch.delenv("ETCDCTL_API")
    assert ctl("user add root:pw")[0] == 0
    assert ctl("role add root")[0] == 0  # `auth enable` would add a missing one.
    assert ctl("auth enable")[2] == ""


@pytest.mark.slow
@pytest.mark.parametrize("text", [V2_IS_OPEN, V3_IS_OPEN, GUESTS_ARE_ADMITTED])
def test_commands_in_warnings_are_valid_shell(text: str) -> None:
    commands = text.partition("run: ")[2]
    assert commands
    subprocess.run(["bash", "-n", "-c", commands], check=True)


def test_server_without_the_v2_api_is_explained(
    etcd_factory: Callable[..., Server], capsys: pytest.CaptureFixture[str]
) -> None:
    code, _, err = Ctl(etcd_factory("--enable-v2=false"), capsys)("set color blue")
    assert (code, err.endswith("In that case, run: pyetcdctl put color VALUE\n")) == (4, True)
