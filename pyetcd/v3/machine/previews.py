"""Short parts of values, which let the web UI list keys and changes whatever their size."""

from typing import Final

from pyetcd.protocol.messages.browse import Preview
from pyetcd.v3.store.keys import common_prefix
from pyetcd.v3.store.version import Version

# The maximum length of a preview. `ui/static/keys/preview.js` has the same one.
PREVIEW_BYTES: Final = 120
# How much of two values is searched for their first difference
_COMPARED_BYTES: Final = 8192


def preview(value: bytes, offset: int = 0) -> Preview:
    return Preview(value[offset : offset + PREVIEW_BYTES], offset, len(value))


def preview_change(
    version: Version, compact_revision: int
) -> tuple[Preview | None, Preview | None]:
    """Return previews of the old and the new value, around their first difference.

    A side is None if the key did not exist, or if that value has been compacted.
    """
    old = version.at(version.mod_revision - 1) if version.mod_revision > compact_revision else None
    if version.is_deletion:
        return None if old is None else preview(old.value), None
    if old is None:
        return None, preview(version.value)
    same = len(common_prefix(old.value[:_COMPARED_BYTES], version.value[:_COMPARED_BYTES]))
    is_found = same < _COMPARED_BYTES and old.value[: same + 1] != version.value[: same + 1]
    offset = max(0, same - PREVIEW_BYTES // 2) if is_found else 0
    return preview(old.value, offset), preview(version.value, offset)
