"""The two CAs in the administrator's folder, and the stages in which they are replaced.

Members and clients have separate CAs, so that a client's certificate is useless on the peer port.

A rotation has three stages. Within each, the machines can be updated in any order, but all of them
must have one stage before any gets the next:

1. TRUSTING: everyone trusts both the old and the new CAs. Clients get new certificates.
2. SWITCHING: the members and the administrator get new certificates.
3. The old CAs are dropped, which ends the rotation.
"""

import secrets
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from typing import Final

from pyetcd.deployment import InitError
from pyetcd.deployment.authority import (
    Certificates,
    KeyPair,
    has_key,
    merged,
    parse_certificates,
    without,
)
from pyetcd.deployment.draft import Draft
from pyetcd.deployment.layout import key_file

TRUSTING: Final = "trusting"
SWITCHING: Final = "switching"

_EXPIRY_WARNING: Final = timedelta(days=90)


class Authority:
    """A CA's files in the administrator's folder. Methods raise InitError or OSError."""

    def __init__(self, draft: Draft, bundle_file: Path, purpose: str) -> None:
        self._draft = draft
        self._purpose = purpose
        # All CAs that are trusted, which may be more than the one with a key
        self.bundle_file = bundle_file
        self._key_file = key_file(bundle_file)
        # The successor during a rotation
        self.next_file = bundle_file.with_name(f"next-{bundle_file.name}")
        self._next_key_file = key_file(self.next_file)
        # Loading an RSA key can take a second.
        self._parse = cache(KeyPair.load)

    @property
    def bundle(self) -> bytes:
        return self._read_bundle(self.bundle_file)

    @property
    def trusted(self) -> Certificates:
        return parse_certificates(self.bundle)

    @property
    def lasting(self) -> Certificates:
        """The CAs that will still be trusted after the current rotation, if there is one."""
        dropped = self._predecessors() if self._draft.state.rotation else []
        return [certificate for certificate in self.trusted if certificate not in dropped]

    def create(self, token: str) -> None:
        self._write_new(token, self.bundle_file)

    def issuer(self, *, for_client: bool = False) -> KeyPair:
        """Return the CA that issues certificates in the current stage."""
        stages = (TRUSTING, SWITCHING) if for_client else (SWITCHING,)
        is_next = self._draft.state.rotation in stages
        found = self._load(self.bundle_file, self._next_key_file if is_next else self._key_file)
        pair = found.extended()
        if pair is not found:
            bundle = merged(self.bundle, pair.certificate_pem)
            self._draft.write(self.bundle_file, without(bundle, [found.certificate]))
        return self._checked(pair, self.bundle_file)

    def review(self) -> None:
        """Report edits of the CA's files that have no effect, and a CA that expires soon."""
        draft = self._draft
        if not draft.state.rotation and self._has_successor():
            draft.note(f"{self.next_file} has no effect until you run pyetcd init rotate.")
        if draft.state.rotation and draft.is_edited(self.next_file):
            raise InitError(
                f"{self.next_file} has been edited since the rotation began; make the edit in"
                f" {self.bundle_file} instead, and delete this file"
            )
        expiry = self.issuer(for_client=True).expiry
        if expiry < datetime.now(UTC) + _EXPIRY_WARNING:
            draft.note(
                f"The CA in {self.bundle_file} expires on {expiry:%F}, and so do its certificates."
                " Put its renewed certificate into that file, and run pyetcd init renew, or"
                " replace the CA with pyetcd init rotate."
            )

    def trust_successor(self) -> None:
        """Add the successor to the bundle. It is created unless the user has provided one."""
        draft, old = self._draft, self.issuer()
        if not self._has_successor():
            if not old.is_generated_authority:
                raise InitError(
                    f"pyetcd init did not create the CA in {self.bundle_file}, so it cannot choose"
                    f" the next one; put that in {self.next_file} and {self._next_key_file}, or"
                    " copy the current certificate and key there to keep them"
                )
            self._write_new(f"pyetcd-{secrets.token_hex(8)}", self.next_file)
        for path in (self.next_file, self._next_key_file):
            if draft.read(path) is None:
                raise InitError(f"{path} is missing; the next CA needs a certificate and a key")
        self._checked(self._load(self.next_file, self._next_key_file), self.next_file)
        draft.generate(self.next_file, draft.require(self.next_file))
        draft.write(self.bundle_file, merged(self.bundle, self._read_bundle(self.next_file)))
        dropped = self._predecessors()
        if old.is_trusted_by(
            [certificate for certificate in self.trusted if certificate not in dropped]
        ):
            draft.note(
                f"The old certificates stay valid after this rotation, because {self.bundle_file}"
                " keeps their CA or a CA above it. To lock them out, the next CA must be another"
                " one, and the file must not have a root that both share."
            )
        if dropped and not old.is_generated_authority:
            names = " and ".join(certificate.subject.rfc4514_string() for certificate in dropped)
            draft.note(
                f"Finishing the rotation removes {names} from {self.bundle_file}, and replaces"
                f" {self._key_file}. Copy them first if you still need them."
            )

    def drop_predecessor(self) -> KeyPair:
        """Replace the old CA with its successor, and return it."""
        old = self._load(self.bundle_file, self._key_file)
        self._draft.write(self.bundle_file, without(self.bundle, self._predecessors()))
        self._draft.write(self._key_file, self._draft.require(self._next_key_file))
        self._draft.write(self._next_key_file, None)
        self._draft.generate(self.next_file, None)
        return old

    def _predecessors(self) -> Certificates:
        """Return the certificates of the old CA and its issuers, unless the successor has them."""
        keys = (self._key_file, self._next_key_file)
        old, new = (self._load(self.bundle_file, path) for path in keys)
        return [
            certificate
            for certificate in self.trusted
            if certificate not in new.chain
            and (
                has_key(certificate, old.key)
                or certificate.subject in [ca.subject for ca in old.issuers]
            )
        ]

    def _has_successor(self) -> bool:
        paths = (self.next_file, self._next_key_file)
        return any(self._draft.read(path) is not None for path in paths)

    def _write_new(self, token: str, certificate_file: Path) -> None:
        pair = KeyPair.new_authority(f"{token} {self._purpose} CA")
        self._draft.write(key_file(certificate_file), pair.key_pem)
        self._draft.write(certificate_file, pair.certificate_pem)

    def _read_bundle(self, path: Path) -> bytes:
        content = self._draft.require(path)
        if b"\0" in content:
            raise InitError(f"{path} is binary or in UTF-16; save it as PEM in UTF-8")
        if b"PRIVATE KEY-----" in content:
            raise InitError(
                f"{path} has a private key, which would be copied to other folders; keep that only"
                f" in {key_file(path)}"
            )
        return content

    def _load(self, certificate_file: Path, key: Path) -> KeyPair:
        try:
            return self._parse(self._read_bundle(certificate_file), self._draft.require(key))
        except ValueError as error:
            raise InitError(
                f"cannot use {certificate_file} with {key}: {error}; correct the files, or restore"
                " both from your backup"
            ) from None

    def _checked(self, pair: KeyPair, certificate_file: Path) -> KeyPair:
        try:
            pair.check_authority()
        except ValueError as error:
            raise InitError(f"cannot use {certificate_file}: {error}; replace that CA") from None
        return pair
