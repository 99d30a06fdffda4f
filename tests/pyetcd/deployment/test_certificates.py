"""The issued certificates work, also with a company's own CAs, bundles and certificates."""

import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509

from pyetcd.deployment import authority
from pyetcd.deployment.folders import ClusterFolder
from tests.pyetcd.deployment import company
from tests.pyetcd.deployment.clusters import (
    ADMIN,
    APP,
    CLUSTER,
    HOSTS,
    NODE1,
    SHARED,
    append,
    change,
    connects,
    contents,
    create,
    create_anew,
    init,
    reach,
    refusal,
    replace,
    restore,
)

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("empty_directory")]

pytestmark.append(company.needs_openssl)


@pytest.mark.parametrize("name", HOSTS)
def test_certificates_pass_strict_verification_only_for_their_purpose(name: str) -> None:
    create()
    server, peer, client = (CLUSTER / name / pair for pair in ("server", "peer", "client"))
    assert connects(client, server, HOSTS[name])
    assert connects(peer, peer, HOSTS[name], "peer-ca.pem")
    assert not connects(client, server, "10.0.0.9")
    assert not connects(server, server, HOSTS[name])
    assert not connects(client, peer, HOSTS[name], "peer-ca.pem")


def test_damaged_ca_is_reported_until_it_is_restored() -> None:
    init("a=10.0.0.1")
    key, bundle = ((ADMIN / name).read_bytes() for name in ("ca-key.pem", "ca.pem"))
    for name, content, error in (
        ("ca-key.pem", (ADMIN / "peer-ca-key.pem").read_bytes(), "does not match"),
        ("ca-key.pem", key[:99], "not a valid private key"),
        ("ca.pem", bundle + bundle[:99], "not a valid certificate"),
        *(
            ("ca.pem", bundle + key.replace(b"PRIVATE", kind), "has a private key")
            for kind in (b"PRIVATE", b"RSA PRIVATE", b"EC PRIVATE", b"ENCRYPTED PRIVATE")
        ),
        ("ca.pem", b"<<<<<<< a\n%s=======\n>>>>>>> b\n" % bundle, "has a merge conflict"),
        ("ca.pem", bundle.decode().encode("utf-16"), "UTF-16"),
    ):
        (ADMIN / name).write_bytes(content)
        assert error in refusal("renew")
        (ADMIN / "ca-key.pem").write_bytes(key)
        (ADMIN / "ca.pem").write_bytes(bundle)
    init("renew")


def test_expiring_ca_is_extended_without_breaking_trust(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(authority, "CA_LIFETIME", timedelta(days=800))
        create_anew()
    old = shutil.copytree(CLUSTER, Path("old"))
    append(ADMIN / "ca.pem", "# A comment\n")
    monkeypatch.setattr(authority, "LIFETIME", timedelta(days=801))
    init("renew")
    for name in ("ca.pem", "peer-ca.pem"):
        [ca] = x509.load_pem_x509_certificates((NODE1 / name).read_bytes())
        assert ca.not_valid_after_utc > datetime.now(UTC) + timedelta(days=3000)
    assert "# A comment" in (ADMIN / "ca.pem").read_text()
    assert all([*reach(old, CLUSTER).values(), *reach(CLUSTER, old).values()])


def test_rsa_ca_and_the_rest_of_its_bundle_stay_as_they_are() -> None:
    create()
    own = company.authority("rsa", key=("-newkey", "rsa:2048"))
    partner = company.authority("partner", key=("-newkey", "ed25519", "-set_serial", "0"))
    bundle = f"# Partner\n{partner}\n# Ours\n{own}"
    company.install("rsa", ADMIN / "ca", bundle)
    assert "has been replaced" in init("renew")
    assert {(each / "ca.pem").read_text() for each in (ADMIN, NODE1, APP)} == {bundle}
    assert (ADMIN / "ca-key.pem").read_text() == Path("rsa-key.pem").read_text()
    assert all(reach(CLUSTER, CLUSTER).values())
    assert change(ClusterFolder.generate) == ""


@pytest.mark.parametrize("has_root", [False, True])
def test_intermediate_ca_issues_certificates_with_their_chain(has_root: bool) -> None:
    create()
    for name in ("ca", "peer-ca"):
        root = company.authority(f"{name}-root")
        # Files without a final newline, as `cat` joins them
        bundle = company.authority(name, f"{name}-root").rstrip() + (root if has_root else "")
        company.install(name, ADMIN / name, bundle)
    init("renew")
    originals = contents(ADMIN)
    for folder in (ADMIN, APP, *(CLUSTER / name for name in HOSTS)):
        for path in folder.glob("*ca.pem"):
            assert path.read_text().count("BEGIN") == 1 + has_root
            if has_root:  # This is enough for others, since each certificate brings its issuer.
                shutil.copy(f"{path.stem}-root.pem", path)
    assert all(reach(CLUSTER, CLUSTER, is_strict=has_root).values())
    restore(contents(CLUSTER) | originals)
    change(ClusterFolder.generate)


def test_chain_has_each_issuer_once_and_no_other_ca() -> None:
    partner = company.authority("partner")
    company.authority("first")
    # The two CAs have signed each other.
    bundle = company.authority("second", "first")
    bundle += company.authority("first", "second", key=("-key", "first-key.pem"))
    pair = authority.KeyPair.load((partner + bundle).encode(), Path("first-key.pem").read_bytes())
    assert [ca.subject.rfc4514_string() for ca in pair.chain] == ["CN=first", "CN=second"]


def test_ca_without_a_key_usage_signs_certificates_and_lists() -> None:
    init("a=10.0.0.1")
    company.issue(ADMIN / "ca", "ca", None, "basicConstraints=CA:TRUE")
    init("renew")
    assert (
        x509.load_pem_x509_crl((ADMIN / "crl.pem").read_bytes()).issuer.rfc4514_string() == "CN=ca"
    )


def test_certificates_expire_with_a_companys_ca_until_that_is_renewed() -> None:
    create()
    first = company.authority("ca", days=30)
    company.install("ca", ADMIN / "ca")
    output = init("renew")
    assert "expire in 30 days" in output
    assert "ca.pem expires on" in output
    assert (ADMIN / "ca.pem").read_text() == first
    [issued] = x509.load_pem_x509_certificates((APP / "client.pem").read_bytes())
    assert issued.not_valid_after_utc < datetime.now(UTC) + timedelta(days=31)
    append(ADMIN / "ca.pem", company.authority("ca", key=("-key", str(ADMIN / "ca-key.pem"))))
    output = init("renew")
    assert "expire in 730 days" in output
    assert "ca.pem expires on" not in output


@pytest.mark.parametrize(
    ("extensions", "error"),
    [
        ("basicConstraints=CA:FALSE", "may not sign others"),
        ("basicConstraints=CA:TRUE keyUsage=digitalSignature", "may not sign others"),
        ("basicConstraints=CA:TRUE extendedKeyUsage=serverAuth", "lacks clientAuth"),
    ],
)
def test_ca_whose_certificates_would_be_rejected_is_refused(extensions: str, error: str) -> None:
    init("a=10.0.0.1")
    company.issue(ADMIN / "ca", "ca", None, *extensions.split())
    assert error in refusal("renew")


def test_expired_certificates_are_replaced_but_an_expired_ca_is_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(authority, "LIFETIME", timedelta(hours=-1))
        create_anew()
        patch.setattr(authority, "CA_LIFETIME", timedelta(hours=-1))
        expired = authority.KeyPair.new_authority("company")
    change(ClusterFolder.generate)
    assert all(reach(CLUSTER, CLUSTER).values())
    (ADMIN / "ca.pem").write_bytes(expired.certificate_pem)
    (ADMIN / "ca-key.pem").write_bytes(expired.key_pem)
    assert "CN=company is valid only from" in refusal("renew")


def test_peer_port_that_would_accept_clients_is_pointed_out() -> None:
    create()
    root = company.authority("root")
    for name in ("ca", "peer-ca"):
        company.install(name, ADMIN / name, company.authority(name, "root") + root)
    assert "a client can pose as a member" in init("renew")
    assert connects(NODE1 / "client", NODE1 / "peer", "10.0.0.1", "peer-ca.pem")
    append(SHARED, "ETCD_CLIENT_CERT_ALLOWED_HOSTNAME=db\n")
    append(ADMIN / "members/node1.env", "ETCD_PEER_CERT_ALLOWED_CN=node1,node2,node3\n")
    assert "a client can pose as a member" in init("renew")
    append(SHARED, "ETCD_PEER_CERT_ALLOWED_CN=node1,node2,node3\n")
    assert "pose as a member" not in init("renew")
    replace(SHARED, "ETCD_PEER_CERT_ALLOWED_CN", "# ")
    replace(ADMIN / "peer-ca.pem", root, "")
    assert "pose as a member" not in init("renew")
    assert not connects(
        NODE1 / "client", NODE1 / "peer", "10.0.0.1", "peer-ca.pem", is_strict=False
    )


def test_supplied_certificate_is_kept_while_it_fits() -> None:
    create()
    server = CLUSTER / "node2/server"
    company.issue(server, "db2.example.com", ADMIN / "ca")
    assert "not valid for db2.example.com" in refusal("renew")
    supplied = company.issue(server, "db", ADMIN / "ca", "subjectAltName=DNS:*.Example.com")
    assert f"{server}.pem is not renewed" in init("renew")
    init("move", "node2=db9.example.com")
    assert Path(f"{server}.pem").read_text() == supplied
    assert "not valid for 10.0.0.2" in refusal("move", "node2=10.0.0.2")
    for path in server.parent.glob("server*"):
        path.unlink()
    init("move", "node2=10.0.0.2")
    assert connects(ADMIN / "client", server, "10.0.0.2")


def test_supplied_certificate_of_the_administrator_is_checked() -> None:
    init("a=10.0.0.1")
    company.authority("stranger")
    company.issue(ADMIN / "client", "root", "stranger")
    assert "ca.pem has issued it" in refusal("renew")
    company.issue(ADMIN / "client", "root", ADMIN / "ca", "extendedKeyUsage=serverAuth")
    assert "lacks clientAuth" in refusal("renew")
    # Only its name tells this certificate from one that `pyetcd init` has issued.
    supplied = company.issue(ADMIN / "client", "alice", ADMIN / "ca", days=731)
    assert "logs in as 'alice' instead of 'root'" in init("client", "app")
    assert "Warning" not in change(ClusterFolder.generate) + init("list")
    (ADMIN / "client.pem").write_text((ADMIN / "ca.pem").read_text() + supplied)
    assert "not the first in the file" in refusal("renew")


def test_edited_copy_of_a_bundle_must_have_the_current_ca() -> None:
    create()
    append(APP / "ca.pem", company.authority("balancer"))
    assert f"{APP / 'ca.pem'} is kept" in init("renew")
    shutil.copy("balancer.pem", APP / "ca.pem")
    assert "lacks the current CA" in refusal("renew")
    (APP / "ca.pem").unlink()
    init("renew")
