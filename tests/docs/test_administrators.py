"""Several administrators share the folder of a cluster, or a new one rebuilds it."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.docs.administrator import APP, HEALTHY, HOSTS, Administrator
from tests.docs.checks import admitting, members_with, without_downtime, without_restarts
from tests.docs.machines import on_both
from tests.docs.manual import commands, sections

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(1500)]

GET = "pyetcdctl get --print-value-only color"
REBUILD, *ROTATE, NEW_CLIENT, FINISH = commands(
    sections("recovery.md")["The administrator's folder is lost"]
).splitlines()


def test_only_one_run_works_at_a_time_and_a_killed_one_leaves_nothing(
    aged: Administrator,
) -> None:
    admin = aged
    admin.run("cp -r .. ../../copy; echo ETCD_MAX_BACKUPS=5 >> shared.env")
    with admin.writing(), admin.start("exec pyetcd apply --yes") as run:
        assert run.stdout is not None
        assert any(line.startswith("Preparing") for line in run.stdout)
        assert "another pyetcd" in admin.refusal()
        assert "another pyetcd apply is running" in admin.refusal("pyetcd apply --dir ../../copy")
        assert any(line.startswith("[") for line in run.stdout)
        # The kill comes while a step has the keys, and perhaps has stopped the member.
        uploaded = " || ".join(f"ssh {host} test -e /var/lib/pyetcd-apply/member" for host in HOSTS)
        admin.run(f"until {uploaded}; do :; done >/dev/null")
        run.kill()
        run.wait()
        admin.everywhere("for lock in apply step; do flock -w 60 /run/pyetcd-$lock.lock true; done")
        admin.everywhere("test ! -e /var/lib/pyetcd-apply")
        admin.run(HEALTHY)
    with without_downtime(admin):
        admin.run("pyetcd apply")
    admin.everywhere("grep MAX_BACKUPS=5 /etc/pyetcd.env; test ! -e /etc/pyetcd/previous.tar")
    assert "is outdated" in admin.refusal("pyetcd apply --dir ../../copy")


@on_both
def test_change_of_a_colleague_stays_when_the_folder_is_passed_back(
    deployed: Administrator,
) -> None:
    admin, setting = deployed, "ETCD_QUOTA_BACKEND_BYTES=512MiB"
    colleague = admin.home / "colleague" / "admin"
    admin.configure("ETCD_QUOTA_BACKEND_BYTES=256MiB")
    admin.run("pyetcd apply")
    shutil.copytree(admin.folder, colleague)
    with without_downtime(admin):
        admin.run(f"(cd {colleague}; echo {setting} >> shared.env; pyetcd apply)")
        assert "--take-over" in admin.refusal()
        shutil.rmtree(admin.folder)
        shutil.copytree(colleague, admin.folder)
        assert "nothing to change" in admin.run("pyetcd apply")
    assert members_with(admin, setting) == [*admin.members]
    assert [path for path in admin.folder.glob("members/*") if "QUOTA" in path.read_text()] == []


def test_folder_is_shared_in_git(aged: Administrator) -> None:
    git = "git -c user.name=a -c user.email=a@example.com"
    commit = f"git add -A; {git} commit -qm change"
    aged.run(f"git init -q; {commit}; git clone -q . ../../clone")
    aged.run(f"cp *ca-key.pem root-password ../../clone; pyetcd init client billing; {commit}")
    aged.run(f"cd ../../clone; pyetcd apply; pyetcd init renew; pyetcd apply; {commit}")
    aged.run("PYETCDCTL_DIR=. pyetcdctl put color red; cd ../cluster/admin")
    assert "is outdated" in aged.refusal()
    aged.run(f"{git} pull --no-rebase --no-edit ../../clone || true; pyetcd apply; {commit}")
    aged.run(commands(sections("users.md")["Change or reset root's password"]))
    aged.run("cd ../../clone; pyetcd init rebuild-folder 10.0.0.1; pyetcd apply")
    assert aged.run(f"PYETCDCTL_DIR=. {GET}") == "red\n"


@contextmanager
def handing_over(admin: Administrator) -> Iterator[None]:
    """Lose the folder, and after a block that rebuilds it, lock out whoever has found it."""
    lost, login = admin.home / "lost" / "admin", GET + " --user root:$(cat {}/root-password)"
    admin.run(f"pyetcdctl put color red; {login.format('.')}")
    admin.deliver()
    with without_restarts(admin), admin.writing(admin.home / APP):
        with admin.writing(admin.home / APP, may_fail=False):
            admin.run(f"cd {admin.home}; mv cluster lost")
            yield
            assert "nothing to change" in admin.run(f"cd {admin.folder}; pyetcd apply")
            admin.run("\n".join([f"diff -r {lost}/program program", *ROTATE]))
            # An old copy has kept the list of clients.
            admin.run(f"[ -d ../clients/{APP} ] || {NEW_CLIENT}")
        # This closes the connections of the old certificate, even in the middle of a write. So the
        # outer writer may see an error, but one that starts with the new folder must not.
        with without_downtime(admin, may_fail=False):
            admin.run(FINISH)
    # Only a new connection tests the application's certificate.
    with admin.writing(admin.home / APP, may_fail=False):
        assert admin.run(login.format(".")) == "red\n"
        assert "authentication failed" in admin.refusal(login.format(lost), status=2)
        assert admitting(admin, lost / "client") == []


@on_both
def test_lost_folder_is_rebuilt(aged: Administrator) -> None:
    with handing_over(aged):
        aged.run(REBUILD)


@on_both
def test_old_folder_from_before_a_rotation_is_rebuilt(deployed: Administrator) -> None:
    admin, setting = deployed, "ETCD_MAX_TXN_OPS=1024"
    old = shutil.copytree(admin.folder, admin.home / "old")
    admin.configure(setting)
    admin.run("pyetcd init rotate; pyetcd apply; pyetcd apply --finish-rotation")
    with handing_over(admin):
        shutil.copytree(old, admin.folder)
        forced = "pyetcd apply --take-over --allow-downtime --ignore-health"
        assert "rebuild-folder" in admin.refusal(forced)
        admin.run(REBUILD)
        assert "nothing to change" in admin.run("pyetcd apply")
        assert admitting(admin, old / "client") == []
    assert admitting(admin, old / "client") == []
    assert members_with(admin, setting) == [*admin.members]
