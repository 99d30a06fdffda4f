"""Root on the machines is enough to get a current folder, and to lock out the lost one."""

import hmac
from pathlib import Path
from unittest.mock import Mock

import pytest

from pyetcd.client import ClientError
from pyetcd.deployment.apply.desired import UNIT_PATH
from pyetcd.deployment.authority import KeyPair
from tests.pyetcd.deployment import company
from tests.pyetcd.deployment.apply.lab import Lab, members, source
from tests.pyetcd.deployment.apply.model import ADMIN, ETC, SETTINGS, read_client
from tests.pyetcd.deployment.clusters import CLUSTER
from tests.pyetcd.deployment.rebuild.rebuilding import REBUILD, rebuild, refused

pytestmark = pytest.mark.slow

APP = CLUSTER / "clients/app"


def works(lab: Lab, client: dict[str, bytes]) -> bool:
    return any(process.admits(client["client.pem"]) for _, process in lab.world.running())


@pytest.mark.parametrize("size", [1, 3])
def test_rotation_without_the_keys_locks_out_the_lost_folder(lab: Lab, size: int) -> None:
    lab.deploy(size)
    lab.init("client app")
    lost, password = read_client(ADMIN), (ADMIN / "root-password").read_text()
    lab.world.client, lab.world.passwords["app"] = read_client(APP), ""
    assert "no client folder here: app." in rebuild(lab)
    lab.check_idle()
    assert (
        hmac.digest(b"", password.encode(), "sha256").hex()
        not in (ADMIN / "state.json").read_text()
    )
    lab.init("rotate")
    lab.init("client app")
    lab.apply()
    lab.world.client = read_client(APP)
    assert lab.apply("--finish-rotation").events[-1] == "set_password"
    lab.check_converged()
    assert not works(lab, lost)
    assert f"{lab.world.passwords['root']}\n" == (ADMIN / "root-password").read_text() != password
    assert {host.starts for host, _ in lab.world.running()} == {1}
    assert "Warning" not in lab.init("list")
    lab.check_idle()
    lab.init("add node4=10.0.0.4")
    lab.apply()
    lab.check_converged()


def test_interrupted_rotation_still_replaces_the_password(lab: Lab) -> None:
    lab.deploy(1)
    rebuild(lab)
    lab.init("rotate")
    lab.apply()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(type(lab.world), "user_list", Mock(side_effect=ClientError("timeout")))
        assert "cannot replace root's password" in lab.fail("--finish-rotation").output
    assert lab.apply().events[-1] == "set_password"


def test_folder_has_all_that_the_machines_have(lab: Lab) -> None:
    lab.deploy()
    for line in ("balancer etcd.example 10.0.0.9", "client app", "revoke app"):
        lab.init(line)
    lab.set("ETCD_MAX_WALS=7")
    lab.set("AWS_SECRET_ACCESS_KEY=hunter1\nOTHER=hunter2", "secrets.env")
    lab.set("ETCD_MAX_WALS=\nOTHER=hunter3", "members/node2.env")
    lab.set("# Customized", "../node3/pyetcd.service")
    lab.apply()
    names = (
        "*.env",
        "members/*",
        "program/*",
        "balancers.txt",
        "root-password",
        "*crl.pem",
        "*ca.pem",
    )
    before = {path: path.read_bytes() for name in names for path in ADMIN.glob(name)}
    output = rebuild(lab)
    assert {path: path.read_bytes() for path in before} == before
    assert "ETCD_MAX_WALS: 7 -> (not set)" in output
    assert "hunter" not in output
    lab.check_idle()
    assert b"Customized" in lab.world.host(3).files[UNIT_PATH]


@pytest.mark.parametrize("kept", [{}, {"pyetcd_server-9-py3-none-any.whl": b"damaged"}])
def test_machines_without_their_source_keep_their_program(lab: Lab, kept) -> None:
    lab.deploy(1)
    old = lab.state()
    lab.apply(f"{source('2.6')} --allow-downtime")
    lab.world.sources = dict.fromkeys(lab.world.sources, kept)
    lab.load_folder(old)
    assert "no installable copy of pyetcd 2.6" in rebuild(lab, has_folder=True)
    lab.check_idle()


def test_old_folder_keeps_its_keys_and_comments_but_revives_nothing(lab: Lab) -> None:
    lab.deploy()
    lab.set("TZ=UTC\n# Why\nETCD_MAX_WALS=7")
    lab.init("client app --prefix app/")
    lab.init("client web")
    old, app = lab.state(), read_client(APP)
    for line in ("revoke app", "revoke admin", "move node3=10.0.0.4", "renew"):
        lab.init(line)
    lab.set("ETCD_MAX_WALS=8")
    lab.apply(source("2.6"))
    lab.load_folder(old)
    assert "init rotate" not in rebuild(lab, has_folder=True)
    lab.check_idle()
    assert "TZ=UTC\n# Why\nETCD_MAX_WALS=8\n" in (ADMIN / "shared.env").read_text()
    assert "WALS=7" in (CLUSTER / "before-rebuild-1/admin/shared.env").read_text()
    assert ((ADMIN / "clients.txt").read_text(), works(lab, app)) == ("web\n", False)
    lab.init("client app")
    assert works(lab, read_client(APP))
    lab.check_idle()


def test_unapplied_revocation_covers_what_a_lost_copy_has_issued(lab: Lab) -> None:
    lab.deploy(1)
    old = lab.state()
    lab.init("renew")
    lab.apply()
    renewed = read_client(CLUSTER / "node1")
    lab.load_folder(old)
    lab.init("revoke node1")
    rebuild(lab, has_folder=True)
    lab.apply()
    assert not works(lab, renewed)


@pytest.mark.parametrize("has_keys", [True, False])
@pytest.mark.parametrize(
    ("copied", "reached"), [(0, 1), (0, 2), (0, 3), (1, 0), (1, 1), (1, 2), (1, 3)]
)
def test_copy_from_any_stage_of_a_rotation_catches_up(
    lab: Lab, copied: int, reached: int, has_keys: bool
) -> None:
    lab.deploy(1)
    stages, first = [lab.state()], read_client(ADMIN)
    lab.init("rotate")
    lab.apply()
    stages.append(lab.state())
    lab.when("after confirm node1", lambda: stages.append(lab.state()))
    lab.apply("--finish-rotation")
    lab.observer, second = lambda _: None, read_client(ADMIN)
    lab.load(stages[reached]._replace(files=stages[copied].files))
    for path in [] if has_keys else [*ADMIN.glob("*-key.pem")]:
        path.unlink()
    needs_rotation = not has_keys or copied == 0
    assert ("init rotate" in rebuild(lab, has_folder=True)) == needs_rotation
    lab.check_idle()
    if needs_rotation or reached == 0:
        lab.init("rotate")
        lab.apply()
    lab.apply("--finish-rotation")
    assert (works(lab, first), works(lab, second)) == (False, not needs_rotation and reached > 0)
    assert (ADMIN / "ca.pem").read_text().count("BEGIN") == 1


@pytest.mark.parametrize("address", ["10.0.0.1", "10.0.0.2", "10.0.0.3"])
def test_old_copy_gives_up_a_ca_that_one_member_has_left(lab: Lab, address: str) -> None:
    lab.deploy()
    old, switched = lab.state(), []
    lab.init("rotate")
    lab.apply()
    for name in ("node1", "node2", "node3"):
        lab.when(f"after confirm {name}", lambda: switched.append(lab.state()))
    lab.apply("--finish-rotation")
    lab.observer = lambda _: None
    lab.load(switched[0]._replace(files=old.files))
    assert (ADMIN / "ca-key.pem").exists()
    assert "init rotate" in rebuild(lab, f"rebuild-folder {address}", has_folder=True)
    assert not (ADMIN / "ca-key.pem").exists()


@company.needs_openssl
def test_company_ca_is_replaced_but_other_cas_and_supplied_certificates_stay(lab: Lab) -> None:
    lab.init(members(1))
    chain = company.authority("top") + company.authority("own", "top")
    company.install("own", ADMIN / "ca", chain + company.authority("other"))
    server = company.issue(
        CLUSTER / "node1/server", "a", "other", "subjectAltName=IP:10.0.0.1", days=99
    )
    lab.apply(source("2.5"))
    lost = read_client(ADMIN)
    assert "also trust CN=other, even after" in rebuild(lab)
    lab.check_idle()
    lab.rotate()
    assert not works(lab, lost)
    assert lab.world.host(1).files[ETC + "server.pem"] == server.encode()


@pytest.mark.parametrize("has_folder", [False, True])
def test_machine_that_was_down_keeps_its_own_settings(lab: Lab, has_folder: bool) -> None:
    lab.deploy()
    old = lab.state()
    lab.set("ETCD_DATA_DIR=/mnt/data", "members/node3.env")
    lab.init("renew")
    lab.apply()
    lab.power_off(3)
    lab.init("revoke admin")
    lab.fail()
    lab.load_folder(old)
    assert "cannot read node3" in rebuild(lab, has_folder=has_folder)
    assert "nothing to change elsewhere" in lab.fail().output
    lab.power_on(3)
    assert "activate restart node3" not in lab.apply().events
    lab.check_converged()
    assert (ADMIN / "members/node3.env").read_text() == "ETCD_DATA_DIR=/mnt/data\n"
    lab.world.host(3).last_run = "another"
    assert "is outdated" in lab.fail().output


@pytest.mark.parametrize("is_erased_first", [True, False])
def test_erased_machine_is_removed_until_the_rotation_is_over(
    lab: Lab, is_erased_first: bool
) -> None:
    lab.deploy()
    lab.erase(*([1] if is_erased_first else []))
    lab.wait()
    rebuild(lab, "rebuild-folder 10.0.0.2")
    lab.erase(1)
    lab.wait()
    assert "run pyetcd init remove node1" in lab.refuse()
    lab.init("remove node1")
    lab.rotate()
    lab.init("add node1=10.0.0.1")
    lab.apply()
    lab.check_converged()


def test_certificates_that_no_longer_work_are_replaced_in_one_step(lab: Lab) -> None:
    lab.deploy()
    lost = read_client(ADMIN)
    for host, _ in lab.world.running():
        host.stop()
    assert "no reachable quorum" in rebuild(lab)
    lab.init("rotate")
    assert "do not match the folder yet" in lab.fail("--finish-rotation").output
    lab.apply("--finish-rotation --allow-downtime")
    lab.check_converged()
    assert not works(lab, lost)


def test_folder_without_keys_says_why_it_issues_nothing(lab: Lab) -> None:
    lab.deploy(1)
    rebuild(lab)
    for line in ("renew", "client a", "add a=b", "move node1=b", "balancer b", "revoke admin"):
        assert "is lost; first run pyetcd init rotate" in refused(lab, line)


def test_disagreement_is_shown_and_left_to_the_user(lab: Lab) -> None:
    lab.deploy()
    lab.power_off(1)
    (ADMIN / "root-password").write_text("hunter2\n")
    lab.init("balancer lb")
    lab.fail()
    lab.power_on(1)
    message = refused(lab)
    assert "the load balancers\n    node1: (none)\n    node2, node3: lb\n" in message
    assert "root-password\n    node1: (secret)\n    node2, node3: (secret)\n" in message
    assert "expected one of node1, node2, node3" in refused(lab, f"{REBUILD} --prefer node9")
    rebuild(lab, f"{REBUILD} --prefer node2")
    lab.apply()
    assert lab.world.host(1).files[ETC + "root-password"] == b"hunter2\n"


def test_no_minority_brings_back_a_ca_or_a_member(lab: Lab) -> None:
    lab.deploy()
    host, retired = lab.world.host(1), KeyPair.new_authority("retired").certificate_pem
    files = host.files
    host.files = files | {ETC + "peer-ca.pem": files[ETC + "peer-ca.pem"] + retired}
    assert "CN=retired" in refused(lab)
    assert "trusts CN=retired, but no majority" in refused(lab, f"{REBUILD} --prefer node1")
    host.files = files
    lab.power_off(1)
    lab.init("remove node1")
    lab.apply()
    lab.power_on(1)
    assert "trusts node1=10.0.0.1, but no majority" in refused(lab, f"{REBUILD} --prefer node1")
    assert "for node2, node3." in rebuild(lab, f"{REBUILD} --prefer node2")


def test_mistakes_change_nothing(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(4).files = {SETTINGS: b"ETCD_NAME=own\n"}
    assert "built by hand" in refused(lab, "rebuild-folder 10.0.0.4")
    for address in ("-- -V", "https://10.0.0.1", "10.0.0.1:22", "node1=10.0.0.1"):
        assert "invalid SSH address" in refused(lab, f"rebuild-folder {address}")
    assert "takes the SSH address" in refused(lab, "rebuild-folder")
    lab.init("a=10.0.0.1 --dir other")
    assert "belongs to another cluster" in refused(lab, f"{REBUILD} --dir other")
    assert "is not empty" in refused(lab, f"{REBUILD} --dir {Path.cwd()}")
    lab.locks[id(lab.world.host(2))] = "another run"
    assert "apply is running on 10.0.0.2" in refused(lab)
    lab.power_off(2)
    files = lab.world.host(3).files
    for name in ("peer-ca.pem", "crl.pem"):
        lab.world.host(3).files = files | {ETC + name: b"damaged"}
        assert f"{name} is missing or damaged" in refused(lab, "rebuild-folder 10.0.0.3")
    assert "only 1 of 3 machines" in refused(lab)
