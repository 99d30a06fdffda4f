"""A member process that is started with a root password."""

import base64
import http.client
from contextlib import closing
from pathlib import Path

import pytest

from pyetcd.ctl.main import run
from scripts.harness.processes import NO_ANSWER, OTHER_SERVER, START_SECONDS, Member, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.skipif(OTHER_SERVER, reason="etcd lacks the setting")]

PASSWORD = "correct-horse"


def test_first_response_already_requires_the_password(tmp_path: Path) -> None:
    with closing(Member("a", tmp_path)) as member:
        member.environment["ETCD_ROOT_PASSWORD"] = PASSWORD
        member.start()

        def first_status() -> int | None:
            try:
                return member.put("/key", "value").status
            except NO_ANSWER:
                return None

        assert wait_for(first_status, START_SECONDS, "a response") in (401, 500)
        member.wait_serving()
        assert member.get("/key").status == 401
        anonymous = member.request("POST", "/v3/kv/range", body={"key": "YQ=="})
        assert b"user name is empty" in anonymous.body
        login = {"name": "root", "password": PASSWORD}
        assert member.request("POST", "/v3/auth/authenticate", body=login).json()["token"]
        with closing(http.client.HTTPConnection(member.client_url.removeprefix("http://"))) as v2:
            credentials = base64.b64encode(f"root:{PASSWORD}".encode()).decode()
            v2.request("GET", "/v2/keys/", headers={"Authorization": f"Basic {credentials}"})
            assert v2.getresponse().status == 200
        pages = [member.request("GET", path).body for path in ("/metrics", "/debug/vars")]
        files = [path.read_bytes() for path in (member.log_path, *member.files())]
        assert not any(PASSWORD.encode() in content for content in (*pages, *files))


def test_first_password_can_be_retired_while_v2_is_disabled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(Member("a", tmp_path)) as member:
        member.environment["ETCD_ROOT_PASSWORD"] = "old"
        member.flags += ["--enable-v2=false", "--bcrypt-cost=4"]
        member.start()
        (tmp_path / "input").write_text("new\nnew\n")

        def ctl(password: str, command: str) -> int:
            flags = [f"--endpoints={member.client_url}", f"--user=root:{password}"]
            with (tmp_path / "input").open() as typed:
                monkeypatch.setattr("sys.stdin", typed)
                return run([*flags, *command.split()])

        def status(password: str, method: str, path: str) -> int:
            address = member.client_url.removeprefix("http://")
            credentials = base64.b64encode(f"root:{password}".encode()).decode()
            with closing(http.client.HTTPConnection(address)) as v2:
                v2.request(method, path, headers={"Authorization": f"Basic {credentials}"})
                return v2.getresponse().status

        wait_for(lambda: ctl("old", "get key") == 0 or None, START_SECONDS, "a login")
        assert ctl("old", "user passwd root") == 0
        assert member.request("PUT", "/v2/auth/users/root").status == 401
        with monkeypatch.context() as patch:
            patch.setenv("ETCDCTL_API", "2")
            assert ctl("old", "user passwd root") != 0
            assert ctl("new", "user passwd root") == 0
        assert status("new", "GET", "/v2/auth/users") == 404
        # Without v3 authentication, the v2 root user guards the remaining routes.
        assert ctl("new", "auth disable") == 0
        assert status("old", "GET", "/v2/admin/snapshot") == 401
        assert status("new", "GET", "/v2/admin/snapshot") == 200


def test_empty_password_file_stops_the_first_start(tmp_path: Path) -> None:
    (tmp_path / "password").write_text("\n")
    with closing(Member("a", tmp_path)) as member:
        member.flags.append("--initial-root-password-file=password")
        member.start()
        assert member.wait_exit() == 1
        assert "--initial-root-password-file password: the password is empty" in member.log
        assert not member.files()
