"""What root's credentials open in both APIs of a running member."""

import json
from base64 import b64encode
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from pyetcd.ctl.main import run
from pyetcd.protocol.open_access import V2_ROOT_IS_SEPARATE
from pyetcd.testing import Server

pytestmark = pytest.mark.slow


@pytest.fixture
def member(etcd_factory: Callable[..., Server], tmp_path: Path) -> Server:
    """A member whose two root users were created together, with the password "old"."""
    (tmp_path / "password").write_text("old")
    return etcd_factory(f"--initial-root-password-file={tmp_path / 'password'}", "--bcrypt-cost=4")


def send(server: Server, method: str, path: str, body: Any, who: str = "") -> tuple[int, bytes]:
    """Send JSON. `who` is `USER:PASSWORD` or a token."""
    header = f"Basic {b64encode(who.encode()).decode()}" if ":" in who else who
    with closing(HTTPConnection(server.host, server.port, timeout=30)) as connection:
        connection.request(method, path, json.dumps(body), {"Authorization": header})
        response = connection.getresponse()
        return response.status, response.read()


def log_in(server: Server, password: str, name: str = "root") -> str:
    _, body = send(server, "POST", "/v3/auth/authenticate", {"name": name, "password": password})
    return str(json.loads(body).get("token", ""))


def v3_change(server: Server, token: str, path: str, **fields: str) -> None:
    assert send(server, "POST", f"/v3/auth/{path}", fields, token)[0] == 200


def set_v3_password(server: Server, old: str, new: str) -> None:
    v3_change(server, log_in(server, old), "user/changepw", name="root", password=new)


def set_v2_password(server: Server, who: str, new: str) -> None:
    body = {"user": "root", "password": new}
    assert send(server, "PUT", "/v2/auth/users/root", body, who)[0] == 200


def v2_passwords(server: Server) -> list[str]:
    return [
        password
        for password in ("old", "new", "newer", "own", "")
        if send(server, "GET", "/v2/keys/", None, f"root:{password}")[0] == 200
    ]


def test_one_change_of_roots_password_applies_to_both_apis(member: Server) -> None:
    # Another user's change does not, even if that user had the same password as root.
    token = log_in(member, "old")
    for path, password in (("add", "own"), ("changepw", "old"), ("changepw", "own")):
        v3_change(member, token, f"user/{path}", name="ann", password=password)
    set_v3_password(member, "old", "new")
    assert v2_passwords(member) == ["new"]
    # Scripts for earlier releases repeat the change in the v2 API.
    set_v2_password(member, "root:new", "new")
    set_v3_password(member, "new", "newer")
    assert v2_passwords(member) == ["newer"]
    set_v3_password(member, "newer", "")
    assert v2_passwords(member) == []


def test_separate_v2_password_stays_until_both_are_the_same_again(
    member: Server, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def passwd(old: str, new: str) -> str:
        monkeypatch.setattr("pyetcd.ctl.v3.auth.read_line", lambda: new)
        words = f"--endpoints {member.url} --user root:{old} user passwd root --interactive=false"
        assert run(words.split()) == 0
        return capsys.readouterr().err

    set_v2_password(member, "root:old", "own")
    assert V2_ROOT_IS_SEPARATE in passwd("old", "new")
    assert v2_passwords(member) == ["own"]
    assert passwd("new", "own") == passwd("own", "newer") == ""
    assert v2_passwords(member) == ["newer"]


def test_open_v3_api_cannot_change_the_v2_password_and_is_reported(member: Server) -> None:
    def checks() -> list[str]:
        issues = json.loads(send(member, "GET", "/health/cluster", None)[1])["issues"]
        return [issue["check"] for issue in issues]

    assert "open_api" not in checks()
    v3_change(member, log_in(member, "old"), "disable")
    assert "open_api" in checks()
    v3_change(member, "", "user/changepw", name="root", password="new")
    assert v2_passwords(member) == ["old"]
    assert send(member, "DELETE", "/v2/auth/enable", None, "root:old")[0] == 200
    assert "open_api" not in checks()
    assert "auth_disabled" in checks()
    v3_change(member, "", "enable")
    assert "open_api" in checks()
    assert "auth_disabled" not in checks()


def test_same_password_invalidates_tokens_but_keeps_watches_open(member: Server) -> None:
    token = log_in(member, "old")
    with closing(HTTPConnection(member.host, member.port, timeout=30)) as connection:
        request = json.dumps({"create_request": {"key": "YQ=="}})
        connection.request("POST", "/v3/watch", request, {"Authorization": token})
        watch = connection.getresponse()
        assert b"created" in watch.readline()
        set_v3_password(member, "old", "old")
        assert send(member, "POST", "/v3/kv/put", {"key": "YQ=="}, token)[0] == 401
        assert send(member, "POST", "/v3/kv/put", {"key": "YQ=="}, log_in(member, "old"))[0] == 200
        assert b"events" in watch.readline()


@pytest.mark.parametrize("disabled", ["neither", "v2", "v3"])
def test_administration_needs_root_while_either_api_has_auth(member: Server, disabled: str) -> None:
    token = log_in(member, "old")
    v3_change(member, token, "user/add", name="ann", password="pw")
    for path, body in {
        "roles/all": {"role": "all", "permissions": {"kv": {"read": ["*"], "write": ["*"]}}},
        "users/ann": {"user": "ann", "password": "pw", "roles": ["all"]},
    }.items():
        assert send(member, "PUT", f"/v2/auth/{path}", body, "root:old")[0] in (200, 201)
    if disabled == "v2":
        assert send(member, "DELETE", "/v2/auth/enable", None, "root:old")[0] == 200
    elif disabled == "v3":
        v3_change(member, token, "disable")
    requests = [
        *product(["POST", "PUT", "DELETE"], ["members", "members/", "members/1"]),
        *product(["GET", "PUT", "DELETE"], ["auth/users/root", "auth/users/ann", "auth/roles/all"]),
        *product(["GET"], ["admin/snapshot", "auth/users", "auth/roles"]),
        *product(["PUT", "DELETE"], ["auth/enable"]),
    ]
    senders = ["", "root:pw", "ann:pw", "ann:old"]
    for (method, path), who in product(requests, senders):
        assert send(member, method, f"/v2/{path}", {}, who)[0] == 401, (method, path, who)


def test_only_root_sets_the_log_level(member: Server) -> None:
    def status(who: str) -> int:
        return send(member, "PUT", "/config/local/log", {"Level": "INFO"}, who)[0]

    token = log_in(member, "old")
    v3_change(member, token, "user/add", name="ann", password="pw")
    for who in ("", "forged", "root:wrong", "ann:pw", log_in(member, "pw", "ann")):
        assert status(who) == 401
    assert status("root:old") == status(token) == status(f"Bearer {token}") == 204
    v3_change(member, token, "disable")
    assert (status(""), status("root:old")) == (401, 204)
    assert send(member, "DELETE", "/v2/auth/enable", None, "root:old")[0] == 200
    assert status("") == 204


def test_signed_token_from_before_a_password_change_cannot_set_the_log_level(
    etcd_factory: Callable[..., Server], tmp_path: Path
) -> None:
    def status(token: str) -> int:
        # Only root learns that the level is invalid.
        return send(member, "PUT", "/config/local/log", {"Level": "none"}, token)[0]

    (tmp_path / "password").write_text("old")
    (tmp_path / "key").write_bytes(b"k" * 32)
    member = etcd_factory(
        f"--initial-root-password-file={tmp_path / 'password'}",
        f"--auth-token=jwt,sign-method=HS256,priv-key={tmp_path / 'key'}",
        "--bcrypt-cost=4",
    )
    token = log_in(member, "old")
    assert status(token) == 400
    set_v3_password(member, "old", "new")
    assert (status(token), status(log_in(member, "new"))) == (401, 400)


def test_v2_password_can_be_changed_while_that_api_is_disabled(etcd_factory, tmp_path) -> None:
    """It still opens the routes for members and snapshots."""
    (tmp_path / "password").write_text("old")
    flag = f"--initial-root-password-file={tmp_path / 'password'}"
    member = etcd_factory(flag, "--bcrypt-cost=4", "--enable-v2=false")
    set_v2_password(member, "root:old", "own")
