"""pyetcdctl prints what etcdctl prints.

etcdctl-3.6.txt has sections with command lines. Below each one is the output on stdout (`|`) and on
stderr (`!`), and an exit code other than 0 (`=`). The text after `<<<` is typed into the command.
Of errors, only the first line has to be the same, because pyetcdctl adds advice. So are notes.
"""

import re
import shlex
import tempfile
from pathlib import Path

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server

SECTIONS = (Path(__file__).with_name("etcdctl-3.6.txt")).read_text().split("\n## ")[1:]


@pytest.mark.slow
@pytest.mark.parametrize("section", SECTIONS, ids=lambda text: text.partition("\n")[0])
def test_output_matches_etcdctl(
    etcd: Server,
    section: str,
    capfd: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", etcd.url.removeprefix("http://"))
    expected = section.strip().split("\n")[1:]
    printed = []
    for line in [line for line in expected if line.startswith("$ ")]:
        words, _, typed = line[2:].partition(" <<< ")
        with tempfile.TemporaryFile("w+") as stdin:
            stdin.write(re.sub(r"\\(n|\\)", lambda match: "\n" if match[1] == "n" else "\\", typed))
            stdin.seek(0)
            monkeypatch.setattr("sys.stdin", stdin)
            capfd.readouterr()
            address = etcd.url.removeprefix("http://")
            code = run(shlex.split(words.replace("ENDPOINT", address)))
        printed.append(masked(line))
        out, err = capfd.readouterr()
        printed += [f"| {each}" for each in masked(out).removesuffix("\n").split("\n")]
        errors = [each for each in masked(err).split("\n") if not each.startswith("Note: ")]
        printed.append("! " + "".join(errors[:1]))
        printed += [f"= {int(code)}"] if code else []
    assert [line for line in printed if line not in ("| ", "! ")] == [
        masked(line) for line in expected if line not in ("|", "!")
    ]


@pytest.mark.parametrize("flags", ["--endpoints={0},", "--endpoints={0} --endpoints={0}", "-C{0}"])
def test_endpoints_may_end_with_a_comma_and_be_repeated(etcd: Server, flags: str) -> None:
    assert run([*flags.format(etcd.url).split(), "get", "key"]) == 0


@pytest.mark.slow
def test_password_for_a_passwordless_user_fails_authentication(
    etcd: Server, capfd: pytest.CaptureFixture[str]
) -> None:
    for line in (
        "user add np --no-password",
        "user add root:pw",
        "user grant-role root root",
        "auth enable",
    ):
        assert run(["--endpoints", etcd.url, *line.split()]) == 0
    capfd.readouterr()
    assert run(["--endpoints", etcd.url, "--user=np:x", "get", "a"]) == 2
    reason = "etcdserver: authentication failed, invalid user ID or password"
    assert capfd.readouterr().err == f"Error: {reason}\n"


def test_member_add_says_that_the_member_is_a_learner(
    etcd: Server, capfd: pytest.CaptureFixture[str]
) -> None:
    command = ["member", "add", "x", "--peer-urls=http://127.0.0.1:1", "--learner"]
    assert run(["--endpoints", etcd.url, *command]) == 0
    assert " added as learner to cluster " in capfd.readouterr().out


def masked(text: str) -> str:
    """Replace values that differ between servers."""
    text = re.sub(r"127\.0\.0\.1:\d{4,5}", "HOST", text)
    text = re.sub(r"http://localhost:\d+", "http://HOST", text)
    text = re.sub(r'(http://HOST)("?,"?http://HOST)+', r"\1", text)
    text = re.sub(r'("PeerURL" : "http://HOST"\n)+', r"\1", text)
    text = re.sub(r"\b(\d{15,20}|[0-9a-f]{14,16})\b", "ID", text)
    text = re.sub(r'("raft_term":|"RaftTerm" : )\d+', r"\g<1>TERM", text)
    # A grant whose response is late states the time that is left.
    text = re.sub(r'("TTL" ?: ?)5[5-9]\b', r"\g<1>60", text)
    return re.sub(r"\b[\d.]+(ms|µs|s)\b", "TIME", text)
