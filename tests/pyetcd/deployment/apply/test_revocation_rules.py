"""What a single survey revokes, postpones and warns of, for each state of each machine."""

from collections.abc import Container, Iterable
from datetime import UTC, datetime
from itertools import product

import pytest

from pyetcd.client.v3.admin import Member
from pyetcd.deployment.apply.cluster import Probe, View
from pyetcd.deployment.apply.desired import read_desired
from pyetcd.deployment.apply.plan import Survey
from pyetcd.deployment.apply.remote import Installed, Service
from pyetcd.deployment.apply.revocation import (
    describe_acceptance,
    find_newer_lists,
    postpone,
    reconcile,
)
from pyetcd.deployment.authority import CLIENT, KeyPair, parse_certificates
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.machines import Machine
from pyetcd.deployment.revocation import read_entries
from tests.pyetcd.deployment.clusters import ADMIN, CLUSTER, contents, create, init, restore

pytestmark = pytest.mark.usefixtures("empty_directory")

LIST_OF = {"client.pem": "crl.pem", "server.pem": "crl.pem", "peer.pem": "peer-crl.pem"}
LISTS = ("crl.pem", "peer-crl.pem")
UNCONFIRMED = {"/etc/pyetcd/previous.tar": ""}


def deployed() -> tuple[ClusterFolder, Survey]:
    """Return the folder, and the survey of a healthy cluster that matches it."""
    folder = ClusterFolder(CLUSTER)
    desired = read_desired(folder)
    installed = {member.machine: Installed(dict(member.files)) for member in desired}
    return folder, Survey(desired, [], installed, view_of(installed, installed))


def view_of(machines: Iterable[Machine], ready: Container[Machine]) -> View:
    members = {
        machine: Member(number, machine.name, (machine.url(2380),), (), False)
        for number, machine in enumerate(machines, 1)
    }
    probes = (
        Probe("", member.id, 1, 1, machine in ready, tuple(members.values()))
        for machine, member in members.items()
    )
    return View(tuple(probes))


def serial(certificate: bytes) -> int:
    return parse_certificates(certificate)[0].serial_number


def list_of(folder: ClusterFolder, serials: Iterable[int]) -> bytes:
    return folder.credentials.lists["crl.pem"].signed(dict.fromkeys(serials, datetime.now(UTC)), [])


def revoked(survey: Survey, name: str) -> set[int]:
    """Return the entries of a list, which must be the same for all members."""
    (content,) = {member.files[name] for member in survey.desired}
    return {*read_entries(content)}


@pytest.mark.slow
@pytest.mark.parametrize("command", ["revoke", "remove"])
def test_a_peer_certificate_stays_valid_exactly_while_a_member_may_depend_on_it(command) -> None:
    create()
    first = serial((CLUSTER / "node3/peer.pem").read_bytes())
    init("renew")
    before = deployed()[1].installed
    *others, target = before
    old = before.pop(target)
    last = serial(old.files["peer.pem"])
    init(command, "node3")
    folder, survey = deployed()
    survey = survey._replace(former=[target] if command == "remove" else [])
    new = Installed({"peer.pem": KeyPair.new_authority("new").certificate_pem})
    for is_member, *flags in product((False, True), repeat=4):
        members = [*others, target] if is_member else others
        ready = [machine for machine, flag in zip(members, flags, strict=False) if flag]
        has_left = bool(ready) and not is_member
        unless_spare = set() if ready == others else {first, last}
        for installed, faulty, in_use in (
            ({target: old}, {}, {last}),
            ({target: new}, {}, set()),
            ({target: Installed()}, {}, set()),
            ({target: new._replace(digests=UNCONFIRMED)}, {}, {first, last}),
            ({}, {}, unless_spare),
            ({}, {target: old}, unless_spare),
            ({}, {target: old._replace(service=Service(True, True))}, {first, last}),
        ):
            view, spared = view_of(members, ready), set() if has_left else in_use
            found = survey._replace(installed=before | installed, faulty=faulty, view=view)
            result = postpone(folder, found)
            assert revoked(result, "peer-crl.pem") == {first, last} - spared
            assert result.unrevoked == ((target,) if spared else ())
            assert len(revoked(result, "crl.pem")) == 4


@pytest.mark.slow
@pytest.mark.parametrize("digests", [{}, UNCONFIRMED])
def test_no_revocation_is_postponed_once_any_machine_has_it(digests: dict[str, str]) -> None:
    create()
    before = deployed()[1].installed
    for machine in before:
        init("revoke", machine.name)
    folder, survey = deployed()
    peers = [installed.files["peer.pem"] for installed in before.values()]
    for informed, peer in product(before, peers):
        content = folder.credentials.lists["peer-crl.pem"].signed(
            {serial(peer): datetime.now(UTC)}, []
        )
        found = {machine: before[machine]._replace(digests=digests) for machine in before}
        found[informed] = Installed(before[informed].files | {"peer-crl.pem": content}, digests)
        result = postpone(folder, survey._replace(installed=found))
        # Signing the list again would make every run install it again.
        assert {member.files["peer-crl.pem"] for member in result.desired} == {content}
        assert len(result.unrevoked) == 2
    assert postpone(folder, survey._replace(installed={})).unrevoked == (*before,)
    empty = survey._replace(installed=dict.fromkeys(before, Installed()))
    assert postpone(folder, empty) == empty


@pytest.mark.sampled
@pytest.mark.parametrize("digests", [{}, UNCONFIRMED])
def test_a_member_keeps_a_peer_certificate_that_was_issued_to_another(digests) -> None:
    create()
    files = {"peer.pem": (CLUSTER / "node3/peer.pem").read_bytes()}
    init("remove", "node3")
    folder, survey = deployed()
    survey = survey._replace(installed={folder.machines[1]: Installed(files, digests)})
    assert revoked(postpone(folder, survey), "peer-crl.pem") == set()


@pytest.mark.sampled
def test_a_list_is_installed_early_only_if_it_adds_entries_and_drops_none() -> None:
    create()
    folder, survey = deployed()
    lists = {list_of(folder, serials): serials for serials in (set(), {1}, {2}, {1, 2}, {2, 3})}
    for name, wanted, found in product(LISTS, lists, [*lists, b"damaged"]):
        desired = survey.desired[0]._replace(files=dict.fromkeys(LISTS, wanted))
        expected = {name: wanted} if lists[wanted] > lists.get(found, set()) else {}
        assert find_newer_lists(desired, Installed({name: found})) == expected


@pytest.mark.slow
def test_each_member_that_lacks_or_ignores_a_list_is_named_with_those_whom_it_admits() -> None:
    create()
    folder, before = deployed()
    assert [*describe_acceptance(folder, {})] == []
    for name in ("app", "node2"):
        init("revoke", name)
    folder, survey = deployed()
    for machine, installed in survey.installed.items():
        old, settings = before.installed[machine].files, installed.files["pyetcd.env"]
        label = f"Warning: {machine.name} ({machine.host})"
        for name, content, holders in (
            ("crl.pem", old["crl.pem"], "app, node2"),
            ("peer-crl.pem", old["peer-crl.pem"], "node2"),
            ("pyetcd.env", settings.replace(b"CLIENT_CRL", b""), "app, node2"),
            ("pyetcd.env", settings.replace(b"PEER_CRL", b""), "app, node2"),
        ):
            found = survey.installed | {machine: Installed(installed.files | {name: content})}
            (warning,) = describe_acceptance(folder, found)
            assert warning == f"{label} still accepts revoked certificates of {holders}."
        others = {other: Installed() for other in survey.installed if other != machine}
        (warning,) = describe_acceptance(folder, others)
        assert warning.startswith(f"{label} keeps accepting")


@pytest.mark.slow
def test_the_folder_takes_over_the_entries_of_each_list_of_each_machine() -> None:
    create()
    folder, survey = deployed()
    expected: dict[str, set[int]] = {name: set() for name in LISTS}
    for number, (machine, name) in enumerate(product(folder.machines, LISTS), 1):
        survey.installed[machine].files[name] = list_of(folder, [number])
        expected[name].add(number)
        survey = reconcile(folder, survey)
        assert {name: revoked(survey, name) for name in LISTS} == expected
        assert f"The {name} of {machine.name} revokes 1 more" in [*folder.notes][-1]
    assert reconcile(folder, survey) is survey


@pytest.mark.slow
@pytest.mark.parametrize("file", LIST_OF)
def test_an_unknown_certificate_of_a_former_machine_is_revoked_if_its_ca_is_ours(file) -> None:
    create()
    former = ClusterFolder(CLUSTER).machines[2]
    init("remove", former.name)
    folder, survey = deployed()
    expected = revoked(survey, LIST_OF[file])
    issued = {
        name: crl.authority.issuer().issue("unknown", [CLIENT]).certificate_pem
        for name, crl in folder.credentials.lists.items()
    }
    for content in (b"damaged", survey.desired[0].files[file], *issued.values()):
        survey.installed[former] = Installed({file: content})
        survey = reconcile(folder, survey._replace(former=[former]))
    assert revoked(survey, LIST_OF[file]) == expected | {serial(issued[LIST_OF[file]])}


@pytest.mark.sampled
@pytest.mark.parametrize("is_member", [False, True])
@pytest.mark.parametrize("has_served", [False, True])
@pytest.mark.parametrize("is_remembered", [False, True])
def test_the_keys_of_an_empty_machine_are_revoked_if_it_may_have_had_them(
    is_member: bool, has_served: bool, is_remembered: bool
) -> None:
    create()
    folder, survey = deployed()
    _, *emptied = folder.machines
    folder.state.machines = [*map(str, folder.machines)] if is_remembered else []
    found = survey._replace(
        installed=dict.fromkeys(emptied, Installed()),
        view=survey.view if is_member else View(),
        has_served=has_served,
    )
    result = reconcile(folder, found)
    lost = emptied if is_member or (has_served and is_remembered) else []
    for (machine, installed), file in product(survey.installed.items(), LIST_OF):
        is_revoked = serial(installed.files[file]) in revoked(result, LIST_OF[file])
        assert is_revoked == (machine in lost)
    assert sum("does not have the keys" in note for note in folder.notes) == len(lost)


@pytest.mark.slow
def test_every_pair_that_another_copy_of_the_folder_has_installed_is_kept() -> None:
    create()
    outdated = contents(CLUSTER)
    init("renew")
    _, renewed = deployed()
    restore(outdated | contents(ADMIN))
    folder, survey = deployed()
    assert survey.desired != renewed.desired
    assert reconcile(folder, survey._replace(installed=renewed.installed)) == renewed


@pytest.mark.slow
def test_a_certificate_whose_key_a_machine_has_lost_is_not_taken_over() -> None:
    create()
    outdated = contents(CLUSTER)
    init("renew")
    installed = deployed()[1].installed
    restore(outdated | contents(ADMIN))
    folder, survey = deployed()
    del installed[folder.machines[1]].files["peer-key.pem"]
    result = reconcile(folder, survey._replace(installed=installed))
    assert result.desired[1].files["peer.pem"] == survey.desired[1].files["peer.pem"]
