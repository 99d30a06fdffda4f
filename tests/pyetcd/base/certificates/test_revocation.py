"""Which certificates are rejected as the CRL file changes, breaks or goes back in time."""

import json
import logging
import os
import ssl
import time
from itertools import product
from pathlib import Path
from random import Random

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from pyetcd.base.certificates.contexts import TlsError
from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.revocation import Revocations
from pyetcd.base.certificates.tls import Certificates
from pyetcd.client.v2 import tls_context
from pyetcd.monitoring.certificates import certificate_metrics
from pyetcd.testing.certificates import Authority
from tests.pyetcd.base.certificates.helpers import (
    crl,
    handshake,
    install,
    read_certificate,
    server_of,
)
from tests.support.virtual_time import virtual


class Port:
    """A port whose CRL revokes the certificate `lost`, but not `good`."""

    def __init__(self, directory: Path) -> None:
        self.ca = Authority(directory)
        self.issuer = read_certificate(self.ca.path).subject
        self.pairs = {name: self.ca.issue(name) for name in ("lost", "good")}
        self.lost, self.good = (pair[0] for pair in self.pairs.values())
        self.path = directory / "crl"
        self.current = crl(self.lost, day=5, number=5, issuer=self.issuer)
        self.path.write_bytes(self.current)
        self.files = TlsFiles(
            *self.ca.issue("member"), trusted_ca_file=self.ca.path, crl_file=str(self.path)
        )
        self.certificates = Certificates(self.files, directory)

    def restart(self) -> None:
        self.certificates.revocations.save()
        self.certificates.revocations.stop()
        self.certificates = Certificates(self.files, self.path.parent)

    def change(self, content: bytes | None) -> None:
        if content is None:
            self.path.unlink(missing_ok=True)
        else:
            install(self.path, content)
        self.certificates.renew()

    def rejected(self) -> set[str]:
        names = set()
        for name, (cert, key) in self.pairs.items():
            client = tls_context(ca_file=self.ca.path, cert_file=cert, key_file=key)
            try:
                handshake(server_of(self.certificates), client)
            except ssl.SSLError as error:
                if f"{read_certificate(cert).serial_number:x} is revoked" not in str(error):
                    raise
                names.add(name)
        return names


@pytest.fixture
def port(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Port:
    # A busy machine may need more than a second to save the revocations.
    monkeypatch.setattr("pyetcd.base.system.side_thread._STOP_SECONDS", 30)
    return Port(tmp_path)


@pytest.mark.slow
@pytest.mark.every_build
def test_lists_in_der_and_several_lists_in_pem_apply_although_expired(port: Port) -> None:
    assert port.rejected() == {"lost"}
    port.change(crl(port.good, day=6, issuer=port.issuer, encoding=Encoding.DER))
    assert port.rejected() == {"good"}
    port.change(crl() + crl(port.lost) + crl(port.good, day=7, issuer=port.issuer))
    assert port.rejected() == {"lost", "good"}


@pytest.mark.slow
@pytest.mark.every_build
def test_revocation_by_an_intermediate_ca_lasts_as_long_as_its_root(port: Port, tmp_path) -> None:
    intermediate = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "intermediate")])
    port.change(port.current + crl(port.good, day=6, issuer=intermediate))
    port.change(port.current)
    for _ in range(2):
        assert port.rejected() == {"lost", "good"}
        port.restart()
    port.change(port.current + crl(day=7, issuer=intermediate))
    assert port.rejected() == {"lost"}
    port.change(port.current + crl(port.good, day=8, issuer=intermediate))
    revocations = port.certificates.revocations
    revocations.load(revocations.read(), {"CN=another root"})
    install(port.path, crl(day=9))
    revocations.load(revocations.read(), {"CN=another root"})
    assert (revocations.serials, revocations.problem) == (frozenset(), "")


@virtual
async def test_first_list_is_durable_once_the_port_has_stopped(
    port: Port, monkeypatch: pytest.MonkeyPatch
) -> None:
    saved, flushes = port.path.parent / "revoked-clients.json", []

    def flush_slowly(_: object) -> None:
        time.sleep(0.02)
        flushes.append("renamed" if saved.exists() else "written")

    for name in ("flush_file", "flush_directory"):
        monkeypatch.setattr(f"pyetcd.base.system.files.{name}", flush_slowly)
    port.certificates.start()
    port.certificates.stop()
    assert flushes == ["written", "renamed"]
    port.path.write_bytes(crl(day=1, issuer=port.issuer))
    port.certificates = Certificates(port.files, port.path.parent)
    assert port.rejected() == {"lost"}


def test_unreadable_file_is_retried_although_it_looks_unchanged(
    port: Port, caplog: pytest.LogCaptureFixture
) -> None:
    """Correcting a file's permissions changes neither its size nor its modification time."""
    caplog.set_level(logging.INFO)
    newer = crl(port.lost, port.good, day=6, issuer=port.issuer)
    port.change(bytes(len(newer)))
    before = port.path.stat()
    port.path.write_bytes(newer)
    os.utime(port.path, ns=(before.st_atime_ns, before.st_mtime_ns))
    for _ in range(2):
        port.certificates.renew()
    assert port.rejected() == {"lost", "good"}
    assert caplog.text.count("loaded the CRL") == 1


def test_checksum_in_the_metrics_identifies_the_revoked_certificates(port: Port) -> None:
    checksums = []
    for day, revoked in enumerate((port.lost, port.good, port.lost), 6):
        port.change(crl(revoked, day=day, issuer=port.issuer))
        *_, metric, _ = certificate_metrics(port.certificates)
        checksums += [checksum for (_, checksum), _ in metric.rows]
    assert checksums[0] == checksums[2] != checksums[1]


def test_faulty_file_is_logged_once(port: Port, caplog: pytest.LogCaptureFixture) -> None:
    for count, content in enumerate((None, b"", crl(day=4, issuer=port.issuer)), 1):
        port.change(content)
        port.certificates.renew()
        assert caplog.text.count(f"--client-crl-file {port.path}: ") == count


def test_newer_list_lifts_a_revocation_with_a_warning(
    port: Port, caplog: pytest.LogCaptureFixture
) -> None:
    port.change(crl(day=5, number=6, issuer=port.issuer))
    assert (
        f"no longer revokes certificate {read_certificate(port.lost).serial_number:x}"
        in caplog.text
    )
    port.restart()
    assert port.rejected() == set()


def scope(url: str = "", reason: x509.ReasonFlags | None = None, **limits: bool):
    """Return an issuing distribution point, which limits what a list covers."""
    flags = ("only_contains_user_certs", "only_contains_ca_certs", "only_contains_attribute_certs")
    return x509.IssuingDistributionPoint(
        full_name=[*map(x509.UniformResourceIdentifier, url.split())] or None,
        relative_name=None,
        only_some_reasons=None if reason is None else frozenset([reason]),
        **dict.fromkeys((*flags, "indirect_crl"), False) | limits,
    )


UNKNOWN = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.3.9999.1"), b"\x05\x00")
MALFORMED = x509.UnrecognizedExtension(x509.CRLEntryExtensionOID.CRL_REASON, b"\x05\x00")
SCOPES = {
    "partition": scope("http://ca/1.crl"),
    "other partition": scope("http://ca/2.crl"),
    "reason": scope(reason=x509.ReasonFlags.certificate_hold),
    "other reason": scope(reason=x509.ReasonFlags.superseded),
    "users": scope(only_contains_user_certs=True),
    "CAs": scope(only_contains_ca_certs=True),
    "attributes": scope(only_contains_attribute_certs=True),
    "indirect": scope(indirect_crl=True),
}
PARTIAL = {name: {"extension": extension} for name, extension in SCOPES.items()} | {
    "delta": {"extension": x509.DeltaCRLIndicator(5)},
    "delta that is not critical": {"extension": x509.DeltaCRLIndicator(5), "critical": False},
    "unknown extension": {"extension": UNKNOWN},
    "unknown extension of an entry": {"entry_extension": UNKNOWN},
    "malformed extension of an entry": {"entry_extension": MALFORMED},
}


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(len(PARTIAL)))
def test_only_a_newer_complete_list_of_the_same_scope_lifts_a_revocation(
    port: Port, seed: int
) -> None:
    """The file gets random lists, breaks and goes back in time, while the member restarts."""
    random, names = Random(seed), [*PARTIAL]
    kinds = ["complete", names[seed % len(names)], names[(seed - 1) % len(names)]]
    serials = {name: read_certificate(pair[0]).serial_number for name, pair in port.pairs.items()}
    # The kind of the list with each day and number, and the newest list behind each revocation
    kind_of, revoked = {(5, 5): "complete"}, {"lost": (5, 5)}

    def lifts(new: tuple[int, int], old: tuple[int, int]) -> bool:
        old_scope = kind_of[old] if kind_of[old] in SCOPES else "complete"
        return new > old and kind_of[new] == old_scope

    port.certificates.revocations.save()
    for step in range(40):
        lists, content = {}, random.choice((b"", crl(day=99)))
        for _ in range(random.choice((1, 1, 2))):
            version = (4 + step // 4 + random.randrange(3), random.randrange(4, 7))
            kind = kind_of.setdefault(version, random.choice(kinds))
            count = 1 if "entry" in kind else random.randrange(2)
            listed = lists.setdefault(version, random.sample([*port.pairs], count))
            paths = [port.pairs[name][0] for name in listed]
            options = {"day": version[0], "number": version[1], **PARTIAL.get(kind, {})}
            content += crl(*paths, issuer=port.issuer, **options)
        if is_faulty := random.random() < 0.2:
            lists, content = {}, random.choice((None, b"", port.current[:-40], crl(day=99)))
        port.change(content)
        in_file = {name for listed in lists.values() for name in listed}
        for version, listed in lists.items():
            revoked |= {name: max(version, revoked.get(name, version)) for name in listed}
            for name in revoked.keys() - in_file:
                if lifts(version, revoked[name]):
                    del revoked[name]
        if random.random() < 0.15:
            port.certificates.stop()
            port.certificates = Certificates(port.files, port.path.parent)
        assert port.certificates.connections.checks.revoked == {*map(serials.get, revoked)}, step
        if revoked or not is_faulty:
            assert bool(port.certificates.revocations.problem) == (in_file != revoked.keys()), step
    assert port.rejected() == revoked.keys()


def test_unknown_extensions_that_are_not_critical_are_ignored(port: Port) -> None:
    options = {"extension": UNKNOWN, "entry_extension": UNKNOWN, "critical": False}
    port.change(crl(port.good, day=6, issuer=port.issuer, **options))
    assert port.rejected() == {"good"}


def test_revocations_that_were_saved_without_a_scope_take_that_of_their_list(port: Port) -> None:
    options = {"issuer": port.issuer, "extension": SCOPES["partition"]}
    port.change(crl(port.lost, day=6, **options))
    port.certificates.stop()
    saved = port.path.parent / "revoked-clients.json"
    (entry,) = json.loads(saved.read_text())
    saved.write_text(json.dumps([{name: entry[name] for name in ("issuer", "version", "serials")}]))
    port.certificates = Certificates(port.files, port.path.parent)
    port.change(crl(day=7, **options))
    assert port.rejected() == set()


@pytest.mark.slow
@pytest.mark.every_build
def test_revocations_of_an_indirect_list_stay_while_their_ca_is_used(port: Port) -> None:
    """The first entry's certificate issuer applies to the following entries too."""
    owner = x509.CertificateIssuer([x509.DirectoryName(port.issuer)])
    indirect = crl(port.lost, port.good, extension=SCOPES["indirect"], entry_extension=owner)
    port.change(indirect + crl(day=6, issuer=port.issuer))
    port.change(crl(day=7, issuer=port.issuer))
    port.restart()
    assert port.rejected() == {"lost", "good"}
    port.change(crl(day=1, extension=SCOPES["indirect"]))
    assert port.rejected() == set()


@pytest.mark.parametrize("is_retired", [False, True])
def test_list_for_a_new_key_of_the_ca_lifts_nothing_while_the_old_key_is_used(
    port: Port, tmp_path: Path, is_retired: bool
) -> None:
    old = x509.AuthorityKeyIdentifier.from_issuer_public_key(
        read_certificate(port.ca.path).public_key()
    )
    new = x509.AuthorityKeyIdentifier(b"new", None, None)
    options = {"issuer": port.issuer, "critical": False}
    port.change(crl(port.lost, day=6, extension=old, **options))
    port.change(crl(day=7, extension=new, **options))
    port.restart()  # Only the saved revocation still names the old key.
    assert port.rejected() == {"lost"}
    if is_retired:
        Authority(tmp_path).issue("member")
        port.certificates.renew()
    else:
        port.change(crl(day=7, extension=old, **options))
    assert not port.certificates.revocations.serials


def test_list_of_another_ca_with_the_same_serial_number_lifts_nothing(port: Port) -> None:
    port.change(port.current + crl(port.lost, day=6))
    port.change(crl(day=7))
    assert port.rejected() == {"lost"}


def test_revocations_are_forgotten_together_with_their_ca(port: Port, tmp_path: Path) -> None:
    port.change(crl())
    assert port.certificates.revocations.problem
    Authority(tmp_path).issue("member")
    port.certificates.renew()
    assert not port.certificates.revocations.problem
    assert not port.certificates.revocations.serials


@pytest.mark.parametrize("saved", [None, b"[{}]"])
def test_port_does_not_start_without_knowing_what_is_revoked(
    port: Port, saved: bytes | None
) -> None:
    port.path.write_bytes(port.current[:-40])
    if saved:
        (port.path.parent / "revoked-clients.json").write_bytes(saved)
    with pytest.raises(TlsError, match=f"--client-crl-file {port.path}: not a certificate revo"):
        Certificates(port.files, port.path.parent)


def test_crl_and_certificate_do_not_hold_each_other_up(port: Port) -> None:
    before = port.certificates.client()
    port.ca.issue("member")
    port.change(b"")
    assert port.certificates.client() is not before
    install(port.files.key_file, b"")
    port.change(crl(port.lost, port.good, day=6, issuer=port.issuer))
    assert port.rejected() == {"lost", "good"}


@pytest.mark.sampled
@pytest.mark.parametrize("kind", PARTIAL)
def test_newer_partial_list_lifts_nothing(port: Port, kind: str) -> None:
    port.change(crl(port.good, day=6, number=6, issuer=port.issuer, **PARTIAL[kind]))
    assert port.rejected() == {"lost", "good"}


@pytest.mark.sampled
def test_revocation_outlasts_its_list_while_any_ca_behind_it_is_in_use(port: Port) -> None:
    """The list's signer revokes for another CA. If the port knows neither, any CA may be theirs."""
    names = signer, owner, *roots = ["CN=signer", "CN=owner", "CN=a", "CN=b"]
    name_of = x509.Name.from_rfc4514_string
    extension = x509.CertificateIssuer(map(x509.DirectoryName, map(name_of, ["CN=alias", owner])))
    content = crl(port.lost, issuer=name_of(signer), entry_extension=extension)
    for known, remaining in product([[], [signer], [owner]], [*names, "CN=new"]):
        saved = port.path.with_name(f"{known} {remaining}")
        for listed, cas in ((content, roots + known), (crl(), [remaining])):
            install(port.path, listed)
            revocations = Revocations("--crl", str(port.path), saved)
            revocations.load(revocations.read(), cas)
            revocations.save()
            revocations.stop()
        assert bool(revocations.serials) == (remaining in ([signer, owner] if known else names))


@pytest.mark.slow
def test_revocation_that_release_1_5_saved_holds_until_a_newer_list_lifts_it(port: Port) -> None:
    serial = f"{read_certificate(port.lost).serial_number:x}"
    entry = {"issuer": port.issuer.rfc4514_string(), "version": [1, 1], "serials": [serial]}
    port.path.with_name("revoked-clients.json").write_text(json.dumps([entry]))
    port.path.unlink()
    port.certificates = Certificates(port.files, port.path.parent)
    assert port.rejected() == {"lost"}
    port.change(crl(issuer=port.issuer))
    assert port.rejected() == set()


@pytest.mark.slow
def test_list_may_follow_a_certificate_and_name_its_signer_without_a_key(port: Port) -> None:
    signer = x509.AuthorityKeyIdentifier(None, [x509.DirectoryName(port.issuer)], 1)
    listed = crl(port.good, day=6, issuer=port.issuer, extension=signer)
    port.change(Path(port.ca.path).read_bytes() + listed)
    assert port.rejected() == {"good"}
