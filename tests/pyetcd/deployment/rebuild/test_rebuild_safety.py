"""A rebuild trusts no single machine too far, and loses nothing that only one of them has."""

import json
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import pytest

from pyetcd.deployment import authority
from pyetcd.deployment.authority import KeyPair
from pyetcd.deployment.rebuild import folder
from pyetcd.deployment.rebuild.reading import Reader
from tests.pyetcd.deployment import company
from tests.pyetcd.deployment.apply.lab import Lab, source
from tests.pyetcd.deployment.apply.model import ADMIN, ETC, SETTINGS
from tests.pyetcd.deployment.clusters import CLUSTER
from tests.pyetcd.deployment.rebuild.rebuilding import rebuild, refused

pytestmark = pytest.mark.slow


def program() -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (ADMIN / "program").iterdir()}


def supply(number: int) -> bytes:
    stem, names = CLUSTER / f"node{number}/server", f"subjectAltName=IP:10.0.0.{number}"
    return company.issue(stem, "a", ADMIN / "ca", names, days=99).encode()


def test_broken_program_does_not_choose_the_release(lab: Lab) -> None:
    lab.deploy()
    earlier = lab.world.host(1).program
    lab.apply(source("2.6"))
    current, broken = program(), earlier._replace(version="")
    lab.world.host(1).program, lab.world.sources[broken] = broken, lab.world.sources[earlier]
    rebuild(lab)
    assert program() == current


def test_program_needs_two_equal_copies(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    lab.deploy()
    genuine = program()
    copies = [genuine | {"pip-1-py3-none-any.whl": b""}, genuine, genuine]
    monkeypatch.setattr(Reader, "fetch_source", Mock(side_effect=copies))
    rebuild(lab)
    assert program() == genuine


def test_program_has_only_plain_file_names(lab: Lab) -> None:
    lab.deploy(1)
    genuine = program()
    for files in lab.world.sources.values():
        files |= dict.fromkeys((r"a\..\..\ca-key.pem", "C:a", ".gitignore"), b"")
    rebuild(lab)
    assert program() == genuine


def test_machine_that_lists_only_itself_is_no_majority(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(1).files[SETTINGS] += b"ETCD_INITIAL_CLUSTER=node1=https://10.0.0.1:2380\n"
    assert "lead to no majority" in refused(lab)
    assert "for node1, node2, node3." in rebuild(lab, "rebuild-folder 10.0.0.2 --prefer node2")


def test_removed_machine_counts_neither_for_the_majority_nor_as_a_member(lab: Lab) -> None:
    lab.deploy()
    lab.power_off(3)
    lab.init("remove node3")
    lab.apply()
    lab.power_on(3)
    from_removed = "rebuild-folder 10.0.0.3 --prefer node1"
    lab.power_off(2)
    assert "only 1 of 2 machines can be read" in refused(lab, from_removed)
    lab.power_on(2)
    assert "for node1, node2." in rebuild(lab, from_removed)
    assert not (CLUSTER / "node3").exists()


def test_member_of_another_cluster_is_not_read(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(3).files[ETC + "member"] += b"another"
    assert "cannot read node3: its machine has another member" in rebuild(lab)


def test_ca_with_the_same_name_but_another_key_is_lost(lab: Lab) -> None:
    lab.deploy(1)
    own = KeyPair.load(
        *((ADMIN / name).read_bytes() for name in ("peer-ca.pem", "peer-ca-key.pem"))
    )
    twin = KeyPair.new_authority(own.name).certificate_pem
    lab.world.host(1).files[ETC + "peer-ca.pem"] += twin
    assert "init rotate" in rebuild(lab, has_folder=True)
    lab.rotate()
    assert twin not in lab.world.host(1).files[ETC + "peer-ca.pem"]


def test_name_of_a_ca_does_not_control_the_terminal(lab: Lab) -> None:
    lab.deploy(1)
    lab.world.host(1).files[ETC + "peer-ca.pem"] += KeyPair.new_authority("\x1b[2K").certificate_pem
    assert r"also trust CN=\x1b[2K" in rebuild(lab)


def test_revocation_that_the_first_machine_missed_is_kept(lab: Lab) -> None:
    lab.deploy()
    lab.init("client app")
    lab.init("revoke app")
    lab.world.host(3).files[ETC + "crl.pem"] = revoked = (ADMIN / "crl.pem").read_bytes()
    rebuild(lab)
    assert (ADMIN / "crl.pem").read_bytes() == revoked


@pytest.mark.parametrize("is_revoked", [True, False])
def test_revocation_after_a_missed_rotation_is_pointed_out(lab: Lab, is_revoked: bool) -> None:
    lab.deploy(1)
    lab.init("client app")
    old = lab.state()
    lab.rotate()
    if is_revoked:
        lab.init("revoke app")
        lab.apply()
    lab.load_folder(old)
    assert ("may have been locked out: app." in rebuild(lab, has_folder=True)) == is_revoked
    lab.init("revoke app")
    assert "clients/app" not in lab.init("rotate")


@company.needs_openssl
@pytest.mark.parametrize("flaw", ["expired", "revoked"])
def test_invalid_supplied_certificate_is_replaced(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, flaw: str
) -> None:
    lab.deploy(1)
    supplied = supply(1)
    lab.apply()
    if flaw == "revoked":
        lab.init("revoke node1")
    else:
        clock = Mock(now=lambda _: datetime.now(UTC) + timedelta(100))
        for module in (authority, folder):
            monkeypatch.setattr(module, "datetime", clock, raising=False)
    assert "for node1 is no longer valid" in rebuild(lab, has_folder=True)
    assert (CLUSTER / "node1/server.pem").read_bytes() != supplied


@company.needs_openssl
def test_machine_that_was_down_keeps_its_own_files(lab: Lab) -> None:
    lab.deploy()
    supply(3)
    lab.set("# Customized", "../node3/pyetcd.service")
    lab.apply()
    lab.power_off(3)
    rebuild(lab)
    lab.power_on(3)
    output = lab.refuse()
    assert "server.pem that someone has supplied" in output
    assert "pyetcd.service that may have been customized" in output
    lab.init(output.rpartition("pyetcd init ")[2])
    lab.check_idle()


def test_unread_machine_may_be_ahead_without_a_current_majority(lab: Lab) -> None:
    lab.deploy()
    lab.power_off(3)
    rebuild(lab)
    lab.power_on(3)
    lab.power_off(2)
    lab.world.host(3).last_run = "another"
    assert "is outdated" in lab.fail().output


def test_originals_of_an_earlier_rebuild_are_kept_out_of_git(lab: Lab) -> None:
    lab.deploy(1)
    for number in (1, 2):
        lab.set(f"OTHER={number}", "secrets.env")
        rebuild(lab, has_folder=True)
    for number in (1, 2):
        place = CLUSTER / f"before-rebuild-{number}"
        assert (place / "admin/secrets.env").read_text() == f"OTHER={number}\n"
        assert (place / ".gitignore").read_text() == "*\n"


def test_restore_that_another_copy_has_finished_is_not_demanded_again(lab: Lab) -> None:
    lab.deploy(1)
    old = lab.state()
    lab.set("ETCD_MAX_WALS=7")
    lab.apply("--allow-downtime")
    lab.load_folder(old)
    state = ADMIN / "state.json"
    state.write_text(json.dumps(json.loads(state.read_text()) | {"is_restoring": True}))
    rebuild(lab, has_folder=True)
    lab.check_idle()


def test_old_copy_admits_that_it_may_not_know_all_certificates(lab: Lab) -> None:
    lab.deploy(1)
    old = lab.state()
    lab.init("client app")
    lab.set("ETCD_MAX_WALS=7")
    lab.apply("--allow-downtime")
    lab.load_folder(old)
    assert "Warning" not in lab.init("list")
    rebuild(lab, has_folder=True)
    assert "Warning" in lab.init("list")


def test_variable_that_the_old_copy_keeps_secret_stays_out_of_git(lab: Lab) -> None:
    lab.deploy(1)
    lab.set("ETCD_MAX_WALS=7", "secrets.env")
    lab.apply("--allow-downtime")
    rebuild(lab, has_folder=True)
    assert "WALS=7" in (ADMIN / "secrets.env").read_text()
    assert "WALS=7" not in (ADMIN / "shared.env").read_text()


def test_folder_has_the_balancers_of_the_preferred_member(lab: Lab) -> None:
    lab.deploy()
    lab.power_off(3)
    lab.init("balancer lb")
    lab.fail()
    lab.power_on(3)
    rebuild(lab, "rebuild-folder 10.0.0.1 --prefer node1")
    assert (ADMIN / "balancers.txt").read_text() == "lb\n"


def test_machines_with_different_releases_disagree(lab: Lab) -> None:
    lab.deploy()
    earlier = lab.world.host(1).program
    lab.apply(source("2.6"))
    lab.world.host(1).program = earlier
    assert "the release\n    node1: 2.5" in refused(lab)
