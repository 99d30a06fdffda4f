"""Resolves the merge conflicts that git leaves in the files that the commands maintain."""

import json
import re
from pathlib import Path
from typing import Any, Final

from pyetcd.deployment import InitError, git
from pyetcd.deployment.layout import (
    BALANCER_LIST,
    CLIENT_LIST,
    CRL,
    LEDGER,
    PEER_CRL,
    PENDING_GRANTS,
    PROXY_LIST,
    STATE,
)

_LISTS: Final = (LEDGER, CLIENT_LIST, PROXY_LIST, BALANCER_LIST)
RESOLVABLE: Final = (STATE, PENDING_GRANTS, CRL, PEER_CRL, *_LISTS)

_CONFLICT: Final = re.compile(
    rb"^<{7} [^\n]*\n(.*?)(?:^\|{7} .*?)?^={7}\n(.*?)^>{7} [^\n]*\n?", re.DOTALL | re.MULTILINE
)
# The stages of git's index
_BASE, _OURS, _THEIRS = ":1", ":2", ":3"


def has_conflict(content: bytes) -> bool:
    return _CONFLICT.search(content) is not None


def unresolved(path: Path) -> InitError:
    return InitError(
        f"{path} has a merge conflict; edit the lines between <<<<<<< and >>>>>>>, or undo the"
        " merge and repeat your change after git pull"
    )


def resolve(path: Path, content: bytes) -> bytes:
    """Return one of the `RESOLVABLE` files with the changes of both sides. Raises InitError."""
    ours, theirs = (_CONFLICT.sub(side, content) for side in (rb"\1", rb"\2"))
    # After `git add`, only the markers remain, which do not show what either side has deleted.
    stages = git.versions(path, [_BASE, _OURS, _THEIRS])
    base = stages.get(_BASE, b"")
    if path.name in _LISTS:
        lines = _merge(base.splitlines(), ours.splitlines(), theirs.splitlines())
        return b"".join(line + b"\n" for line in lines)
    ours, theirs = stages.get(_OURS, ours), stages.get(_THEIRS, theirs)
    if path.name in (CRL, PEER_CRL):
        return ours + theirs
    try:
        merged = _merge(*(json.loads(version or "{}") for version in (base, ours, theirs)))
    except ValueError:
        raise unresolved(path) from None
    return f"{json.dumps(merged, indent=1)}\n".encode()


def _merge(base: Any, ours: Any, theirs: Any) -> Any:
    """Merge two versions of a JSON value. None stands for a missing one, and lists are sets."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        merged = {
            key: _merge((base or {}).get(key), ours.get(key), theirs.get(key))
            for key in ours | theirs
        }
        return {key: value for key, value in merged.items() if value is not None}
    if isinstance(ours, list) and isinstance(theirs, list):
        kept = [item for item in ours if item in theirs or item not in (base or ())]
        return kept + [item for item in theirs if item not in ours and item not in (base or ())]
    if base in (ours, theirs):
        return theirs if ours == base else ours
    return theirs or ours
