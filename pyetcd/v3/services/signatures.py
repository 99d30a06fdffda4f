"""Signs and verifies tokens with the keys given in `--auth-token`.

The HMAC algorithms (HS256 and so on) use a secret that all members share. All other algorithms use
a key pair. A member that has only the public key accepts tokens but cannot issue them.
"""

import logging
from base64 import urlsafe_b64decode
from pathlib import Path
from typing import Any, Final

import jwt
from cryptography import x509

from pyetcd.base.certificates.contexts import TlsError
from pyetcd.base.certificates.pem import read_blocks
from pyetcd.config import JwtConfig

log = logging.getLogger(__name__)

# RFC 7518 requires a secret at least as long as the hash, which is 32 bytes for HS256.
MIN_SECRET_BYTES: Final = 32
# The bytes that count as blank in a key file. They are what a script may leave in the file when it
# writes an unset variable: whitespace, quotes or, on Windows, a byte order mark.
_BLANK: Final = b"\xef\xbb\xbf\xff\xfe\0\t\n\v\f\r \"'"
# PEM markers that identify a public key or a certificate, which must not be used as a secret
_PUBLIC: Final = (b"PUBLIC KEY-----", b"-----BEGIN CERTIFICATE")
# What PyJWT validates. As in etcd, claims such as `aud` and `iat` are ignored. It cannot check the
# signature, because it rejects some secrets that etcd accepts. The caller checks `exp` on each use.
_VALIDATION: Final[Any] = {
    "verify_signature": False,
    "verify_nbf": True,
    "require": ["username", "revision", "exp"],
}


class Signatures:
    def __init__(self, config: JwtConfig) -> None:
        """Load the keys. Raises TlsError if a key is invalid, and OSError if it is unreadable."""
        self._algorithm = jwt.get_algorithm_by_name(config.algorithm)
        # The signing key, or None if this member can only verify tokens
        self._private: Any = None
        self._public: Any = None
        if config.key_file is not None:
            self._private = self._public = self._read("priv-key", config.key_file, config)
            if not config.has_secret:
                self._public = self._private.public_key()
        if config.public_key_file is not None:
            public = self._read("pub-key", config.public_key_file, config)
            if self._private is not None and self._public != public:
                raise TlsError(
                    f"--auth-token: pub-key={config.public_key_file} does not belong to"
                    f" priv-key={config.key_file}; omit pub-key"
                )
            self._public = public

    @property
    def can_sign(self) -> bool:
        return self._private is not None

    def warn_if_short(self) -> None:
        """Log a warning if the secret is short enough to be brute-forced."""
        secret = self._private
        if isinstance(secret, bytes) and len(secret.strip(_BLANK)) < MIN_SECRET_BYTES:
            log.warning(
                "the secret of --auth-token has %d characters; anyone who guesses it can forge"
                " tokens for any user; give all members a longer one, for example from openssl"
                " rand -hex 32",
                len(secret.strip(_BLANK)),
            )

    def sign(self, content: bytes) -> bytes:
        return self._algorithm.sign(content, self._private)

    def claims_of(self, token: str) -> dict[str, Any] | None:
        """Return a token's claims, or None if it is forged, malformed or not valid yet."""
        content, _, signature = token.rpartition(".")
        try:
            decoded = urlsafe_b64decode(signature + "==")
            if self._algorithm.verify(content.encode(), self._public, decoded):
                return jwt.decode(f"{content}.", options=_VALIDATION)
        except ValueError, TypeError, OverflowError, jwt.InvalidTokenError:
            pass
        return None

    def _read(self, option: str, path: Path, config: JwtConfig) -> Any:
        flag = f"--auth-token: {option}={path}"
        content: Any = path.read_bytes()
        if not content.strip(_BLANK):
            raise TlsError(
                f"{flag}: the file is blank, so anyone could forge tokens; write a secret to it:"
                f" openssl rand -hex 32 >{path}"
            )
        if config.has_secret:
            if any(kind in content for kind in _PUBLIC) and b"PRIVATE KEY-----" not in content:
                raise TlsError(
                    f"{flag}: the file is not secret, so anyone who has it could forge tokens; set"
                    " sign-method to match its key pair, or use a file with a secret: openssl rand"
                    " -hex 32 >jwt.secret"
                )
            return content  # Keep any trailing newline, as etcd does.
        content = b"".join(read_blocks(content)) or content
        try:
            if b"-----BEGIN CERTIFICATE" in content:
                content = x509.load_pem_x509_certificate(content).public_key()
            key = self._algorithm.prepare_key(content)
        except (ValueError, TypeError, jwt.InvalidKeyError) as error:
            raise TlsError(
                f"{flag}: no key for sign-method={config.algorithm} in PEM format, saved as UTF-8"
                f" without a passphrase ({_reason(error)}); {_recipe(config.algorithm)}"
            ) from None
        if hasattr(key, "private_bytes") != (option == "priv-key"):
            other = "pub-key" if option == "priv-key" else "priv-key"
            raise TlsError(f"{flag}: the file has the other key of the pair; use {other}={path}")
        return key


def _recipe(algorithm: str) -> str:
    """Return the openssl command that generates a private key for `algorithm`."""
    kinds = {
        "ES256": "EC -pkeyopt ec_paramgen_curve:P-256",
        "ES384": "EC -pkeyopt ec_paramgen_curve:P-384",
        "ES512": "EC -pkeyopt ec_paramgen_curve:P-521",
        "EdDSA": "ED25519",
    }
    return f"openssl genpkey -algorithm {kinds.get(algorithm, 'RSA')} -out jwt.pem"


def _reason(error: Exception) -> str:
    text = str(error).partition("\n")[0]
    _, _, kind = text.partition(", got: ")  # Only present if the key has the wrong type
    return (f"it has an {kind}" if kind else text).partition(". ")[0]
