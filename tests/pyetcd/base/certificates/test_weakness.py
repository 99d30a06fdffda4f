"""Certificates with an outdated hash or a short key."""

import ssl
import subprocess
from itertools import product
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519

from pyetcd.base.certificates.files import TlsFiles
from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.certificates.weakness import Weakness, weakness_in, weaknesses_of
from pyetcd.config import parse
from tests.pyetcd.base.certificates.helpers import handshake, read_certificate, server_of

pytestmark = [pytest.mark.slow, pytest.mark.every_build]

KINDS = {
    "strong": ("rsa:2048", "sha256"),
    "rsa1024": ("rsa:1024", "sha256"),
    "rsa512": ("rsa:512", "sha256"),
    "sha1": ("rsa:1024", "sha1"),
    "md5": ("rsa:1024", "md5"),
}


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """One certificate of each kind, from a root that has signed itself with SHA-1."""
    directory = tmp_path_factory.mktemp("weak")
    commands = ["-newkey rsa:2048 -sha1 -subj /CN=ca -keyout ca.key -out ca.pem"]
    commands += [
        f"-newkey {key} -{digest} -subj /CN={name} -keyout {name}.key -out {name}.pem"
        " -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1"
        for name, (key, digest) in KINDS.items()
    ]
    for command in commands:
        words = f"openssl req -x509 -nodes -days 365 {command}".split()
        subprocess.run(words, cwd=directory, check=True, capture_output=True)
    return directory


def member(folder: Path, name: str, *flags: str, prefix: str = "") -> Certificates:
    files = {"cert": f"{name}.pem", "key": f"{name}.key", "trusted-ca": "ca.pem"}
    paths = [f"--{prefix}{kind}-file={folder}/{file}" for kind, file in files.items()]
    urls = [f"--{kind}-client-urls=https://127.0.0.1:2379" for kind in ("listen", "advertise")]
    config = parse([*paths, *flags, *([] if prefix else urls)], {})
    tls = config.peer_tls if prefix else config.client_tls
    # TLS 1.3 cannot sign with a key of 512 bits.
    protocol = tls.protocol._replace(highest=ssl.TLSVersion.TLSv1_2)
    return Certificates(tls._replace(protocol=protocol))


def connects(server: Certificates, client: Certificates) -> bool:
    try:
        return bool(handshake(server_of(server), client.client()))
    except ssl.SSLError:
        return False


@pytest.mark.parametrize(
    ("own", "flags", "accepted"),
    [
        ("strong", [], "strong rsa1024"),
        ("rsa1024", [], "strong rsa1024"),
        ("sha1", [], "strong rsa1024 sha1"),
        ("md5", [], "strong rsa1024 md5"),
        ("rsa512", [], "strong rsa1024 rsa512"),
        ("strong", ["--allow-weak-certificates"], " ".join(KINDS)),
        ("sha1", ["--allow-weak-certificates"], " ".join(KINDS)),
    ],
)
def test_client_port_accepts_only_the_weaknesses_of_its_own_certificate_in_both_directions(
    folder: Path, own: str, flags: list[str], accepted: str, caplog: pytest.LogCaptureFixture
) -> None:
    checking = member(folder, own, *flags)
    assert ("the certificate is weak" in caplog.text) == (own != "strong")
    others = {name: member(folder, name, "--allow-weak-certificates") for name in KINDS}
    assert [name for name in KINDS if connects(checking, others[name])] == accepted.split()
    assert [name for name in KINDS if connects(others[name], checking)] == accepted.split()
    assert ("too weak" in caplog.text) == (not flags)


@pytest.mark.parametrize("kind", ["sha1", "md5", "rsa512"])
def test_peer_port_accepts_a_weak_certificate_only_if_a_member_serves_it(
    folder: Path, kind: str, caplog: pytest.LogCaptureFixture
) -> None:
    strong = member(folder, "strong", prefix="peer-")
    weak = member(folder, kind, prefix="peer-")
    stranger = member(folder, "sha1" if kind == "md5" else "md5", prefix="peer-")
    assert not connects(server=strong, client=weak)
    assert connects(server=weak, client=strong)
    assert f'peer "{kind}" with certificate' in caplog.text
    assert connects(server=strong, client=weak)
    assert not connects(server=strong, client=stranger)


def test_peer_port_accepts_sound_certificates_and_with_the_flag_weak_ones(
    folder: Path, caplog: pytest.LogCaptureFixture
) -> None:
    strong = member(folder, "strong", prefix="peer-")
    assert connects(server=strong, client=strong)
    assert not caplog.messages
    assert connects(server=strong, client=member(folder, "rsa1024", prefix="peer-"))
    lenient = member(folder, "strong", "--allow-weak-certificates", prefix="peer-")
    assert connects(server=lenient, client=member(folder, "md5", prefix="peer-"))


@pytest.mark.parametrize(
    ("algorithm", "weaknesses"),
    [
        ("ec -pkeyopt ec_paramgen_curve:P-256", set()),
        ("ed25519", set()),
        ("dsa:parameters", {Weakness.SHORT_KEY}),
    ],
)
@pytest.mark.filterwarnings("ignore:DSA")
def test_only_rsa_and_dsa_keys_need_2048_bits(tmp_path: Path, algorithm: str, weaknesses) -> None:
    for command in (
        "dsaparam -out parameters 1024",
        f"req -x509 -nodes -newkey {algorithm} -subj /CN=ca -keyout key -out cert",
    ):
        subprocess.run(["openssl", *command.split()], cwd=tmp_path, check=True, capture_output=True)
    assert weaknesses_of([read_certificate(str(tmp_path / "cert"))]) == weaknesses


def test_replacing_the_weak_certificate_ends_the_tolerance(folder: Path) -> None:
    def use(name: str) -> None:
        for suffix in ("pem", "key"):
            (folder / f"own.{suffix}").write_bytes((folder / f"{name}.{suffix}").read_bytes())

    use("sha1")
    checking, weak = member(folder, "own"), member(folder, "sha1")
    assert connects(checking, weak)
    use("strong")
    checking.renew()
    assert not connects(checking, weak)


def test_weakness_is_found_at_any_position_of_a_chain(folder: Path) -> None:
    weaknesses = {
        "ca": set(),
        "strong": set(),
        "rsa1024": {Weakness.SHORT_KEY},
        "rsa512": {Weakness.BROKEN_KEY},
        "sha1": {Weakness.SHORT_KEY, Weakness.SHA1},
        "md5": {Weakness.SHORT_KEY, Weakness.MD5},
    }
    for *names, refused in product(weaknesses, weaknesses, Weakness):
        chain = [ssl.PEM_cert_to_DER_cert((folder / f"{name}.pem").read_text()) for name in names]
        is_weak = any(refused in weaknesses[name] for name in names)
        assert bool(weakness_in(chain, frozenset([refused]))) == is_weak, (names, refused)


def test_signature_without_a_separate_hash_is_strong(folder: Path) -> None:
    model, key = read_certificate(f"{folder}/strong.pem"), ed25519.Ed25519PrivateKey.generate()
    period = model.not_valid_before_utc, model.not_valid_after_utc
    builder = x509.CertificateBuilder(model.issuer, model.subject, key.public_key(), 1, *period)
    assert not weaknesses_of([builder.sign(key, None)])


def test_signature_of_a_certificate_in_the_system_trust_store_may_be_weak(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", f"{folder}/sha1.pem")
    weak, strong = (
        Certificates(TlsFiles(f"{folder}/{name}.pem", f"{folder}/{name}.key"))
        for name in ("sha1", "strong")
    )
    assert connects(server=weak, client=strong)
