"""`pyetcd apply` issues, replaces and revokes passwords and certificates without a restart."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from pyetcd.deployment.authority import parse_certificates
from tests.docs.administrator import APP, HEALTHY, HOSTS, Administrator
from tests.docs.checks import (
    admitting,
    check_audited,
    check_locked_out,
    steal,
    without_downtime,
    without_restarts,
)
from tests.docs.machines import Machines, on_both
from tests.docs.manual import commands, sections

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(1500)]

TLS = sections("tls.md")


def serial_numbers(admin: Administrator, names: str) -> set[int]:
    """Return those of the certificates in some files on the members' machines."""
    texts = admin.everywhere(f"cd /etc/pyetcd; cat {names}")
    return {found.serial_number for text in texts for found in parse_certificates(text.encode())}


@on_both
def test_new_password_client_and_balancer_reach_every_member(deployed: Administrator) -> None:
    admin, name = deployed, "etcd.example.com"
    with without_restarts(admin), without_downtime(admin):
        admin.run(commands(sections("users.md")["Change or reset root's password"]))
        password = (admin.folder / "root-password").read_text().strip()
        assert admin.everywhere("cat /etc/pyetcd/root-password") == [password] * 3
        admin.run(f"pyetcd init client billing --prefix billing/; pyetcd init balancer {name}")
        admin.run("pyetcd apply")
    admin.run("cd ../clients/billing; pyetcdctl put billing/total 1")
    assert "permission denied" in admin.fail(f"pyetcdctl get {APP}/key")
    for host in HOSTS:
        admin.run(
            "curl --fail --cacert ca.pem --cert client.pem --key client-key.pem"
            f" --resolve {name}:2379:{host} https://{name}:2379/version"
        )


@on_both
def test_certificates_are_renewed_and_the_cas_are_rotated(deployed: Administrator) -> None:
    admin, rotation = deployed, commands(TLS["Rotate the CAs"]).splitlines()
    old = serial_numbers(admin, "server.pem ca.pem peer-ca.pem")
    with without_restarts(admin):
        with without_downtime(admin):
            plan = admin.run(commands(TLS["Renew the certificates"])).partition("Apply this")[0]
            admin.deliver()
        assert plan.count("update the certificates; keep the member running") == 3
        assert old.isdisjoint(serial_numbers(admin, "server.pem"))
        admin.run(f"cp -r ../clients/{APP} ../old")
        with without_downtime(admin):
            admin.run("\n".join(rotation[:-1]))
            admin.run(f"PYETCDCTL_DIR=../old pyetcdctl put {APP}/a 1")
            admin.deliver()
            output = admin.run(rotation[-1])
    assert "have used the old CA in the last 7 days:\n  app from " in output
    assert "Cannot tell" not in output
    assert old.isdisjoint(serial_numbers(admin, "ca.pem peer-ca.pem"))
    check_audited(admin, "TLS.DistrustCA")
    assert admitting(admin, admin.folder.parent / "old" / "client") == []
    # Only new connections test the application's certificate, and the members' own.
    with admin.writing(admin.home / APP):
        admin.on("10.0.0.2", "systemctl restart pyetcd")
        admin.run(HEALTHY)


@on_both
def test_revoked_keys_of_a_client_a_member_and_the_administrator_are_locked_out(
    deployed: Administrator,
) -> None:
    admin, lost = deployed, deployed.home / "lost"
    admin.run(f"pyetcd init client laptop --prefix app/; pyetcd apply\ncp -r .. {lost}")
    pairs = {lost / "clients/laptop/client": "", lost / "admin/client": ""}
    assert [admitting(admin, pair) for pair in pairs] == [[*admin.members]] * 2
    pairs |= steal(admin, "node2")
    with without_restarts(admin), without_downtime(admin):
        admin.run("for name in laptop admin node2; do pyetcd init revoke $name; done")
        admin.run("pyetcd init client laptop --prefix app/")
        with admin.writing("../clients/laptop"):
            admin.run("pyetcd apply")
    laptop = admin.folder.parent / "clients/laptop"
    assert admitting(admin, laptop / "client") == [*admin.members]
    # A certificate that is issued after the revocation has been applied needs no further `apply`.
    pairs[shutil.copytree(laptop, admin.home / "lost-again") / "client"] = ""
    admin.run("pyetcd init revoke laptop; pyetcd apply; pyetcd init client laptop --prefix app/")
    assert admitting(admin, laptop / "client") == [*admin.members]
    check_locked_out(admin, pairs)
    check_audited(admin, "TLS.RevokeCertificate")
    admin.run(HEALTHY)


@contextmanager
def crashing(admin: Administrator, host: str) -> Iterator[None]:
    """Make a member exit at every start, so that systemd restarts it endlessly."""
    drop_in = "/etc/systemd/system/pyetcd.service.d/crash.conf"
    restart = "systemctl daemon-reload; systemctl stop pyetcd; systemctl start --no-block pyetcd"
    admin.on(
        host, f"printf '[Service]\\nExecStart=\\nExecStart=/bin/false\\n' > {drop_in}; {restart}"
    )
    restarts = "systemctl show --property=NRestarts --value pyetcd"
    admin.on(host, f"until [ $({restarts}) != 0 ]; do sleep 0.5; done")
    yield
    admin.on(host, f"rm {drop_in}; {restart}; systemctl reset-failed pyetcd")
    admin.run(HEALTHY)


@on_both
def test_revocation_reaches_the_others_if_one_has_a_full_disk_or_keeps_crashing(
    deployed: Administrator, machines: Machines
) -> None:
    admin = deployed
    machines.resize_disks(1 << 30)
    admin.run("pyetcd init client tablet; pyetcd init client phone")
    lost = shutil.copytree(admin.folder.parent / "clients", admin.home / "lost")
    tablet, phone = lost / "tablet/client", lost / "phone/client"
    assert admitting(admin, tablet) == admitting(admin, phone) == [*admin.members]
    with without_downtime(admin):
        admin.run("pyetcd init revoke tablet")
        with machines.full_disk(HOSTS[0]):
            output = admin.refusal()
            assert {*admitting(admin, tablet)} <= {"node1"}
        assert any("node1" in line for line in output.splitlines() if "accept" in line)
        admin.run("pyetcd apply")
    assert admitting(admin, tablet) == []
    with without_downtime(admin):
        admin.run("pyetcd init revoke phone")
        with crashing(admin, HOSTS[0]):
            assert "node1" in admin.refusal("pyetcd apply --timeout=20s").rpartition("pyetcd: ")[2]
            assert admitting(admin, phone) == []
        admin.run("pyetcd apply")
    assert admitting(admin, phone) == []


def test_old_copy_cannot_bring_back_retired_trust_after_an_uninstall(
    admin: Administrator, machines: Machines
) -> None:
    apply = f"pyetcd apply --source {machines.program()}"
    admin.run(f"pyetcd init a=10.0.0.1\n{apply}\ncp -a cluster oldest")
    admin.run("pyetcd init rotate\npyetcd apply\npyetcd apply --finish-rotation")
    admin.run("pyetcd init client ann\ncp -a cluster older\npyetcd init revoke ann\npyetcd apply")
    admin.run("PYETCDCTL_DIR=cluster/admin pyetcdctl put color red\npyetcd apply --uninstall")
    assert "which the member rejects" in admin.refusal("pyetcd apply --dir oldest")
    assert "accept revoked client certificates" in admin.refusal("pyetcd apply --dir older")
    assert "Plan:" in admin.run("pyetcd init rotate\npyetcd apply --dry-run")
    admin.run(f"pyetcd init --dir new a=10.0.0.1\n{apply} --dir new")
    assert "red" in admin.run("PYETCDCTL_DIR=new/admin pyetcdctl get color")
