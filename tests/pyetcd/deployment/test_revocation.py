"""`pyetcd init` revokes every certificate that a holder has had, and no other."""

import shutil
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509

from pyetcd.deployment import authority
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.revocation import read_entries
from tests.pyetcd.deployment import company
from tests.pyetcd.deployment.clusters import (
    ADMIN,
    APP,
    CLUSTER,
    NODE1,
    OVERRIDES,
    SHARED,
    append,
    change,
    connects,
    contents,
    create,
    init,
    is_revoked,
    reach,
    refusal,
    replace,
    restore,
)

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("empty_directory"), company.needs_openssl]

NODE2 = CLUSTER / "node2"
OF_NODE2 = {"node2/client.pem", "node2/server.pem", "node2/peer.pem"}


def copy(name: str) -> Path:
    return shutil.copytree(CLUSTER, Path(name))


def revoked_in(directory: Path) -> set[str]:
    """Return the certificates in a copy of the cluster's directory that node1 now rejects."""
    paths = [
        path for name in ("client", "server", "peer") for path in directory.rglob(f"{name}.pem")
    ]
    return {str(path.relative_to(directory)) for path in paths if is_revoked(path)}


@pytest.mark.parametrize(
    ("command", "revoked", "advice"),
    [
        ("revoke app", {"clients/app/client.pem"}, "Revoked 2 certificates of app."),
        ("revoke admin", {"admin/client.pem"}, "it holds the CA keys"),
        ("revoke node2", OF_NODE2, "run `pyetcd init remove node2` before you apply"),
        ("remove node2", OF_NODE2, "user passwd root"),
        ("move node2=10.0.0.9", OF_NODE2, "user passwd root"),
        ("move node2=db2.example.com", set(), "is already at"),
    ],
)
def test_all_certificates_of_the_holder_are_revoked(
    command: str, revoked: set[str], advice: str
) -> None:
    create()
    first = copy("first")
    init("renew")
    second = copy("second")
    output = init(*command.split())
    assert advice in output
    assert "Warning" not in output
    assert (revoked_in(first), revoked_in(second), revoked_in(CLUSTER)) == (revoked, revoked, set())
    assert change(ClusterFolder.generate) == ""


@pytest.mark.parametrize(
    ("command", "folder"),
    [("remove a", "a"), *((f"revoke {name}/", name) for name in ("a", "clients/a", "clients/aa"))],
)
def test_holders_with_similar_names_are_left_alone(command: str, folder: str) -> None:
    init("node1=10.0.0.1", "a=10.0.0.2", "aa=10.0.0.22")
    append(ADMIN / "clients.txt", "a aa\n")
    change(ClusterFolder.generate)
    before = copy("before")
    init(*command.split())
    assert {str(Path(name).parent) for name in revoked_in(before)} == {folder}
    clients = {f"clients/{name}" for name in (ADMIN / "clients.txt").read_text().split()}
    assert clients == {"clients/a", "clients/aa"} - {folder}


@pytest.mark.parametrize("command", ["revoke node2", "remove node2"])
def test_certificates_that_only_a_members_folder_knows_are_revoked(command: str) -> None:
    create()
    for name, ca in (("client", "ca"), ("server", "ca"), ("peer", "peer-ca")):
        company.issue(NODE2 / name, "node2", ADMIN / ca)
    before, keys = copy("before"), {path.read_bytes() for path in NODE2.glob("*-key.pem")}
    if command.startswith("revoke"):
        shutil.rmtree(NODE1)  # A delivered folder is generated again, with the new lists.
    init(*command.split())
    assert revoked_in(before) == OF_NODE2
    assert keys.isdisjoint(contents(CLUSTER).values())


def test_certificates_that_an_older_backup_lacks_are_recorded_before_they_are_replaced() -> None:
    create()
    backup = contents(ADMIN)
    init("renew")
    unrecorded = copy("unrecorded")
    restore(contents(CLUSTER) | backup)
    for line in ("renew", "revoke node2", "revoke app"):
        init(*line.split())
    assert revoked_in(unrecorded) == {*OF_NODE2, "clients/app/client.pem"}


def test_enrolling_a_client_again_does_not_revive_the_lost_certificate() -> None:
    create()
    lost = APP.rename("lost")
    (ADMIN / "clients.txt").write_text("# app is ours\napp\nweb app app2 # not app\n")
    init("revoke", "app")
    assert (ADMIN / "clients.txt").read_text() == "# app is ours\nweb  app2 # not app\n"
    init("renew")
    assert not APP.exists()
    init("client", "app")
    assert (is_revoked(lost / "client.pem"), revoked_in(CLUSTER)) == (True, set())


@pytest.mark.parametrize("command", ["client", "proxy"])
def test_issuing_a_certificate_again_points_to_revocation(command: str) -> None:
    create()
    init("revoke", "app")
    assert "Warning" not in init(command, "app")
    assert "pyetcd init revoke app" in refusal(command, "app")
    lost = x509.load_pem_x509_certificate((APP / "client.pem").read_bytes())
    shutil.rmtree(APP)
    assert f"are still valid: {lost.serial_number:x}\n" in init(command, "app")
    assert "Revoked 2 certificates" in init("revoke", "app")
    assert "are already revoked" in init("revoke", "app")


def test_member_that_is_taken_off_the_list_by_hand_is_revoked() -> None:
    create()
    replace(SHARED, ",node2=https://db2.example.com:2380", "")
    init("renew")
    assert revoked_in(CLUSTER) == OF_NODE2


def test_name_must_be_known_and_unambiguous() -> None:
    create()
    assert "the names are admin, app, node1, node2, node3" in refusal("revoke", "root")
    assert "there is no client or member" in refusal("revoke", "../cluster/admin")
    init("client", "admin")
    before = copy("before")
    assert "specify admin/ or clients/admin/" in refusal("revoke", "admin")
    init("revoke", "clients/admin/")
    assert revoked_in(before) == {"clients/admin/client.pem"}


def test_openssl_accepts_the_lists_and_rejects_the_revoked_certificates() -> None:
    create()
    before = copy("before")
    init("revoke", "node2")
    for prefix, name in (("", "client.pem"), ("peer-", "peer.pem")):
        command = ["openssl", "verify", "-x509_strict", "-crl_check"]
        command += ["-CAfile", NODE1 / f"{prefix}ca.pem", "-CRLfile", NODE1 / f"{prefix}crl.pem"]
        subprocess.run([*command, NODE2 / name], check=True, capture_output=True)
        done = subprocess.run([*command, before / "node2" / name], capture_output=True, text=True)
        assert "certificate revoked" in done.stderr


@pytest.mark.parametrize("stage", [0, 1])
def test_revocation_during_a_rotation_covers_both_cas(stage: int) -> None:
    create()
    old = copy("old")
    init("rotate")
    for _ in range(stage):
        change(ClusterFolder.advance_rotation)
    new = copy("new")
    for name in ("app", "admin"):
        init("revoke", name)
    # The machines may still be in the previous stage.
    assert connects(ADMIN / "client", (new if stage else old) / "node1/server", "10.0.0.1")
    for _ in range(2 - stage):
        assert revoked_in(old) == revoked_in(new) == {"clients/app/client.pem", "admin/client.pem"}
        change(ClusterFolder.advance_rotation)
    assert is_revoked(new / "clients/app/client.pem")
    [ca] = x509.load_pem_x509_certificates((NODE1 / "ca.pem").read_bytes())
    assert x509.load_pem_x509_crl((NODE1 / "crl.pem").read_bytes()).issuer == ca.subject
    assert init("list").count("valid") == 10


def test_empty_list_is_as_old_as_its_ca_so_that_it_cannot_lift_a_revocation() -> None:
    create()
    [ca] = x509.load_pem_x509_certificates((NODE1 / "ca.pem").read_bytes())
    empty = x509.load_pem_x509_crl((NODE1 / "crl.pem").read_bytes())
    assert (len(empty), empty.last_update_utc) == (0, ca.not_valid_before_utc)


def test_ca_that_may_not_sign_lists_does_not_sign_them() -> None:
    create()
    company.issue(ADMIN / "ca", "ca", None, "basicConstraints=CA:TRUE", "keyUsage=keyCertSign")
    init("renew")
    before = copy("before")
    init("revoke", "app")
    assert revoked_in(before) == {"clients/app/client.pem"}
    saved = contents()
    assert x509.load_pem_x509_crl(saved[NODE1 / "crl.pem"]).issuer.rfc4514_string() != "CN=ca"
    change(ClusterFolder.generate)
    assert contents() == saved


def test_supplied_certificate_is_revoked_and_cannot_be_supplied_again() -> None:
    create()
    company.issue(ADMIN / "client", "root", ADMIN / "ca")
    before = copy("before")
    assert "which you had supplied, is deleted" in init("revoke", "admin")
    assert revoked_in(before) == {"admin/client.pem"}
    assert all(reach(CLUSTER, CLUSTER).values())
    for path in before.glob("admin/client*.pem"):
        shutil.copy(path, ADMIN)
    assert "has been revoked; replace them" in refusal("renew")


def test_supplied_certificate_is_revoked_after_its_folder_was_delivered() -> None:
    create()
    company.issue(APP / "client", "app", ADMIN / "ca", "authorityKeyIdentifier=none")
    change(ClusterFolder.generate)
    delivered = APP.rename("delivered")
    init("revoke", "app")
    assert is_revoked(delivered / "client.pem")


def test_list_has_neither_an_invalid_serial_number_nor_that_of_the_ca() -> None:
    create()
    [ca] = x509.load_pem_x509_certificates((ADMIN / "ca.pem").read_bytes())
    for path, serial in ((NODE2 / "client", ca.serial_number), (NODE2 / "server", 0)):
        key = ("-key", f"{path}-key.pem", "-set_serial", str(serial))
        company.issue(path, "node2", ADMIN / "ca", key=key)
    assert "The serial number 0 cannot be revoked" in init("revoke", "node2")
    crl = x509.load_pem_x509_crl((NODE1 / "crl.pem").read_bytes())
    assert {entry.serial_number for entry in crl}.isdisjoint({0, ca.serial_number})


def test_folder_that_is_neither_listed_nor_recorded_can_be_revoked() -> None:
    create()
    (CLUSTER / "clients/old").mkdir()
    company.issue(CLUSTER / "clients/old/client", "old", ADMIN / "ca")
    before = copy("before")
    init("revoke", "old")
    assert revoked_in(before) == {"clients/old/client.pem"}


def test_shared_certificate_is_revoked_once_no_member_needs_it() -> None:
    create()
    names = "subjectAltName=IP:10.0.0.1,DNS:db2.example.com"
    company.issue("peer", "db", ADMIN / "peer-ca", names)
    for folder in (NODE1, NODE2):
        for name in ("peer.pem", "peer-key.pem"):
            shutil.copy(name, folder)
    assert "not revoked" not in change(ClusterFolder.generate)
    assert f"is not revoked, because {NODE1 / 'peer.pem'} is the same" in init("remove", "node2")
    assert not is_revoked(Path("peer.pem"))
    for name in ("peer.pem", "peer-key.pem"):
        (NODE1 / name).unlink()
    assert "not revoked" not in init("renew")
    assert is_revoked(Path("peer.pem"))


@pytest.mark.parametrize(
    "lost", ["state.json", "ledger.jsonl", "crl.pem", "everything since the backup"]
)
def test_revocation_survives_the_loss_of_files(lost: str) -> None:
    create()
    before, backup = copy("before"), contents(ADMIN)
    init("revoke", "node2")
    if lost.startswith("everything"):
        restore(contents(CLUSTER) | backup)
    else:
        for path in CLUSTER.rglob(lost):
            path.unlink()
    init("renew")
    change(ClusterFolder.generate)
    assert revoked_in(before) == OF_NODE2
    assert ("Only a CA rotation" in init("list")) == lost.startswith("everything")


@pytest.mark.parametrize("path", [NODE1 / "crl.pem", ADMIN / "peer-crl.pem"], ids=str)
def test_damaged_list_is_reported_and_deleting_it_lifts_no_revocation(path: Path) -> None:
    create()
    crl = ClusterFolder(CLUSTER).credentials.lists[path.name]
    append(path, crl.signed({7: datetime.now(UTC)}, []).decode())
    change(ClusterFolder.generate)
    path.write_text("nothing")
    assert f"{path} is not a valid CRL" in refusal("revoke", "app")
    path.unlink()
    init("revoke", "app")
    assert 7 in read_entries((NODE1 / path.name).read_bytes())


def test_each_member_that_reads_another_list_or_none_is_pointed_out() -> None:
    create()
    append(OVERRIDES, "ETCD_CLIENT_CRL_FILE=/etc/ours.crl\n")
    append(OVERRIDES.with_stem("node3"), "ETCD_PEER_CRL_FILE=\n")
    assert "does not reject" not in init("renew")
    output = init("revoke", "app")
    assert output.count("does not reject") == 2
    assert f"set ETCD_CLIENT_CRL_FILE=/etc/pyetcd/crl.pem in {OVERRIDES}" in output


def test_list_shows_what_is_current_or_has_not_expired(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(authority, "LIFETIME", timedelta(days=-1))
        init("a=10.0.0.1")
        init("client", "old")
    shutil.rmtree(CLUSTER / "clients")
    init("client", "app")
    [issued] = x509.load_pem_x509_certificates((APP / "client.pem").read_bytes())
    init("revoke", "app")
    before = contents()
    rows = [line.split() for line in init("list").splitlines()]
    assert contents() == before
    assert [(row[0], row[1], row[3]) for row in rows] == [
        ("HOLDER", "FILE", "STATUS"),
        ("a=10.0.0.1", "client.pem", "valid"),
        ("a=10.0.0.1", "peer.pem", "valid"),
        ("a=10.0.0.1", "server.pem", "valid"),
        ("admin", "client.pem", "valid"),
        ("clients/app", "client.pem", "revoked"),
        ("clients/old", "client.pem", "expired"),
    ]
    assert rows[5][2::2] == [f"{issued.not_valid_after_utc:%F}", f"{issued.serial_number:x}"]


def test_certificate_of_a_proxy_never_names_a_user() -> None:
    create()
    folder = CLUSTER / "clients/root"
    assert "does not identify a user" in init("proxy", "root")
    (ADMIN / "state.json").unlink()
    for command in ("renew", "rotate"):
        assert "edited" not in init(command)
        [issued] = x509.load_pem_x509_certificates((folder / "client.pem").read_bytes())
        assert "CN=" not in issued.subject.rfc4514_string()
        assert connects(folder / "client", NODE1 / "server", "10.0.0.1")
    delivered = folder.rename("delivered")
    assert "there is already a proxy root" in refusal("client", "root")
    init("revoke", "root")
    assert is_revoked(delivered / "client.pem")
    init("client", "root")


def test_folder_of_an_unlisted_client_is_called_revoked_only_if_it_is() -> None:
    create()
    spare = shutil.copytree(APP, APP.with_name("spare"))
    init("revoke", "node2")
    assert f"{spare} is not updated" in init("renew")
    init("revoke", "app")
    assert f"{spare} has been revoked" in init("renew")
