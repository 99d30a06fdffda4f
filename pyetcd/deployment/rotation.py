"""The two CAs in the administrator's folder, and the stages in which they are replaced.

Members and clients have separate CAs, so that a client's certificate is useless on the peer port.

A rotation has three stages. Within each, the machines can be updated in any order, but all of them
must have one stage before any gets the next:

1. TRUSTING: everyone trusts both the old and the new CAs. Clients get new certificates.
2. SWITCHING: the members and the administrator get new certificates.
3. The old CAs are dropped, which ends the rotation.
"""

import secrets
from pathlib import Path
from typing import Final

from pyetcd.deployment import InitError
from pyetcd.deployment.authority import KeyPair, replace_in_bundle
from pyetcd.deployment.draft import Draft

TRUSTING: Final = "trusting"
SWITCHING: Final = "switching"


class Authority:
    """A CA's files in the administrator's folder. Methods raise InitError or OSError."""

    def __init__(self, draft: Draft, admin: Path, name: str, purpose: str) -> None:
        self._draft = draft
        self._purpose = purpose
        # All CAs that are trusted, which may be more than the one with a key
        self.bundle_file = admin / f"{name}.pem"
        self._key_file = admin / f"{name}-key.pem"
        # The successor during a rotation
        self.next_file = admin / f"next-{name}.pem"
        self._next_key_file = admin / f"next-{name}-key.pem"

    @property
    def bundle(self) -> bytes:
        return self._draft.require(self.bundle_file)

    @property
    def has_successor(self) -> bool:
        return self._draft.read(self._next_key_file) is not None

    def create(self, token: str) -> None:
        self._write_new(token, self.bundle_file, self._key_file)

    def issuer(self, *, for_client: bool = False) -> KeyPair:
        """Return the CA that issues certificates in the current stage."""
        stages = (TRUSTING, SWITCHING) if for_client else (SWITCHING,)
        is_next = self._draft.state.rotation in stages and self.has_successor
        key_file = self._next_key_file if is_next else self._key_file
        found = self._load(self.bundle_file, key_file)
        pair = found.extended()
        self._replace(found, pair)
        return self._checked(pair, self.bundle_file)

    def trust_successor(self) -> None:
        """Add the successor to the bundle. It is created unless the user has provided one."""
        if not self.has_successor and self._draft.read(self.next_file) is None:
            token = f"pyetcd-{secrets.token_hex(8)}"
            self._write_new(token, self.next_file, self._next_key_file)
        successor = self._checked(self._load(self.next_file, self._next_key_file), self.next_file)
        self._replace(None, successor)

    def drop_predecessor(self) -> None:
        """Replace the old CA with its successor. This also completes an interrupted attempt."""
        if self.has_successor:
            successor = self.issuer()
            try:
                old = KeyPair.load(self.bundle, self._draft.require(self._key_file))
            except ValueError:
                old = None  # It has left the bundle already.
            self._replace(old, successor)
            self._draft.write(self._key_file, self._draft.require(self._next_key_file))
        self._draft.write(self._next_key_file, None)
        self._draft.write(self.next_file, None)

    def _replace(self, old: KeyPair | None, new: KeyPair) -> None:
        bundle = replace_in_bundle(self.bundle, old.chain if old else [], new.chain)
        self._draft.write(self.bundle_file, bundle)

    def _write_new(self, token: str, certificate_file: Path, key_file: Path) -> None:
        pair = KeyPair.new_authority(f"{token} {self._purpose} CA")
        self._draft.write(key_file, pair.key_pem)
        self._draft.write(certificate_file, pair.certificate_pem)

    def _load(self, certificate_file: Path, key_file: Path) -> KeyPair:
        try:
            return KeyPair.load(*map(self._draft.require, (certificate_file, key_file)))
        except ValueError as error:
            raise InitError(
                f"cannot use {certificate_file} with {key_file}: {error}; correct the files, or"
                " restore both from your backup"
            ) from None

    def _checked(self, pair: KeyPair, certificate_file: Path) -> KeyPair:
        try:
            pair.check_authority()
        except ValueError as error:
            raise InitError(f"cannot use {certificate_file}: {error}; replace that CA") from None
        return pair
