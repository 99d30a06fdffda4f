"""Signed tokens; `services/test_auth.py` tests the others."""

import hmac
import json
import math
import tracemalloc
from base64 import urlsafe_b64encode
from pathlib import Path
from typing import Any, cast

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_public_key,
)

from pyetcd.base.certificates.contexts import TlsError
from pyetcd.config import JwtConfig
from pyetcd.protocol.v3_errors import INVALID_TOKEN, ONLY_PUBLIC_KEY, V3Error
from pyetcd.server.server import MemberServer
from pyetcd.v3.machine.users import V3Auth
from pyetcd.v3.services.tokens import JsonWebTokens

PEM = Encoding.PEM
NOW = 1_000
CLAIMS = {"username": "alice", "revision": 7, "exp": NOW + 1}


class Clock:
    def wall_clock(self) -> int:
        return NOW * 10**9


@pytest.fixture
def tokens(tmp_path: Path) -> JsonWebTokens:
    key = tmp_path / "key"
    key.write_bytes(b"secret")
    return JsonWebTokens(cast(MemberServer, Clock()), V3Auth(), JwtConfig("HS384", key, 60))


def sign(claims: Any, key: bytes = b"secret") -> str:
    """Return a token that another program has signed."""
    content = b".".join(map(encode, (b'{"alg":"HS384"}', json.dumps(claims).encode())))
    return (content + b"." + encode(hmac.digest(key, content, "sha384"))).decode()


def encode(data: bytes) -> bytes:
    return urlsafe_b64encode(data).rstrip(b"=")


def test_token_from_another_member_identifies_its_user(tokens):
    assert tokens.identify(sign(CLAIMS)) == ("alice", 7)


@pytest.mark.parametrize(
    "claims",
    [{"exp": NOW + 0.5}, {"revision": 7.0}, {"nbf": NOW}, {"aud": "x", "sub": 1, "iat": 2**40}],
)
def test_claims_that_etcd_accepts_are_accepted(tokens, claims):
    assert tokens.identify(sign(CLAIMS | claims)) == ("alice", 7)


def test_signature_is_checked_once(tokens, monkeypatch):
    """A client sends its token with each of thousands of requests."""
    token = sign(CLAIMS)
    tokens.identify(token)
    monkeypatch.setattr(tokens, "_signatures", None)
    assert tokens.identify(token) == ("alice", 7)
    monkeypatch.setattr(Clock, "wall_clock", lambda _: (NOW + 1) * 10**9)
    with pytest.raises(V3Error):
        tokens.identify(token)


def test_token_cache_needs_little_memory(tokens):
    """Base64 ignores the signs at the end, so a client can send many forms of its token."""
    token = sign(CLAIMS)
    tracemalloc.start()
    for count in range(100_000, 100_020):
        assert tokens.identify(token + "!" * count) == ("alice", 7)
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert size < 100_000


def test_issued_token_has_the_auth_revision(tokens):
    issued = []
    tokens.issue("bob", issued.append)
    assert tokens.identify(issued[0]) == ("bob", 1)


@pytest.mark.parametrize(
    "token",
    [
        "",
        "a.b.c",
        "a.b.\ufffd",
        sign(CLAIMS, b"other"),
        sign(CLAIMS)[:-1],
        sign(CLAIMS | {"exp": NOW}),
        sign(CLAIMS | {"username": None}),
        *(sign(CLAIMS | {"nbf": nbf}) for nbf in (2**40, "soon", None, [], math.inf)),
        *(sign(CLAIMS | {"exp": exp}) for exp in (None, str(NOW + 1), math.nan)),
        *(sign(CLAIMS | {"revision": revision}) for revision in (math.inf, math.nan, "7")),
        sign({}),
        sign([]),
    ],
)
def test_invalid_token_is_refused(tokens, token):
    with pytest.raises(V3Error) as refused:
        tokens.identify(token)
    assert refused.value.args == INVALID_TOKEN


def test_signed_garbage_is_refused(tokens):
    content = b"x.not base64 or JSON"
    signature = encode(hmac.digest(b"secret", content, "sha384"))
    with pytest.raises(V3Error):
        tokens.identify(f"{content.decode()}.{signature.decode()}")


def create(*config: Any) -> JsonWebTokens:
    return JsonWebTokens(cast(MemberServer, Clock()), V3Auth(), JwtConfig(*config))


@pytest.mark.parametrize(
    "content",
    [b"", b"\n", b"\r\n", b" \t\n", b'""\n', b"\xef\xbb\xbf\r\n", b"\xff\xfe\r\0\n\0", b"\0"],
)
def test_blank_key_is_refused(tmp_path, content):
    """A script that writes an unset variable creates such a file, and everybody could sign."""
    key = tmp_path / "key"
    key.write_bytes(content)
    with pytest.raises(TlsError, match=r"the file is blank.*openssl rand -hex 32 >"):
        create("HS256", key, 60)


@pytest.mark.parametrize(("size", "is_long"), [(5, False), (31, False), (32, True)])
def test_short_secret_is_used_with_a_warning(tmp_path, caplog, size, is_long):
    key = tmp_path / "key"
    key.write_text("s" * size + "\n")
    create("HS256", key, 60)
    assert ("who guesses it" in caplog.text) is not is_long


@pytest.mark.parametrize("kind", ["PUBLIC KEY", "RSA PUBLIC KEY", "CERTIFICATE"])
def test_public_file_is_refused_as_a_secret(tmp_path, kind):
    key = tmp_path / "key"
    key.write_text(f"-----BEGIN {kind}-----\nMCow\n-----END {kind}-----\n")
    with pytest.raises(TlsError, match="the file is not secret"):
        create("HS256", key, 60)


@pytest.fixture(scope="module")
def pairs(tmp_path_factory) -> dict[str, tuple[Path, Path]]:
    """Return the files of a private and a public key for each kind of algorithm."""
    keys = {
        "RS": rsa.generate_private_key(65537, 2048),
        "ES256": ec.generate_private_key(ec.SECP256R1()),
        "ES512": ec.generate_private_key(ec.SECP521R1()),
        "EdDSA": ed25519.Ed25519PrivateKey.generate(),
    }
    directory = tmp_path_factory.mktemp("keys")
    for name, key in keys.items():
        private, public = key.private_bytes, key.public_key().public_bytes
        (directory / name).write_bytes(private(PEM, PrivateFormat.PKCS8, NoEncryption()))
        (directory / f"{name}.pub").write_bytes(public(PEM, PublicFormat.SubjectPublicKeyInfo))
    return {name: (directory / name, directory / f"{name}.pub") for name in keys}


def as_jwk(path: Path, algorithm: str) -> jwt.PyJWK:
    """Return a key in the one form that PyJWT accepts without a warning before and after 2.16."""
    method = jwt.get_algorithm_by_name(algorithm)
    return jwt.PyJWK(method.to_jwk(method.prepare_key(path.read_bytes()), as_dict=True), algorithm)


@pytest.mark.parametrize(
    ("algorithm", "kind"),
    [("RS256", "RS"), ("PS384", "RS"), ("ES256", "ES256"), ("ES512", "ES512"), ("EdDSA", "EdDSA")],
)
def test_member_with_public_key_accepts_tokens_and_issues_none(pairs, algorithm, kind):
    private, public = pairs[kind]
    issued = []
    create(algorithm, private, 60, public).issue("bob", issued.append)
    assert jwt.decode(issued[0], as_jwk(public, algorithm), options={"verify_exp": False})
    verifier = create(algorithm, None, 60, public)
    assert verifier.identify(issued[0]) == ("bob", 1)
    head, claims, signature = issued[0].split(".")
    for changed in (f"{head}.{claims}x.{signature}", f"{head}.{claims}.", f"{head}.{claims}.AAAA"):
        with pytest.raises(V3Error):
            verifier.identify(changed)
    verifier.issue("bob", issued.append)
    assert issued[1].args == ONLY_PUBLIC_KEY


def test_unusable_key_error_shows_the_command_that_creates_one(pairs):
    for config, text in {
        ("RS256", pairs["ES256"][0], 60): "openssl genpkey -algorithm RSA -out",
        ("ES256", pairs["ES512"][0], 60): "openssl genpkey -algorithm EC .*P-256 -out",
        ("RS256", pairs["RS"][1], 60): "the other key of the pair; use pub-key=",
        ("RS256", None, 60, pairs["RS"][0]): "the other key of the pair; use priv-key=",
    }.items():
        with pytest.raises(TlsError, match=text):
            create(*config)


def test_mismatched_key_pair_is_rejected(pairs, tmp_path):
    other = tmp_path / "other.pub"
    key = ec.generate_private_key(ec.SECP256R1()).public_key()
    other.write_bytes(key.public_bytes(PEM, PublicFormat.SubjectPublicKeyInfo))
    with pytest.raises(TlsError, match="does not belong to"):
        create("ES256", pairs["ES256"][0], 60, other)


@pytest.mark.sources_only("replaces a constant")
def test_cache_of_verified_tokens_is_bounded(tokens, monkeypatch):
    monkeypatch.setattr("pyetcd.v3.services.tokens._MAX_VERIFIED", 2)
    for user in "abca":
        assert tokens.identify(sign(CLAIMS | {"username": user})).user == user
    assert len(tokens._verified) == 2


def test_file_with_both_keys_of_a_pair_is_accepted_as_a_secret(pairs, tmp_path):
    secret = b"".join(path.read_bytes() for path in pairs["EdDSA"])
    (tmp_path / "key").write_bytes(secret)
    assert create("HS384", tmp_path / "key", 60).identify(sign(CLAIMS, secret)) == ("alice", 7)


def test_public_key_is_read_in_any_spelling(pairs, tmp_path):
    private, public = pairs["EdDSA"]
    token, pem = jwt.encode(CLAIMS, as_jwk(private, "EdDSA"), "EdDSA"), public.read_bytes()
    for content in (
        pem.replace(b"\n", b"\r\n"),
        pem.replace(b"\n", b"\\n"),
        pem.decode().encode("utf-8-sig"),
        load_pem_public_key(pem).public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH),
    ):
        (tmp_path / "key").write_bytes(content)
        assert create("EdDSA", None, 60, tmp_path / "key").identify(token) == ("alice", 7)
