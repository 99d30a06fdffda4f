"""A revocation reaches the machines as early as it can, but never cuts off a working member.

test_interruptions.py checks that each task revokes what the disks that it leaves behind have had.
"""

import shutil
from pathlib import Path

import pytest

from pyetcd.deployment.folders import ClusterFolder
from tests.pyetcd.deployment.apply.lab import Lab
from tests.pyetcd.deployment.apply.model import ADMIN, ETC, read_client


def admitting(lab: Lab, certificate: bytes, port: str = "CLIENT") -> list[str]:
    processes = [process for _, process in lab.world.running()]
    return [
        process.variables["ETCD_NAME"] for process in processes if process.admits(certificate, port)
    ]


@pytest.mark.slow
def test_a_working_member_without_ssh_keeps_its_peer_certificate_until_it_is_removed(
    lab: Lab,
) -> None:
    lab.deploy()
    host = lab.world.host(3)
    root, peer = host.files[ETC + "client/client.pem"], host.files[ETC + "peer.pem"]
    host.has_ssh = False
    assert "keeps accepting" not in lab.fail().output
    lab.init("revoke node3")
    output = lab.fail().output
    assert "of node3 (10.0.0.3) still works" in output
    assert "node3 (10.0.0.3) keeps accepting" in output
    assert (admitting(lab, root), len(lab.world.quorum())) == (["node3"], 3)
    lab.init("remove node3")
    assert lab.apply().output.count("Plan:") == 1
    assert admitting(lab, peer, "PEER") == []


@pytest.mark.slow
def test_a_member_that_is_down_is_locked_out_until_it_has_new_keys(lab: Lab) -> None:
    lab.deploy()
    peer = lab.world.host(3).files[ETC + "peer.pem"]
    lab.power_off(3)
    lab.init("revoke node3")
    lab.fail()
    assert admitting(lab, peer, "PEER") == []
    lab.power_on(3)
    admitters: set[str] = set()
    lab.observer = lambda _: admitters.update(admitting(lab, peer, "PEER"))
    lab.apply()
    lab.check_converged()
    assert admitters == {"node3"}


@pytest.mark.slow
@pytest.mark.parametrize("shows_quorum", [True, False])
def test_an_invisible_member_that_the_quorum_may_need_is_not_locked_out(
    lab: Lab, shows_quorum: bool
) -> None:
    lab.deploy()
    lab.world.host(1).is_visible = shows_quorum
    lab.world.host(2).is_visible = False
    host = lab.world.host(3)
    host.has_ssh = host.is_visible = False
    lab.init("revoke node3")
    assert "activate none node2" in lab.fail("--timeout 9s").events
    assert len(lab.world.quorum()) == 3


@pytest.mark.slow
def test_the_last_stage_of_a_revocation_shows_its_plan_if_it_starts_a_member(lab: Lab) -> None:
    lab.deploy()
    lab.init("revoke node1")

    def crash(moment: str) -> None:
        if moment == "after confirm node1":
            lab.world.host(3).process, lab.observer = None, lambda _: None

    lab.observer = crash
    assert lab.apply().output.count("Plan:") == 2


@pytest.mark.slow
def test_a_move_that_fails_leaves_the_old_machine_a_member(lab: Lab) -> None:
    lab.deploy()
    lab.init("move node2=10.0.0.4")
    lab.world.host(4).is_visible = False
    assert "the member is up again" in lab.fail().output
    lab.init("move node2=10.0.0.2")
    lab.apply()
    lab.check_converged()


@pytest.mark.slow
def test_an_outdated_copy_of_the_folder_revives_nothing(lab: Lab) -> None:
    lab.deploy()
    lab.init("client app")
    outdated = lab.state()
    lost = [read_client(folder)["client.pem"] for folder in (ADMIN, Path("cluster/clients/app"))]
    for name in ("admin", "app"):
        lab.init(f"revoke {name}")
    lab.apply()
    lab.load_folder(outdated)
    assert "which now has those entries too" in lab.apply("--take-over").output
    lab.check_converged()
    assert [admitting(lab, certificate) for certificate in lost] == [[], []]
    assert "Only a CA rotation" in lab.init("list")


@pytest.mark.sampled
def test_an_outdated_copy_takes_no_revocation_from_a_faulty_machine(lab: Lab) -> None:
    lab.deploy()
    lab.init("client app")
    outdated, lost = lab.state(), read_client(Path("cluster/clients/app"))["client.pem"]
    lab.init("revoke app")
    lab.apply()
    lab.load_folder(outdated)
    for number in (1, 2, 3):
        lab.world.host(number).has_systemd = False
    lab.fail("--take-over")
    lab.wait()
    assert admitting(lab, lost) == []


@pytest.mark.slow
def test_certificates_that_only_a_machine_has_are_revoked_when_it_leaves(lab: Lab) -> None:
    lab.deploy()
    shutil.rmtree(ADMIN.parent / "node3")
    (ADMIN / "state.json").unlink()
    (ADMIN / "ledger.jsonl").unlink()
    lab.init("remove node3")
    lab.apply("--take-over")
    lab.check_converged()


@pytest.mark.slow
def test_the_keys_of_an_erased_machine_are_revoked_even_if_the_state_is_lost(lab: Lab) -> None:
    lab.deploy()
    (ADMIN / "state.json").unlink()
    (ADMIN / "ledger.jsonl").unlink()
    lab.erase(2)
    assert "10.0.0.2 does not have the keys of node2" in lab.apply("--take-over").output
    lab.check_converged()


@pytest.mark.slow
def test_a_peer_certificate_that_a_revert_may_bring_back_is_not_revoked_yet(lab: Lab) -> None:
    def interrupt(moment: str) -> None:
        if moment == "after activate none node1":
            raise KeyboardInterrupt

    lab.deploy()
    lab.init("revoke node1")
    lab.observer = interrupt
    assert lab.run("--yes").status == 130
    lab.observer = lambda _: None
    lab.world.host(1).is_visible = False
    assert "revert restart node1" in lab.fail().events
    lab.wait()
    assert len(lab.world.quorum()) == 3


@pytest.mark.slow
def test_machines_that_never_had_keys_are_not_said_to_have_lost_them(lab: Lab) -> None:
    lab.deploy()
    lab.erase(*range(1, 7))
    lab.power_off(1, 2, 3)
    for number in (1, 2, 3):
        lab.init(f"move node{number}=10.0.0.{number + 3}")
    Path("copy").write_text("a backup")
    assert "does not have the keys" not in lab.apply("--restore copy").output
    lab.check_converged()


@pytest.mark.slow
def test_a_machine_that_may_have_been_installed_by_hand_may_have_lost_its_keys(lab: Lab) -> None:
    lab.deploy()
    lab.init("add node4=10.0.0.4 --by-hand")
    peer = Path("cluster/node4/peer.pem").read_bytes()
    lab.erase(1, 2, 3)
    Path("copy").write_text("a backup")
    lab.apply("--restore copy")
    assert admitting(lab, peer, "PEER") == []


@pytest.mark.sampled
@pytest.mark.parametrize("change", ["remove node4", "move node4=10.0.0.5"])
def test_a_machine_is_remembered_when_it_leaves_the_list(lab: Lab, change: str) -> None:
    """It may have been installed without this folder, and must then be uninstalled."""
    lab.deploy()
    lab.init("add node4=10.0.0.4")
    before = {*ClusterFolder(Path("cluster")).state.machines}
    lab.init(change)
    assert {*ClusterFolder(Path("cluster")).state.machines} - before == {"node4=10.0.0.4"}
