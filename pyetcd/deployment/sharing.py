"""Keeps the secrets in the administrator's folder private and current while a team shares it."""

import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from pyetcd.base.system import probe
from pyetcd.client import client_folder
from pyetcd.deployment import InitError
from pyetcd.deployment.draft import Draft
from pyetcd.deployment.layout import (
    GENERATED,
    GITIGNORE,
    LEDGER,
    LOCAL_LEDGER,
    RECORD,
    ROOT_PASSWORD,
    SECRET_SETTINGS,
)

_SECRETS: Final = ("*-key.pem", ROOT_PASSWORD, SECRET_SETTINGS)
_IGNORED: Final = (
    *_SECRETS,
    # Copies of the secrets, as people, editors and interrupted commands leave them
    *(f"*{pattern.lstrip('*')}?*" for pattern in _SECRETS),
    ".journal",
    ".*.new",
    # What belongs to only one copy of the folder
    client_folder.CERTIFICATE,
    RECORD,
    LOCAL_LEDGER,
    GENERATED,
)


def configure_git(draft: Draft, admin: Path) -> None:
    """Make git merge the ledger, and ignore each secret unless the user has negated its pattern."""
    for name, lines in ((GITIGNORE, _IGNORED), (".gitattributes", [f"{LEDGER} merge=union"])):
        text = draft.text(admin / name)
        known = [line.removeprefix("!") for line in text.splitlines()]
        if missing := "".join(f"{line}\n" for line in lines if line not in known):
            draft.write(admin / name, (text + missing).encode())


def protect_secrets(draft: Draft, admin: Path) -> None:
    """Make the secrets private again after a copy or a checkout has lost their modes."""
    paths = [path for pattern in _SECRETS for path in sorted(probe.matching(admin, pattern))]
    exposed = [] if sys.platform == "win32" else [*filter(_is_exposed, paths)]
    if not exposed:
        return
    with suppress(OSError):  # The files may belong to another user.
        for path in (*exposed, admin):
            path.chmod(path.stat().st_mode & 0o700)
    problem = f"access {', '.join(path.name for path in exposed)} in {admin}"
    if any(map(_is_exposed, exposed)):
        draft.note(f"Warning: other users can {problem}; move them to a private folder of yours.")
    else:
        draft.note(f"Warning: other users could {problem}, so these files are now private.")


def check_secrets(draft: Draft, admin: Path) -> None:
    """Raise InitError if another administrator has changed a secret that git does not carry."""
    for path in (admin / ROOT_PASSWORD, admin / SECRET_SETTINGS):
        if draft.is_stale(path):
            raise InitError(
                f"{path} is outdated, because another copy of this folder has changed it; get the"
                " file from that copy, or put the current secrets in it"
            )
        if draft.read(path) is not None or draft.was_generated(path):
            draft.record(path, draft.require(path))
    draft.state.has_secret_settings = bool(draft.read(admin / SECRET_SETTINGS))


def _is_exposed(path: Path) -> bool:
    return probe.exists(path) and bool(path.stat().st_mode & 0o077)
