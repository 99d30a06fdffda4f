"""This version manages the folders that `pyetcd init` of each earlier release has written."""

import shutil
from datetime import timedelta
from pathlib import Path

import pytest
import time_machine

from pyetcd.deployment.authority import parse_certificates
from tests.pyetcd.deployment.clusters import (
    ADMIN,
    APP,
    CLUSTER,
    NODE1,
    contents,
    init,
    is_revoked,
    settings,
)
from tests.releases.init_folder import ARCHIVES

SECRETS = ("ca.pem", "ca-key.pem", "peer-ca.pem", "peer-ca-key.pem", "root-password")
NAMES = ("node1", "node2", "node3", "node4")


@pytest.mark.slow
@pytest.mark.parametrize("archive", sorted(ARCHIVES.iterdir()), ids=lambda path: path.name)
def test_recorded_folder_keeps_its_identity_and_accepts_changes(
    archive: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    shutil.unpack_archive(archive)
    before, old_settings = contents(), [settings(name) for name in NAMES]
    lost = shutil.copytree(APP, Path("lost"))
    (ca,) = parse_certificates((ADMIN / "ca.pem").read_bytes())
    # The recorded certificates expire, so the test sets the date.
    with time_machine.travel(ca.not_valid_before_utc + timedelta(days=100)):
        assert all(name in init("list") for name in (*NAMES, "app"))
        assert "is kept" not in init("renew")
        assert [settings(name) for name in NAMES] == old_settings
        init("revoke", "app")
        init("add", "node5=10.0.0.5")

    for path in (*(ADMIN / name for name in SECRETS), NODE1 / "member"):
        assert path.read_bytes() == before[path], path
    assert (NODE1 / "server.pem").read_bytes() != before[NODE1 / "server.pem"]
    for folder in (NODE1, CLUSTER / "node5"):
        (issued,) = parse_certificates((folder / "server.pem").read_bytes())
        issued.verify_directly_issued_by(ca)
        assert is_revoked(lost / "client.pem", folder)
    token = "ETCD_INITIAL_CLUSTER_TOKEN"
    assert settings("node5")[token] == old_settings[0][token]
