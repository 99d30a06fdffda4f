"""Formats the diffs printed by `diff`, `history --diff` and previews of bulk changes."""

from collections.abc import Iterator
from difflib import unified_diff
from typing import Final

from pyetcd.ctl.terminal import Color, colored
from pyetcd.ctl.v3.formats import with_line_breaks
from pyetcd.ctl.v3.output import text
from pyetcd.protocol.messages.kv import KeyValue

_COLORS: Final[dict[str, Color]] = {"-": "red", "+": "green", "@": "cyan"}


def value_diff(
    before: KeyValue | None, after: KeyValue | None, *, as_hex: bool, splits_json: bool = True
) -> Iterator[str]:
    """Yield the lines of a unified diff between two values. None stands for a missing key.

    If `splits_json` is true, single-line JSON is compared field by field. The lines may be in
    colour, so print them only to the standard output.
    """
    if before and after and before.value == after.value:
        if before.lease != after.lease:
            yield "  only its lease has changed"
        return
    values = [None if kv is None else text(kv.value, as_hex) for kv in (before, after)]
    split = (
        [value and (with_line_breaks(value) or value) for value in values]
        if splits_json
        else values
    )
    if split[0] != split[1]:
        values = split
    old, new = ([] if value is None else value.splitlines() or [""] for value in values)
    if old == new:
        yield "  only its line ends have changed"
    # Skip the file headers and the first hunk header.
    for line in [*unified_diff(old, new, lineterm="")][3:]:
        yield colored(line, _COLORS.get(line[0]))
