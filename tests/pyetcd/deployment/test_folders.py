"""Each folder has exactly the secrets that its holder needs, each valid for only its purpose."""

import shutil
from collections import Counter
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509

from pyetcd.deployment.authority import CLIENT, SERVER, parse_certificates, trusts
from pyetcd.deployment.folders import ClusterFolder
from tests.pyetcd.deployment.clusters import (
    ADMIN,
    CLUSTER,
    COMMANDS,
    change,
    contents,
    create,
    init,
    settings,
)

pytestmark = pytest.mark.usefixtures("empty_directory")


def describe(path: Path) -> tuple[object, ...]:
    """Return the bundles that vouch for a certificate, and its user, purposes and hosts."""
    [certificate] = parse_certificates(pem := path.read_bytes())
    assert certificate.not_valid_after_utc - certificate.not_valid_before_utc <= timedelta(731)
    found = {type(extension.value): extension.value for extension in certificate.extensions}
    assert not found[x509.BasicConstraints].ca
    users = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
    return (
        [ca for ca in ("ca", "peer-ca") if trusts((ADMIN / f"{ca}.pem").read_bytes(), pem)],
        [user.value for user in users],
        {*found[x509.ExtendedKeyUsage]},
        [str(host.value) for host in found.get(x509.SubjectAlternativeName, ())],
    )


def check_folders() -> None:
    """Check a cluster with the proxy `gate` and the balancer `lb`."""
    machines, files = ClusterFolder(CLUSTER).machines, contents(CLUSTER)
    members = [CLUSTER / machine.name for machine in machines]
    users = {folder: ["root"] for folder in (ADMIN, *members)} | {CLUSTER / "clients/gate": []}
    for name in (ADMIN / "clients.txt").read_text().split():
        users[CLUSTER / "clients" / name] = [name]
    pairs = {folder / "client": (["ca"], user, {CLIENT}, []) for folder, user in users.items()}
    for name, host, _ in machines:
        pairs[CLUSTER / name / "server"] = ["ca"], [name], {SERVER}, [str(host), "lb"]
        pairs[CLUSTER / name / "peer"] = ["peer-ca"], [name], {SERVER, CLIENT}, [str(host)]
    assert {pair: describe(pair.with_suffix(".pem")) for pair in pairs} == pairs

    def holding(text: bytes) -> list[Path]:
        return [path for path, content in files.items() if text in content]

    keys = [*(Path(f"{pair}-key.pem") for pair in pairs), *ADMIN.glob("*ca-key.pem")]
    assert Counter(holding(b"PRIVATE KEY")) == Counter(keys)
    assert all(holding(files[key]) == [key] for key in keys)
    password = files[ADMIN / "root-password"].strip()
    assert {*holding(password)} == {folder / "root-password" for folder in (ADMIN, *members)}
    for name in ("ca.pem", "peer-ca.pem", "crl.pem", "peer-crl.pem"):
        folders = users if name == "ca.pem" else members
        assert {files[folder / name] for folder in folders} == {files[ADMIN / name]}
    assert [path for path in files if path.stat().st_mode & 0o077] == []


@pytest.mark.sampled
@pytest.mark.parametrize("command", [*COMMANDS, "revoke admin", "revoke app", "client node1"])
def test_every_command_leaves_each_holder_exactly_its_own_secrets(command: str) -> None:
    create()
    for line in ("proxy gate", "balancer lb", command):
        init(*line.split())
    check_folders()
    for _ in range(2 * (command == "rotate")):
        change(ClusterFolder.advance_rotation)
        check_folders()


@pytest.mark.slow
def test_clusters_share_no_secret_and_none_follows_from_a_public_file() -> None:
    found = []
    for _ in range(2):
        init("a=10.0.0.1")
        assert [path for path in Path().rglob("*") if path.stat().st_mode & 0o077] == []
        token = settings("a")["ETCD_INITIAL_CLUSTER_TOKEN"]
        password = (ADMIN / "root-password").read_text().strip()
        assert len(password) >= 32
        assert token[-12:] not in password
        found += [token, password, (CLUSTER / "a/member").read_text()]
        shutil.rmtree(CLUSTER)
    assert len({*found}) == len(found)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ca.pem", "peer-ca.pem"])
def test_generated_ca_allows_no_ca_below_it(name: str) -> None:
    create()
    [ca] = parse_certificates((ADMIN / name).read_bytes())
    assert ca.extensions.get_extension_for_class(x509.BasicConstraints).value.path_length == 0
    assert ca.public_key().key_size >= 256


@pytest.mark.sampled
@pytest.mark.parametrize("members", ["a=10.0.0.1 b=10.0.0.2", "a=db", "a=127.0.0.1"])
def test_every_kind_of_cluster_gets_the_same_safe_settings(members: str) -> None:
    init(*members.split())
    found = {name.removeprefix("ETCD_"): text for name, text in settings("a").items()}
    for name in [name for name in found if name.endswith("_URLS")]:
        assert found.pop(name).startswith("https://")
    for name in ("INITIAL_CLUSTER", "INITIAL_CLUSTER_TOKEN", "PEER_REQUIRE_ADDRESS_MATCH"):
        found.pop(name, None)
    assert {name: text.removeprefix("/etc/pyetcd/") for name, text in found.items()} == {
        "NAME": "a",
        "DATA_DIR": "/var/lib/pyetcd/a.etcd",
        "BACKUP_DIR": "/var/backups/pyetcd",
        "IF_BACKUPS_EXIST": "wait",
        "INITIAL_CLUSTER_STATE": "auto",
        "INITIAL_ROOT_PASSWORD_FILE": "root-password",
        "ENABLE_V2": "false",
        "AUDIT_LOG": "true",
        "AUTO_COMPACTION_BYTES": "64MiB",
        "CERT_FILE": "server.pem",
        "KEY_FILE": "server-key.pem",
        "TRUSTED_CA_FILE": "ca.pem",
        "CLIENT_CRL_FILE": "crl.pem",
        "CLIENT_CERT_AUTH": "true",
        "PEER_CERT_FILE": "peer.pem",
        "PEER_KEY_FILE": "peer-key.pem",
        "PEER_TRUSTED_CA_FILE": "peer-ca.pem",
        "PEER_CRL_FILE": "peer-crl.pem",
        "PEER_CLIENT_CERT_AUTH": "true",
    }
