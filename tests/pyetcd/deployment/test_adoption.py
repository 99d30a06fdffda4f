"""Folders that release 1.4 has written are adopted with their edits."""

import shutil
from pathlib import Path

import pytest

from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.settings import edits, parse
from scripts.harness.releases import RELEASES, extract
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
    contents,
    init,
    is_revoked,
    reach,
    refusal,
    replace,
    run,
    settings,
)
from tests.releases.init_folder import COMMAND_LINES, write_folder

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("empty_directory")]

RELEASE = RELEASES["1.4.0"]


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str]:
    """The directory in which release 1.4 has run `COMMAND_LINES`, and what it has printed."""
    sources = extract(RELEASE) or pytest.skip("needs the history of git")
    directory = tmp_path_factory.mktemp("old")
    output = write_folder(sources, directory)
    return directory, output.replace(str(directory.resolve()), "")


@pytest.fixture(autouse=True)
def _old_cluster(empty_directory: None, written: tuple[Path, str]) -> None:
    shutil.copytree(written[0] / CLUSTER, CLUSTER)


def test_commands_for_installing_by_hand_are_those_of_the_release(
    written: tuple[Path, str],
) -> None:
    shutil.rmtree(CLUSTER)
    output = "".join(init(*line.split(), "--by-hand") for line in COMMAND_LINES)
    output = output.replace(str(Path.cwd()), "")
    old, new = (
        [line for line in text.splitlines() if line.startswith(" ")]
        for text in (written[1], output)
    )
    assert new == old


def test_unedited_folders_get_only_the_new_script_unit_and_lists() -> None:
    shutil.rmtree(APP)
    before = contents()
    assert change(ClusterFolder.generate) == ""
    changed = {path.name for path, text in contents().items() if before.get(path) != text}
    lists = {"crl.pem", "peer-crl.pem"}
    records = {"state.json", "generated.env", ".generated.json", ".gitignore"}
    records |= {"ledger.jsonl", ".gitattributes"}
    assert changed == {"install.sh", "pyetcd.service", *lists, *records}


@pytest.mark.extended
def test_edit_of_any_file_is_kept_and_reported(written: tuple[Path, str]) -> None:
    for path in (*NODE1.iterdir(), ADMIN / "pyetcdctl.endpoints"):
        shutil.rmtree(CLUSTER)
        shutil.copytree(written[0] / CLUSTER, CLUSTER)
        append(path, "# my edit\n")
        _, output = run("renew")
        assert "# my edit" in path.read_text(), path
        assert str(path).replace("-key", "") in output, path


def test_edited_script_and_copy_of_the_ca_are_kept() -> None:
    paths = (NODE1 / "install.sh", APP / "ca.pem")
    for path in paths:
        append(path, "# my edit\n")
    init("renew")
    assert all(path.read_text().endswith("# my edit\n") for path in paths)


@company.needs_openssl
def test_foreign_ca_in_a_clients_folder_is_not_overwritten() -> None:
    (APP / "ca.pem").write_text(company.authority("partner"))
    assert "lacks the current CA" in refusal("renew")
    company.issue(APP / "client", "app", "partner")
    assert "lacks the current CA" in refusal("renew")
    for path in APP.glob("client*"):
        path.unlink()
    assert "lacks the current CA" in refusal("renew")


def test_ignored_edits_of_the_shared_settings_now_reach_the_members() -> None:
    append(SHARED, "ETCD_UI=off\n")
    replace(SHARED, "V2=false", "V2=true")
    replace(SHARED, "/var/backups/pyetcd", "/mnt")
    replace(SHARED, "ETCD_IF_BACKUPS_EXIST=wait\n", "")
    replace(SHARED, ",node4=https://10.0.0.4:2380", "")
    replace(NODE1 / "pyetcd.env", "/var/lib/pyetcd", "/data")
    replace(CLUSTER / "node2/pyetcd.env", "/var/backups/pyetcd", "/disk")
    output = init("move", "node1=10.0.0.11")
    assert f"{NODE1 / 'pyetcd.env'} now follows" in output
    assert "endpoints is kept" not in output
    change(ClusterFolder.generate)
    assert OVERRIDES.read_text() == "ETCD_DATA_DIR=/data/node1.etcd\n"
    own = settings("node1")
    assert (own["ETCD_UI"], own["ETCD_ENABLE_V2"], own["ETCD_BACKUP_DIR"]) == (
        "off",
        "true",
        "/mnt",
    )
    assert "ETCD_IF_BACKUPS_EXIST" not in own
    assert settings("node2")["ETCD_BACKUP_DIR"] == "/disk"


def test_machine_with_the_original_settings_has_no_edits() -> None:
    installed = parse((NODE1 / "pyetcd.env").read_bytes(), "machine")
    replace(NODE1 / "pyetcd.env", "V2=false", "V2=true")
    change(ClusterFolder.generate)
    assert edits(installed, None, settings("node1"), "file") == {}


def test_first_revocation_turns_the_lists_on_and_admits_the_lost_serial_numbers() -> None:
    lost = shutil.copytree(APP, Path("lost"))
    assert "Only a CA rotation" in init("list")
    init("renew")
    assert "CRL" not in SHARED.read_text()
    assert (APP / "client.pem").read_text() != (lost / "client.pem").read_text()
    output = init("revoke", "app")
    assert is_revoked(lost / "client.pem")
    assert "must be restarted once" in output
    assert "Only a CA rotation" in output
    assert settings("node1")["ETCD_CLIENT_CRL_FILE"] == "/etc/pyetcd/crl.pem"
    init("rotate")
    change(ClusterFolder.advance_rotation)
    assert "Only a CA rotation" in init("list")
    change(ClusterFolder.advance_rotation)
    assert "Only a CA rotation" not in init("list")


def test_delivered_client_is_revoked_only_with_a_copy_of_its_certificate() -> None:
    lost = APP.rename("lost")
    assert "only a CA rotation helps" in refusal("revoke", "app")
    APP.mkdir()
    shutil.copy(lost / "client.pem", APP)
    init("revoke", "app")
    assert is_revoked(lost / "client.pem")


@company.needs_openssl
def test_edited_cas_reach_all_folders_and_the_identity_stays() -> None:
    identity = (NODE1 / "member").read_text()
    append(ADMIN / "ca.pem", company.authority("partner"))
    company.authority("peer")
    company.install("peer", ADMIN / "peer-ca")
    init("renew")
    assert (APP / "ca.pem").read_text() == (ADMIN / "ca.pem").read_text()
    assert (NODE1 / "peer-ca.pem").read_text() == Path("peer.pem").read_text()
    assert (NODE1 / "member").read_text() == identity
    assert all(reach(CLUSTER, CLUSTER).values())


@company.needs_openssl
def test_own_certificate_from_the_clusters_ca_is_kept() -> None:
    names = "subjectAltName=IP:10.0.0.1,DNS:balancer"
    supplied = company.issue(NODE1 / "server", "node1", ADMIN / "ca", names, days=731)
    init("renew")
    assert (NODE1 / "server.pem").read_text() == supplied
