"""A revocation list keeps every entry of every copy, and is signed again only if necessary."""

from datetime import UTC, datetime, timedelta
from itertools import product

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from pyetcd.deployment import InitError
from pyetcd.deployment.authority import KeyPair
from pyetcd.deployment.draft import Draft
from pyetcd.deployment.revocation import RevocationList, describe_outdated, read_entries
from pyetcd.deployment.rotation import Authority
from tests.pyetcd.deployment.clusters import ADMIN, CLUSTER, NODE1

pytestmark = pytest.mark.usefixtures("empty_directory")

PAST = datetime(2020, 1, 1, tzinfo=UTC)
COPIES = [CLUSTER / name / "crl.pem" for name in ("node1", "node2")]


def new_list() -> tuple[Draft, RevocationList]:
    draft = Draft(CLUSTER)
    authority = Authority(draft, ADMIN / "ca.pem", "client")
    authority.create("token")
    return draft, RevocationList(draft, ADMIN / "crl.pem", authority)


def signed(crl: RevocationList, *serials: int) -> bytes:
    return crl.signed(dict.fromkeys(serials, PAST), [])


@pytest.mark.slow
def test_list_gains_the_entries_of_every_copy() -> None:
    for states in product(("missing", "generated", "supplied", "edited", "stale"), repeat=3):
        draft, crl = new_list()
        expected = {9}
        for serial, (path, state) in enumerate(zip([crl.path, *COPIES], states, strict=True), 1):
            if state in ("edited", "stale"):
                draft.generate(path, signed(crl))
            if state != "missing":
                writers = {"generated": draft.generate, "stale": draft.generate_own}
                writers.get(state, draft.write)(path, signed(crl, serial))
                expected.add(serial)
        crl.extend({9: PAST}, COPIES)
        assert crl.entries == dict.fromkeys(expected, PAST), states
        assert len(draft.notes) == states.count("edited")


def test_list_omits_only_trusted_cas_and_serial_numbers_that_cannot_be_written() -> None:
    draft, crl = new_list()
    authority = crl.authority
    draft.write(
        authority.bundle_file, authority.bundle + KeyPair.new_authority("b").certificate_pem
    )
    valid, invalid = {1, 2**159 - 1}, {-1, 0, 2**159}
    of_cas = {certificate.serial_number for certificate in authority.trusted}
    crl.extend(dict.fromkeys(valid | invalid | of_cas, PAST))
    assert (crl.entries.keys(), len(draft.notes)) == (valid, len(invalid))


def test_list_is_reused_only_with_the_same_entries_from_the_same_ca() -> None:
    (draft, crl), (_, foreign) = new_list(), new_list()
    current, entries = signed(crl, 1, 2), {1: PAST, 2: PAST}
    unfit = [signed(crl, *serials) for serials in ([1], [1, 3], [1, 2, 3])]
    unfit += [b"", signed(foreign, 1, 2), current * 2]
    assert crl.signed(entries, [*unfit, current]) == current
    draft.generate(crl.path, current)
    crl.extend(entries)
    assert draft.read(crl.path) == current


def test_entries_are_read_from_der_and_from_every_pem_block() -> None:
    draft, crl = new_list()
    der = x509.load_pem_x509_crl(signed(crl, 1, 2, 3)).public_bytes(Encoding.DER)
    for content in (der, signed(crl, 1) + signed(crl, 2, 3)):
        assert read_entries(content).keys() == {1, 2, 3}
    draft.write(crl.path, der[:-1])
    with pytest.raises(InitError, match="is not a valid CRL"):
        crl.extend({})


def test_list_is_dated_by_its_last_entry_within_the_lifetime_of_its_ca() -> None:
    _, crl = new_list()
    issuer, day = crl.authority.issuer(), timedelta(days=1)
    start, end = issuer.certificate.not_valid_before_utc, issuer.expiry
    for moment, expected in ((start - day, start), (start + day, start + day), (end + day, end)):
        found = x509.load_pem_x509_crl(crl.signed({1: PAST, 2: moment, 3: PAST}, []))
        assert (found.last_update_utc, found.next_update_utc) == (expected, end)
        assert found.extensions.get_extension_for_class(x509.CRLNumber).value.crl_number == 3


@pytest.mark.parametrize("name", ["crl.pem", "peer-crl.pem"])
def test_folder_is_outdated_if_either_list_lacks_an_entry(name: str) -> None:
    draft, crl = new_list()
    for wanted, found in product((set(), {1}, {2}, {1, 2}), repeat=2):
        draft.write(ADMIN / name, signed(crl, *wanted))
        draft.write(NODE1 / name, signed(crl, *found))
        assert bool(describe_outdated(draft, ADMIN, NODE1)) == (not wanted <= found)
