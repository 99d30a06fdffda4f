"""Tells generated files from edited ones where no digest is recorded.

Old machines have no digests, and the administrator's folder may lack them too, or may have been
replaced with another copy.
"""

import re
from contextlib import suppress
from pathlib import Path
from statistics import mode
from typing import Final

from pyetcd.client import client_folder
from pyetcd.deployment import InitError, settings
from pyetcd.deployment.authority import KeyPair, parse_certificates, without
from pyetcd.deployment.draft import Draft, digest
from pyetcd.deployment.layout import (
    CERTIFIED_BY,
    GENERATED_SETTINGS,
    IDENTITY,
    ROOT_PASSWORD,
    SCRIPT,
    SETTINGS,
    SHARED_SETTINGS,
    UNIT,
    key_file,
)
from pyetcd.deployment.machines import endpoints

# The units and the install scripts that those releases wrote
_DIGESTS: Final = (
    "044abd54a96fadc85675c2262089d94b353dbca701cde727fdfae5ef86c0949a",
    "1cd92ba85405233d860e1b436bb8da3625ac15b889ace666b30628f7803ee5c4",
    "43c699c234dff67f5bc2d2a41df6a24ac17579773ab8fd703e1191ecc85618ef",
    "baa860def1823d94b6e4690d0eb820bda40f54afa20cef75582a3720e6b9b606",
    "c0159ebcd7bad88babe64bf6bd0270e9319ad2a16d8192455bd1eaf7af31340e",
)


def find_identity(draft: Draft, members: list[Path], peer_ca: KeyPair) -> str:
    """Return the name by which the machines know the cluster, even if its CA has been replaced."""
    texts = [(draft.read(folder / IDENTITY) or b"").decode(errors="replace") for folder in members]
    found = re.findall(rf"{CERTIFIED_BY}(.*\S)", "\n".join(texts))
    return mode(found) if found else peer_ca.certificate.subject.rfc4514_string()


def record_files(draft: Draft, admin: Path, members: list[Path], clients: list[Path]) -> None:
    """Mark the unedited files in folders without a record as generated, except for key pairs."""
    folders = [folder for folder in (admin, *members, *clients) if not draft.has_record(folder)]
    paths = [path for folder in folders for path in draft.files_in(folder) if draft.is_edited(path)]
    sources = [admin / SHARED_SETTINGS, *(member_folder / SETTINGS for member_folder in members)]
    lists = _endpoint_lists(draft, sources) if paths else []
    for path in paths:
        content, copy = draft.require(path), draft.read(path.with_name(GENERATED_SETTINGS))
        if path.name == client_folder.ENDPOINTS:
            is_generated = sorted(content.removesuffix(b"\n").split(b",")) in lists
        elif path.parent == admin:
            is_generated = False
        elif path.name in (SETTINGS, GENERATED_SETTINGS):
            is_generated = content == copy
        elif path.name == ROOT_PASSWORD:
            # With a copy of the settings, nothing tells an edit from an earlier password.
            is_generated = copy is not None or content == draft.read(admin / path.name)
        elif path.name in (client_folder.CA, "peer-ca.pem"):
            is_generated = content == draft.read(admin / path.name) or _is_first_ca(draft, path)
        else:
            is_generated = path.name in (UNIT, SCRIPT) and digest(content) in _DIGESTS
        if is_generated:
            draft.record_own(path, content)


def record_certificates(
    draft: Draft, admin: Path, members: list[Path], users: dict[Path, str]
) -> None:
    """Mark the certificates and keys as generated that `pyetcd init` has issued without a record.

    That also happens if the administrator's folder is restored from an older backup. `users` has
    the common name for each client's folder.
    """
    names = {folder / client_folder.CERTIFICATE: "root" for folder in (admin, *members)}
    names |= {folder / client_folder.CERTIFICATE: user for folder, user in users.items()}
    names |= {
        member_folder / file: member_folder.name
        for member_folder in members
        for file in ("server.pem", "peer.pem")
    }
    for path, name in names.items():
        if draft.is_edited(path) and (pair := _load(draft, path)):
            contents = {path: pair.certificate_pem, key_file(path): pair.key_pem}
            is_verbatim = all(
                draft.read(file_path) == content for file_path, content in contents.items()
            )
            if is_verbatim and pair.looks_issued and pair.name == name:
                for file_path, content in contents.items():
                    draft.record_own(file_path, content)


def _endpoint_lists(draft: Draft, paths: list[Path]) -> list[list[bytes]]:
    """Return the sorted endpoints of each member list, since some of the files may be outdated."""
    lists = []
    for path in paths:
        with suppress(InitError):
            machines = settings.parse_member_list(settings.parse(draft.require(path), path), path)
            lists.append(sorted(endpoints(machines).encode().split(b",")))
    return lists


def _is_first_ca(draft: Draft, path: Path) -> bool:
    """Return whether a file has nothing but the CA that issued the certificate next to it."""
    issued = client_folder.CERTIFICATE if path.name == client_folder.CA else "peer.pem"
    content, pair = draft.require(path), _load(draft, path.with_name(issued))
    try:
        first = parse_certificates(content)[:1]
    except ValueError:
        return False
    is_issuer = pair is not None and pair.looks_issued and pair.is_trusted_by(first)
    return is_issuer and not without(content, first)


def _load(draft: Draft, path: Path) -> KeyPair | None:
    try:
        return KeyPair.load(draft.read(path) or b"", draft.read(key_file(path)) or b"")
    except ValueError:
        return None
