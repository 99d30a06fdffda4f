"""The result depends only on the administrator's folder, however a team passes it around."""

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from io import StringIO
from pathlib import Path

import pytest

from pyetcd.deployment import command
from pyetcd.deployment.draft import digest
from pyetcd.deployment.layout import RECORD
from tests.pyetcd.deployment.apply.lab import Lab, source
from tests.pyetcd.deployment.apply.model import ADMIN, ETC
from tests.pyetcd.deployment.apply.team import commit, git

pytestmark = pytest.mark.slow

QUOTA = "ETCD_QUOTA_BACKEND_BYTES"
SECRETS = ("root-password", "secrets.env", "ca-key.pem", "peer-ca-key.pem")


@contextmanager
def as_colleague() -> Iterator[None]:
    """Work in a copy of only the administrator's folder, and then pass it back."""
    shutil.copytree(ADMIN, "colleague" / ADMIN)
    with chdir("colleague"):
        yield
    shutil.rmtree(ADMIN)
    shutil.copytree("colleague" / ADMIN, ADMIN)


@pytest.mark.parametrize("has_records", [True, False], ids=["current", "written by 1.5"])
@pytest.mark.parametrize("change", ["setting", "password", "renew", "rotate", "add node4=10.0.0.4"])
def test_a_colleagues_change_stays(lab: Lab, change: str, has_records: bool) -> None:
    lab.deploy()
    lab.set(f"{QUOTA}=1GiB")
    lab.apply()
    for path in [] if has_records else [*Path("cluster").rglob(RECORD)]:
        path.unlink()
    with as_colleague():
        if change == "setting":
            lab.set(f"{QUOTA}=4GiB")
        elif change == "password":
            (ADMIN / "root-password").write_text("another\n")
        else:
            lab.init(change)
        lab.apply()
    result = lab.apply()
    assert (result.events, "edit" in result.output) == ([], False)
    assert not (ADMIN / "members").exists()
    lab.check_converged()


def test_certificates_from_before_a_colleagues_rotation_cause_no_warning(lab: Lab) -> None:
    lab.deploy()
    lab.init("client app")
    own = {path: path.read_bytes() for path in ADMIN.glob("client*.pem")}
    with as_colleague():
        lab.init("rotate")
        lab.apply()
        lab.apply("--finish-rotation")
    for path, content in own.items():  # Git ignores them.
        path.write_bytes(content)
    result = lab.apply()
    assert "has been replaced" not in result.output
    assert result.events == []
    assert "Only a CA rotation" not in lab.init("list")
    lab.check_converged()


def test_a_colleague_needs_no_new_certificates(lab: Lab) -> None:
    lab.deploy()
    state = json.loads((ADMIN / "state.json").read_text())
    with as_colleague():
        assert lab.apply().events == []
    assert json.loads((ADMIN / "state.json").read_text()) == state


def test_a_renewal_that_a_colleague_has_not_applied_is_not_lost(lab: Lab) -> None:
    lab.deploy()
    old = lab.world.host(1).files[ETC + "server.pem"]
    with as_colleague():
        lab.init("renew")
    lab.apply()
    assert lab.world.host(1).files[ETC + "server.pem"] != old


def test_a_real_edit_of_a_stale_file_is_adopted_but_only_through_the_plan(lab: Lab) -> None:
    lab.deploy()
    lab.set("ETCD_MAX_WALS=7", "../node1/pyetcd.env")
    with as_colleague():
        lab.set(f"{QUOTA}=4GiB")
        lab.apply()
    lab.init("renew")
    assert "  ETCD_MAX_WALS: (not set) -> 7 on node1\n" in lab.run("--dry-run").output
    assert not (ADMIN / "members").exists()
    lab.apply()
    assert (ADMIN / "members/node1.env").read_text() == "ETCD_MAX_WALS=7\n"
    assert lab.world.host(1).process.has(f"{QUOTA}=4GiB")


def test_an_edit_that_changes_no_machine_still_needs_consent(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.deploy(1)
    lab.set("# Why", "../node1/pyetcd.env")
    monkeypatch.setattr("sys.stdin", StringIO())
    assert "pass --yes" in lab.run().output
    assert not (ADMIN / "members").exists()


def test_the_plan_shows_both_values_of_each_setting_except_secrets(lab: Lab) -> None:
    lab.deploy()
    lab.set(f"{QUOTA}=1GiB\nAWS_SECRET_ACCESS_KEY=hunter1")
    lab.apply()
    lab.set(f"{QUOTA}=4GiB\nAWS_SECRET_ACCESS_KEY=hunter2\nHTTPS_PROXY=http://me:hunter3@proxy")
    lab.set("OTHER=hunter4", "secrets.env")
    lab.edit(2, "AWS_SESSION_TOKEN=hunter5")
    output = lab.run("--dry-run").output
    assert f"  {QUOTA}: 1GiB -> 4GiB on node1, node2, node3\n" in output
    assert "  AWS_SECRET_ACCESS_KEY: (secret) -> (secret) on" in output
    assert "  AWS_SESSION_TOKEN: (not set) -> (secret)\n" in output
    assert "hunter" not in output


def test_the_plan_does_not_reveal_a_deleted_secret(lab: Lab) -> None:
    lab.deploy(1)
    lab.set("OTHER=hunter2", "secrets.env")
    lab.apply("--allow-downtime")
    (ADMIN / "secrets.env").write_text("")
    assert "  OTHER: (set) -> (not set) on" in lab.apply("--allow-downtime --dry-run").output


def test_a_value_is_in_use_according_to_the_administrators_folder(lab: Lab) -> None:
    lab.deploy(1)
    with as_colleague():
        lab.edit(1, f"{QUOTA}=2048")
        lab.apply("--allow-downtime")
    lab.set("ETCD_MAX_WALS=7")
    assert f"Warning: {QUOTA}=2048" in lab.apply("--allow-downtime").output
    lab.set(f"{QUOTA}=3072", "members/node1.env")
    assert "invalid settings" in lab.refuse()


def test_git_gets_no_secret_from_any_folder(lab: Lab) -> None:
    lab.deploy(1)
    lab.set("AWS_SECRET_ACCESS_KEY=hunter2", "secrets.env")
    lab.init("client app")
    for name in SECRETS:
        for copy in (f"{name}~", f"{name}.bak", f".{name}.swp", f"#{name}#"):
            shutil.copy(ADMIN / name, ADMIN / copy)
    Path("cluster/.gitignore").unlink()
    git("init", "cluster")
    commit(Path("cluster"))
    tracked = [Path("cluster", name) for name in git("-C", "cluster", "ls-files").split()]
    assert ADMIN / "shared.env" in tracked
    for secret in (b"PRIVATE KEY", b"hunter2", (ADMIN / "root-password").read_bytes()):
        assert [path for path in tracked if secret in path.read_bytes()] == []
    lab.init("renew")


def test_secrets_that_git_would_commit_block_all_but_a_restore_and_a_rollback(
    lab: Lab, capsys: pytest.CaptureFixture[str]
) -> None:
    lab.deploy()
    lab.set("AWS_SESSION_TOKEN=hunter3")
    git("init", ".")
    lab.apply()  # The cluster's directory ignores everything.
    git("init", str(ADMIN))
    assert command.main(["renew"]) == 1
    assert "git would commit AWS_SESSION_TOKEN" in capsys.readouterr().err
    for flags in ("", source("2.10")):
        assert "git would commit AWS_SESSION_TOKEN" in lab.refuse(flags)
    lab.apply("--restore")
    lab.apply(source("2.4"))
    lab.set("shared.env", ".git/info/exclude")
    lab.init("renew")
    lab.set("OTHER=hunter4", "secrets.env")
    lab.edit(1, "OTHER=hunter5")
    assert "git would commit OTHER" in lab.refuse()


def test_the_state_confirms_no_guess_at_a_secret(lab: Lab) -> None:
    lab.deploy(1)
    (ADMIN / "root-password").write_text("hunter1\n")
    lab.set("OTHER=hunter2", "secrets.env")
    lab.set("AWS_SECRET_ACCESS_KEY=hunter3", "../node1/pyetcd.env")
    lab.init("renew")
    state = (ADMIN / "state.json").read_text()
    paths = [path for path in Path("cluster").rglob("*") if path.is_file()]
    holders = [path for path in paths if b"hunter" in path.read_bytes()]
    assert len(holders) == 5
    assert [path for path in holders if digest(path.read_bytes()) in state] == []
    fingerprints = json.loads(state)["digests"]["settings"].split()
    assert digest(b"ETCD_NAME=node1")[:6] in fingerprints
    for setting in (b"OTHER=hunter2", b"AWS_SECRET_ACCESS_KEY=hunter3"):
        assert digest(setting)[:6] not in fingerprints


def test_a_clone_works_whatever_its_name_modes_and_line_ends(lab: Lab) -> None:
    lab.deploy()
    lab.set("AWS_SECRET_ACCESS_KEY=hunter2", "secrets.env")
    lab.apply()
    git("init", ADMIN)
    commit(ADMIN)
    git("clone", "--quiet", "--config=core.autocrlf=true", ADMIN, "second/etcd-settings")
    with chdir("second/etcd-settings"):
        assert b"\r\n" in Path("ca.pem").read_bytes()
        for name in SECRETS:
            assert f"{name} is missing" in lab.fail().output
            Path(name).write_bytes(("../.." / ADMIN / name).read_bytes().replace(b"\n", b"\r\n"))
            Path(name).chmod(0o644)
        result = lab.apply()
        assert (result.events, "edit" in result.output) == ([], False)
        assert "peer-ca-key.pem in ., so these files are now private" in result.output
        assert {Path(name).stat().st_mode & 0o077 for name in (*SECRETS, ".")} == {0}
        assert "edited" not in lab.init("renew")
        assert "run `pyetcd apply`" in lab.init("revoke admin")
        changed = git("diff", "--name-only", "--ignore-cr-at-eol").split()
        assert changed == ["crl.pem", "ledger.jsonl", "state.json"]
        assert git("ls-files", "--others", "--exclude-standard") == ""
    assert os.listdir("second") == ["etcd-settings"]
    assert "Plan:" in lab.apply("--dry-run --dir second/etcd-settings").output


@pytest.mark.parametrize(("name", "rotates"), [("secrets.env", False), ("root-password", True)])
def test_a_secret_that_git_has_not_updated_is_refused(lab: Lab, name: str, rotates: bool) -> None:
    lab.deploy()
    (ADMIN / name).write_text("A=1\n")
    if rotates:
        lab.init("rotate")
        lab.apply()
    lab.apply("--finish-rotation" * rotates)
    own = {path: path.read_bytes() for path in (ADMIN / name, ADMIN / RECORD)}
    with as_colleague():
        (ADMIN / name).write_text("A=2\n")
        lab.apply()
    for path, content in own.items():
        path.write_bytes(content)
    assert f"{ADMIN / name} is outdated" in lab.refuse()
    (ADMIN / name).write_text("A=2\n")
    assert lab.apply().events == []


def test_a_new_cluster_in_a_repository_causes_a_warning(lab: Lab) -> None:
    assert "git clean" not in lab.init("a=10.0.0.1 --dir outside")
    git("init", "--quiet")
    assert "`git clean -x` would delete cluster" in lab.init("a=10.0.0.1")
