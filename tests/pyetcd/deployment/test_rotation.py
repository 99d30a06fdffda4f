"""A rotation of the CAs interrupts nobody, and afterwards locks out the old certificates."""

import shutil
from itertools import pairwise
from pathlib import Path

import pytest

from pyetcd.deployment import InitError
from pyetcd.deployment.folders import ClusterFolder
from tests.pyetcd.deployment import company
from tests.pyetcd.deployment.clusters import (
    ADMIN,
    APP,
    CLUSTER,
    NODE1,
    append,
    change,
    connects,
    contents,
    create,
    init,
    is_revoked,
    reach,
    refusal,
    restore,
    run,
    running,
)

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("empty_directory")]

pytestmark.append(company.needs_openssl)


def advance() -> str:
    return change(ClusterFolder.advance_rotation)


def rotate() -> tuple[str, list[Path]]:
    """Rotate, and return the output, and the folders as they were before and in each stage."""
    stages = [shutil.copytree(CLUSTER, Path("before"))]
    output = init("rotate")
    for name in ("trusting", "switching"):
        stages.append(shutil.copytree(CLUSTER, Path(name)))
        advance()
    return output, [*stages, CLUSTER]


def accepted(old: Path) -> list[bool]:
    """Return whether each port accepts an old certificate from someone who trusts the new CAs."""
    for name in ("ca.pem", "peer-ca.pem"):
        shutil.copy(ADMIN / name, old / "node2")
    return [
        connects(old / "node2" / pair, NODE1 / port, "10.0.0.1", ca, is_strict=False)
        for pair, port, ca in (("client", "server", "ca.pem"), ("peer", "peer", "peer-ca.pem"))
    ]


def test_rotation_on_loopback_is_finished_without_apply() -> None:
    init("node1=127.0.0.1", "node2=127.0.0.2")
    init("client", "app")
    before = shutil.copytree(CLUSTER, Path("before"))
    assert "no rotation is in progress" in refusal("finish-rotation")
    init("rotate")
    trusting = shutil.copytree(CLUSTER, Path("trusting"))
    assert "rotated; give the clients their new folders, and then run pyetcd init finish-" in (
        refusal("rotate")
    )
    # A member that does not run from its folder may be installed, and so keep the old CAs.
    assert "start node1, node2 with pyetcd start" in refusal("finish-rotation")
    with running("node1"):
        assert "start node2 with pyetcd start" in refusal("finish-rotation")
        with running("node2"):
            assert "apply" not in init("finish-rotation")
    for holder, port, ca in (
        ("clients/app/client", "server", "ca.pem"),
        ("admin/client", "server", "ca.pem"),
        ("node2/peer", "peer", "peer-ca.pem"),
    ):
        shutil.copy(ADMIN / ca, (before / holder).parent)
        assert connects(CLUSTER / holder, NODE1 / port, "127.0.0.1", ca)
        assert not connects(before / holder, NODE1 / port, "127.0.0.1", ca)
    assert connects(trusting / "clients/app/client", NODE1 / "server", "127.0.0.1")
    init("rotate")


def test_rotation_of_installed_members_is_finished_only_by_apply() -> None:
    create()
    init("rotate")
    assert "run pyetcd apply --finish-rotation" in refusal("finish-rotation")


@pytest.mark.parametrize("is_company", [False, pytest.param(True, marks=pytest.mark.extended)])
def test_adjacent_stages_work_together_and_the_last_locks_out_the_first(is_company: bool) -> None:
    create()
    identity = (NODE1 / "member").read_text()
    for name in ("ca", "peer-ca") if is_company else ():
        root = company.authority(f"{name}-root")
        company.install(
            name, ADMIN / f"next-{name}", company.authority(name, f"{name}-root") + root
        )
    output, stages = rotate()
    assert "stay valid" not in output
    for earlier, later in pairwise(stages):
        assert all(reach(earlier, later).values())
        # Clients get their new folders only once the members trust the new CA.
        failing = {who for who, works in reach(later, earlier).items() if not works}
        assert failing == ({"app"} if earlier == stages[0] else set())
    assert all(all(reach(stage, stage).values()) for stage in stages[1:])
    assert connects(stages[1] / "clients/app/client", NODE1 / "server", "10.0.0.1")
    assert accepted(stages[0]) == [False, False]
    assert not any(reach(CLUSTER, stages[0]).values())
    assert (NODE1 / "member").read_text() == identity
    assert [*ADMIN.glob("next-*")] == []
    assert change(ClusterFolder.generate) == ""
    assert run("rotate")[0] == is_company


@pytest.mark.parametrize("stage", [0, pytest.param(1, marks=pytest.mark.extended)])
def test_other_commands_work_during_a_rotation(stage: int) -> None:
    create()
    init("rotate")
    for _ in range(stage):
        advance()
    before = shutil.copytree(CLUSTER, Path("before"))
    assert "already being rotated" in refusal("rotate")
    init("renew")
    assert ("from the new CA" in init("client", "web")) == (stage == 0)
    assert all(reach(CLUSTER, before).values())
    web = shutil.copytree(CLUSTER / "clients/web", Path("web"))
    for _ in range(2 - stage):
        advance()
    assert connects(web / "client", NODE1 / "server", "10.0.0.1")


def test_unrecorded_certificate_of_the_old_ca_is_recorded_during_a_rotation() -> None:
    create()
    files = contents(CLUSTER)
    init("renew")
    unrecorded = shutil.copytree(APP, Path("unrecorded"))
    restore(files)
    init("rotate")

    def issue_without_record(folder: ClusterFolder) -> None:
        for name in ("client.pem", "client-key.pem"):
            folder.draft.generate(APP / name, (unrecorded / name).read_bytes())

    change(issue_without_record)
    init("renew")
    init("revoke", "app")
    assert is_revoked(unrecorded / "client.pem")


def test_other_cas_and_comments_survive() -> None:
    create()
    partner = f"# Partner\n{company.authority('partner')}"
    successor = f"# Ours\n{company.authority('ours')}# Branch\n{company.authority('branch')}"
    append(ADMIN / "ca.pem", partner)
    company.install("ours", ADMIN / "next-ca", successor)
    rotate()
    assert (APP / "ca.pem").read_text() == partner + successor


def test_companys_ca_is_not_replaced_unasked_and_can_be_kept() -> None:
    create()
    own = company.authority("ca")
    company.install("ca", ADMIN / "ca")
    init("renew")
    assert "cannot choose the next one" in refusal("rotate")
    shutil.copy("ca.pem", ADMIN / "next-ca.pem")
    assert "next-ca-key.pem is missing" in refusal("rotate")
    company.install("ca", ADMIN / "next-ca")
    output, stages = rotate()
    assert f"stay valid after this rotation, because {ADMIN / 'ca.pem'}" in output
    assert (ADMIN / "ca.pem").read_text() == own
    assert accepted(stages[0]) == [True, False]


@pytest.mark.parametrize("has_root", [False, True])
def test_shared_root_that_keeps_old_certificates_valid_is_pointed_out(has_root: bool) -> None:
    create()
    certificate = company.authority("root")
    root = certificate if has_root else ""
    for name in ("ca", "next-ca"):
        company.install(name, ADMIN / name, company.authority(name, "root") + root)
    init("renew")
    output, stages = rotate()
    assert "removes CN=ca from" in output
    assert ("stay valid" in output) == accepted(stages[0])[0] == has_root


def test_all_versions_of_the_old_ca_and_its_root_are_dropped() -> None:
    create()
    bundle = company.authority("root") + company.authority("ca", "root", days=999)
    company.install("ca", ADMIN / "ca", bundle)
    append(
        ADMIN / "ca.pem", company.authority("ca", "root", key=("-key", str(ADMIN / "ca-key.pem")))
    )
    init("renew")
    successor = company.authority("new")
    company.install("new", ADMIN / "next-ca")
    rotate()
    assert (ADMIN / "ca.pem").read_text() == successor


def test_edited_bundle_that_would_miss_the_new_ca_stops_the_rotation() -> None:
    create()
    path = NODE1 / "peer-ca.pem"
    for _ in range(3):
        append(path, "# A comment\n")
        is_first = not ClusterFolder(CLUSTER).state.rotation
        step = ClusterFolder.begin_rotation if is_first else ClusterFolder.advance_rotation
        with pytest.raises(InitError, match="its CAs cannot be rotated"):
            change(step)
        path.unlink()
        change(step)


def test_supplied_certificate_must_be_replaced_before_the_members_switch() -> None:
    create()
    company.issue(ADMIN / "client", "root", ADMIN / "ca")
    assert "before you finish the rotation" in init("rotate")
    with pytest.raises(InitError, match="is from the old CA"):
        advance()
    company.issue(ADMIN / "client", "root", ADMIN / "next-ca")
    assert advance() == advance() == ""


def test_successor_cannot_be_changed_or_lost_unnoticed() -> None:
    create()
    init("rotate")
    append(ADMIN / "next-ca.pem", company.authority("other"))
    assert "edited since the rotation began" in refusal("renew")
    (ADMIN / "next-ca.pem").unlink()
    advance()
    (ADMIN / "next-peer-ca-key.pem").unlink()
    with pytest.raises(InitError, match=r"next-peer-ca-key\.pem is missing"):
        advance()


def test_every_ca_above_the_old_one_is_dropped() -> None:
    create()
    chain = [company.authority(*names) for names in (["root"], ["mid", "root"], ["old", "mid"])]
    company.install("old", ADMIN / "ca", "".join(chain))
    init("renew")
    company.install("new", ADMIN / "next-ca", successor := company.authority("new"))
    rotate()
    assert (ADMIN / "ca.pem").read_text() == successor
