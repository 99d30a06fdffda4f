"""Which certificates a copy of the folder keeps, replaces, or takes over from a machine."""

from pathlib import Path

import pytest

from pyetcd.deployment import InitError
from pyetcd.deployment.authority import CLIENT, SERVER, KeyPair, parse_certificates
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.layout import CERTIFICATES, RECORD, key_file
from pyetcd.deployment.settings import CRL_VARIABLES
from tests.pyetcd.deployment.apply.team import git
from tests.pyetcd.deployment.clusters import (
    ADMIN,
    APP,
    CLUSTER,
    NODE1,
    SHARED,
    append,
    change,
    contents,
    create,
    replace,
    restore,
)

pytestmark = pytest.mark.usefixtures("empty_directory")

Files = dict[Path, bytes]
PEER, HOLDER = NODE1 / "peer.pem", "node1=10.0.0.1"


def kept(folder: ClusterFolder) -> set[Path]:
    """Return the certificates that saving the folder would leave as they are."""
    paths = [path for path in CLUSTER.rglob("*.pem") if path.name in CERTIFICATES]
    return {path for path in paths if folder.draft.read(path) == path.read_bytes()}


def pull(*methods) -> Files:
    """Get a colleague's changes of the administrator's folder, and return all their files."""
    own = contents(CLUSTER)
    change(lambda folder: [method(folder) for method in methods])
    theirs, ignored = contents(CLUSTER), ("client.pem", "client-key.pem", RECORD)
    restore(own | {path: theirs[path] for path in contents(ADMIN) if path.name not in ignored})
    return theirs


@pytest.mark.slow
@pytest.mark.parametrize("renews", [False, True])
def test_catching_up_with_a_renewal_supersedes_nothing_unlike_another_renewal(renews: bool) -> None:
    create()
    pull(ClusterFolder.renew)
    folder = ClusterFolder(CLUSTER)
    (folder.renew if renews else folder.generate)()
    assert kept(folder) == (set() if renews else {ADMIN / "client.pem"})
    ledger = folder.credentials.ledger
    assert len(ledger.current(HOLDER, PEER.name)) == (1 if renews else 2)
    assert all(map(ledger.has_issued, ledger.records))


@pytest.mark.slow
def test_certificates_from_before_a_colleagues_rotation_are_replaced_silently() -> None:
    create()
    pull(ClusterFolder.begin_rotation, *[ClusterFolder.advance_rotation] * 2)
    (folder := ClusterFolder(CLUSTER)).generate()
    assert (kept(folder), folder.notes, folder.state.gaps) == (set(), {}, {})


@pytest.mark.slow
@pytest.mark.parametrize("has_ledger", [False, True])
def test_machines_pair_is_used_only_if_it_is_its_holders_latest_and_has_its_key(
    has_ledger: bool,
) -> None:
    create()
    old, new = contents(CLUSTER), pull(ClusterFolder.renew)
    if not has_ledger:  # Release 1.6 wrote none.
        (ADMIN / "ledger.jsonl").unlink()
    others = (CLUSTER / "node2/peer.pem", NODE1 / "server.pem")
    latest, *wrong = [(new[path], new[key_file(path)]) for path in (PEER, *others)]
    wrong += [(old[PEER], old[key_file(PEER)]), (new[PEER], old[key_file(PEER)]), (b"", b"")]
    for pair, is_revoked in [(latest, True), *((pair, False) for pair in (*wrong, latest))]:
        folder = ClusterFolder(CLUSTER)
        if is_revoked:
            folder.revoke(NODE1)
        folder.generate()
        is_used = pair == latest and not is_revoked
        assert folder.credentials.recover_pair(PEER, HOLDER, *pair) == is_used
        assert ((*map(folder.draft.read, (PEER, key_file(PEER))),) == pair) == is_used
    assert len(folder.credentials.ledger.current(HOLDER, PEER.name)) == 1
    assert not folder.draft.is_edited(key_file(PEER))
    assert not folder.credentials.recover_pair(PEER, HOLDER, *latest)
    assert ClusterFolder(CLUSTER).credentials.recover_pair(PEER, HOLDER, *latest)


@pytest.mark.sampled
@pytest.mark.parametrize("supplier", ["colleague", "user", "user, who has deleted it"])
def test_machines_pair_overrides_nobodys_choice_of_a_certificate(supplier: str) -> None:
    def supply(folder: ClusterFolder) -> None:
        issuer = folder.credentials.peer_ca.issuer()
        pair = issuer.issue("own", [SERVER, CLIENT], [folder.machines[0].host])
        folder.draft.write(PEER, pair.certificate_pem)
        folder.draft.write(key_file(PEER), pair.key_pem)

    create()
    installed = contents()
    if supplier != "user":
        installed = pull(supply, ClusterFolder.generate)
    folder = ClusterFolder(CLUSTER)
    if supplier == "colleague":
        folder.generate()
    elif supplier == "user":
        supply(folder)
    else:
        folder.credentials.discard(NODE1, HOLDER)
    pair = installed[PEER], installed[key_file(PEER)]
    assert folder.credentials.recover_pair(PEER, HOLDER, *pair) == (supplier == "colleague")
    folder.renew()
    assert (folder.draft.read(PEER) == pair[0]) == (supplier == "colleague")


@pytest.mark.slow
def test_merge_that_keeps_only_the_ledger_loses_no_certificate_and_readmits_nobody() -> None:
    create()
    change(lambda folder: [folder.add_client("gate", is_proxy=True), folder.add_client("web")])
    own, holders = contents(CLUSTER), (NODE1, APP.with_name("gate"), APP.with_name("web"))
    theirs = pull(ClusterFolder.renew, lambda folder: [*map(folder.revoke, holders)])
    revoked = ClusterFolder(CLUSTER).credentials.revoked()
    restore(own | {ADMIN / "ledger.jsonl": theirs[ADMIN / "ledger.jsonl"]})
    git("init", ADMIN)
    (folder := ClusterFolder(CLUSTER)).generate()
    assert ({*folder.credentials.revoked()}, folder.clients()) == ({*revoked}, [APP])
    assert "web has been revoked, so it is taken off the list" in "".join(folder.notes)


@pytest.mark.slow
def test_revocation_from_another_copy_replaces_the_certificates_that_this_one_has() -> None:
    create()
    folder = ClusterFolder(CLUSTER)
    records = folder.credentials.ledger.revoke(bool)
    folder.generate()
    assert (kept(folder), folder.credentials.revoked()) == (set(), records)


@pytest.mark.slow
def test_without_any_record_all_unedited_certificates_are_still_recorded_and_renewed() -> None:
    create()
    change(lambda folder: folder.add_client("gate", is_proxy=True))
    for path in [*CLUSTER.rglob(RECORD), ADMIN / "state.json", ADMIN / "ledger.jsonl"]:
        path.unlink()
    for path in (PEER, NODE1 / "server-key.pem"):
        append(path, "# mine\n")
    folder = ClusterFolder(CLUSTER)
    old = [parse_certificates(path.read_bytes())[0] for path in kept(folder)]
    folder.renew()
    assert kept(folder) == {PEER, NODE1 / "server.pem"}
    assert all(map(folder.draft.is_edited, (key_file(PEER), NODE1 / "server.pem")))
    assert all(map(folder.credentials.ledger.knows, old))


@pytest.mark.slow
def test_client_without_any_known_certificate_is_not_called_revoked() -> None:
    create()
    append(ADMIN / "clients.txt", "web\n")
    with pytest.raises(InitError, match="no certificate of web is recorded"):
        ClusterFolder(CLUSTER).revoke(APP.with_name("web"))


@pytest.mark.slow
def test_each_revocation_is_recorded_because_another_copy_may_have_readmitted_the_holder() -> None:
    create()
    for count in (1, 2):
        change(lambda folder: folder.revoke(APP))
        assert (ADMIN / "ledger.jsonl").read_text().count('"revoked"') == count
        assert not APP.exists()


@pytest.mark.slow
@pytest.mark.parametrize("name", CERTIFICATES)
def test_supplied_certificate_needs_the_ca_the_purposes_and_the_host_of_its_port(name: str) -> None:
    create()
    path, folder = NODE1 / name, ClusterFolder(CLUSTER)
    cas = [authority.issuer() for authority in folder.credentials.authorities]
    own, other = reversed(cas) if path == PEER else cas
    usages = {"client.pem": [CLIENT], "server.pem": [SERVER], "peer.pem": [SERVER, CLIENT]}[name]
    hosts = [folder.machines[0].host]

    def supply(pair: KeyPair) -> ClusterFolder:
        path.write_bytes(pair.certificate_pem)
        key_file(path).write_bytes(pair.key_pem)
        return ClusterFolder(CLUSTER)

    wrong = [(other, usages, hosts), *((own, {SERVER, CLIENT} - {use}, hosts) for use in usages)]
    for ca, *limits in wrong + ([(own, usages, ["elsewhere"])] if SERVER in usages else []):
        with pytest.raises(InitError, match=f"cannot use {path}"):
            supply(ca.issue("own", *limits)).generate()
    (folder := supply(own.issue("own", usages, hosts))).renew()
    assert kept(folder) == {path}
    folder.save()
    assert (ADMIN / "ledger.jsonl").read_text().count('"supplied"') == 1


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["client.pem", "peer.pem"])
def test_first_entry_of_either_list_makes_the_members_read_both(name: str) -> None:
    create()
    for variable in CRL_VARIABLES:
        replace(SHARED, variable, "#")
    folder = ClusterFolder(CLUSTER)
    record = next(record for record in folder.state.certificates if record.file == name)
    record.revoked_at = "2026-01-01T00:00:00+00:00"
    folder.generate()
    assert CRL_VARIABLES.items() <= folder.settings.variables(folder.machines[0]).items()
