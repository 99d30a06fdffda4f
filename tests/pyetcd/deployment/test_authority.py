"""Which CAs vouch for a certificate, and for which times, purposes and hosts."""

from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from itertools import permutations, product

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256

from pyetcd.deployment.authority import CLIENT, SERVER, KeyPair, trusts


def pair(name: str, issuer: KeyPair | None, *extensions, hours=(-1, 1)) -> KeyPair:
    key, subject = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(name)
    period = (datetime.now(UTC).replace(tzinfo=None) + timedelta(hours=hour) for hour in hours)
    signer = issuer.certificate.subject if issuer else subject
    builder = x509.CertificateBuilder(signer, subject, key.public_key(), 1, *period)
    for extension in filter(None, extensions):
        builder = builder.add_extension(extension, critical=False)
    certificate = builder.sign(issuer.key if issuer else key, SHA256())
    return KeyPair(certificate, key, tuple(issuer.chain) if issuer else ())


@pytest.mark.sampled
def test_only_the_cas_above_a_certificate_vouch_for_it_whatever_their_names() -> None:
    root = pair("CN=root", None)
    issuer = pair("CN=issuer", root)
    leaf = pair("CN=leaf", issuer)
    for bundle in permutations([root, issuer, pair("CN=root", None), pair("CN=issuer", root)], 2):
        pem = b"".join(ca.certificate_pem for ca in bundle)
        expected = root in bundle or issuer in bundle
        assert trusts(pem, leaf.certificate_pem) is expected
        sent = KeyPair.load(leaf.certificate_pem, leaf.key_pem)
        assert sent.is_trusted_by([ca.certificate for ca in bundle]) is expected
        assert bundle[0].has_issued(leaf) is (bundle[0] is issuer)
    assert issuer.is_trusted_by([issuer.certificate])
    assert trusts(b"damaged", leaf.certificate_pem) is trusts(root.certificate_pem, b"") is False


@pytest.mark.sampled
@pytest.mark.parametrize("position", range(3))
def test_each_certificate_of_a_chain_limits_its_time_and_purposes(position: int) -> None:
    purposes = [[SERVER], [CLIENT], [SERVER, CLIENT]]
    for hours, allowed, wanted in product([(-2, -1), (-1, 1), (1, 2)], purposes, purposes):
        last = None
        for level in range(3):
            if level == position:
                last = pair("CN=limited", last, x509.ExtendedKeyUsage(allowed), hours=hours)
            else:
                last = pair(f"CN={level}", last)
        problem = "valid only from" if hours != (-1, 1) else ""
        if not problem and (lacking := {*wanted} - {*allowed}):
            problem = "lacks serverAuth" if SERVER in lacking else "lacks clientAuth"
        with pytest.raises(ValueError, match=problem) if problem else nullcontext():
            last.check(wanted)


@pytest.mark.sampled
def test_ca_must_be_allowed_to_sign_for_servers_and_clients() -> None:
    flags = (None, False, True)
    for is_ca, signs, only in product(flags, flags, (None, SERVER, CLIENT)):
        constraints = is_ca is not None and x509.BasicConstraints(is_ca, None)
        usage = signs is not None and x509.KeyUsage(*[True] * 5, signs, True, False, False)
        ca = pair("CN=ca", None, constraints, usage, only and x509.ExtendedKeyUsage([only]))
        is_usable = is_ca and signs is not False and not only
        with nullcontext() if is_usable else pytest.raises(ValueError, match=r"not sign|lacks"):
            ca.check_authority()


@pytest.mark.sampled
def test_certificate_is_valid_for_its_hosts_and_one_label_below_a_wildcard() -> None:
    ca, first, second = KeyPair.new_authority("ca"), ip_address("10.0.0.1"), ip_address("10.0.0.2")
    covered = {"A.test": {"a.test"}, "*.test": {"a.test", "ba.test"}, first: {first}}
    lists = [names for count in range(3) for names in permutations(covered, count)]
    for names in lists:
        issued = ca.issue("member", [SERVER], names)
        for host in ("a.test", "ba.test", "b.a.test", "test", first, second):
            is_valid = any(host in covered[name] for name in names)
            with nullcontext() if is_valid else pytest.raises(ValueError, match="not valid for"):
                issued.check([SERVER], host)
        for others in lists:
            assert issued.names_exactly(others) == ({*others} == {*names})


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["app", ""])
def test_issued_certificate_has_only_its_name_and_purpose_and_cannot_sign(name: str) -> None:
    ca = pair("CN=ca", None)
    issued = ca.issue(name, [CLIENT])
    find = issued.certificate.extensions.get_extension_for_class
    assert (issued.name, [*find(x509.ExtendedKeyUsage).value]) == (name, [CLIENT])
    assert not find(x509.BasicConstraints).value.ca
    assert not find(x509.KeyUsage).value.key_cert_sign
    assert not issued.signs_lists
    assert issued.certificate.not_valid_after_utc == ca.expiry
    assert len({ca.key_pem, issued.key_pem, ca.issue(name, [CLIENT]).key_pem}) == 3


@pytest.mark.sampled
def test_only_a_root_that_init_has_named_is_extended() -> None:
    name, root = f"CN=pyetcd-{'0' * 16} peer CA", pair("CN=root", None)
    for suffix, issuer in product(("", " 2"), (None, root)):
        ca = pair(name + suffix, issuer)
        assert (ca.extended().expiry > ca.expiry) == (not suffix and not issuer)
