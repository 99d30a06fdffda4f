"""A password in the wrong place reaches neither the output nor the audit log."""

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server
from scripts.harness.processes import free_port, wait_for

pytestmark = pytest.mark.slow

USER_COMMANDS = {
    "3": [
        "passwd {} --interactive=false",
        "get {}",
        "delete {}",
        "grant-role {} r",
        "revoke-role {} r",
    ],
    "2": ["passwd {}", "get {}", "remove {}", "grant {} --roles root", "revoke {} --roles root"],
}


@pytest.mark.parametrize("api", USER_COMMANDS)
def test_password_after_a_user_name_is_not_sent(tmp_path, monkeypatch, capfd, api):
    monkeypatch.setenv("ETCDCTL_API", api)
    monkeypatch.setattr("pyetcd.ctl.v3.auth.read_line", lambda: "new")

    def records() -> str:
        return "".join(file.read_text() for file in tmp_path.rglob("*") if file.is_file())

    with Server(f"--audit-log-output={tmp_path}", "--audit-log") as server:

        def user(command: str) -> int:
            return run(["--endpoints", server.url, "user", *command.split()])

        for command in USER_COMMANDS[api]:
            assert user(command.format("app:hush")) != 0
            printed = "".join(capfd.readouterr())
            assert ("hush" in printed, "without a colon" in printed) == (False, True)
        assert user("add marker:other") == 0
        wait_for(lambda: "marker" in records(), 20, "the last record")
    assert "hush" not in records()


def test_password_is_not_sent_either_if_the_caller_may_not_list_users(tmp_path, monkeypatch):
    monkeypatch.setenv("ETCDCTL_API", "3")

    def records() -> str:
        return "".join(file.read_text() for file in tmp_path.rglob("*") if file.is_file())

    with Server(f"--audit-log-output={tmp_path}", "--audit-log") as server:
        server.client.user_add("app", "hush")
        server.enable_auth("secret")
        assert run(["--endpoints", server.url, "--user=app:hush", "user", "delete", "app:hush"])
        server.client.user_add("marker", "other")
        wait_for(lambda: "marker" in records(), 20, "the last record")
    assert "hush" not in records()


def test_existing_user_may_have_a_colon_in_its_name(etcd, monkeypatch):
    monkeypatch.setenv("ETCDCTL_API", "3")
    etcd.client.user_add("system:node", "old")
    etcd.enable_auth("secret")
    own = ["--user=system:node", "--password=old", "user", "get", "system:node"]
    assert run(["--endpoints", etcd.url, *own]) == 0
    monkeypatch.setenv("ETCDCTL_USER", "root:secret")
    monkeypatch.setattr("pyetcd.ctl.v3.auth.read_line", lambda: "new")
    for command in USER_COMMANDS["3"][:3]:
        assert run(["--endpoints", etcd.url, "user", *command.format("system:node").split()]) == 0


def test_name_with_a_colon_changes_neither_the_order_nor_the_number_of_passwords(etcd, monkeypatch):
    monkeypatch.setenv("ETCDCTL_API", "3")
    etcd.client.user_add("system:node", "old")
    etcd.enable_auth("secret")
    lines = iter(["new", "secret"])
    for module in "settings", "v3.auth":
        monkeypatch.setattr(f"pyetcd.ctl.{module}.read_line", lambda: next(lines))
    ctl = ["--endpoints", etcd.url]
    assert run([*ctl, "--user=root", "user", "passwd", "system:node", "--interactive=false"]) == 0
    assert run([*ctl, "--user=system:node", "--password=new", "user", "get", "system:node"]) == 0


def test_prompt_does_not_show_a_password_after_the_name(etcd, monkeypatch, capfd):
    monkeypatch.setenv("ETCDCTL_API", "3")
    monkeypatch.setattr("pyetcd.ctl.settings.read_line", lambda: "new")
    monkeypatch.setattr("sys.stdin.isatty", lambda: False)
    assert run(["--endpoints", etcd.url, "user", "passwd", "app:hush"]) != 0
    printed = "".join(capfd.readouterr())
    assert ("Password of app" in printed, "hush" in printed) == (True, False)


@pytest.mark.parametrize(
    "command",
    [
        *("endpoint health", "endpoint health -w json", "endpoint status -w table"),
        *("endpoint hashkv", "endpoint slow", "top", "defrag", "health", "health -w json"),
        *("downgrade status", "member list", "alarm list", "get key", "cluster-health"),
    ],
)
def test_password_of_an_endpoint_is_not_printed(etcd, capfd, monkeypatch, command):
    monkeypatch.setenv("ETCDCTL_API", "2" if command == "cluster-health" else "3")
    working = etcd.url.replace("//", "//app:hush@")
    for url in (working, f"{working}/wrong", f"app:hush@127.0.0.1:{free_port()}"):
        run(["--endpoints", url, "--dial-timeout=100ms", "--command-timeout=1s", *command.split()])
        assert "hush" not in "".join(capfd.readouterr())
