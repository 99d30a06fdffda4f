"""Every pair of small edits to a text, for the merges of `pyetcdctl edit` and of the web UI."""

from itertools import product

LINES = "abc"


def _edits(author: str) -> list[str]:
    """Keep, delete, replace or follow each line. A new line starts with the old one's letter."""
    choices = [(f"{old}\n", "", f"{old}={author}\n", f"{old}\n{old}>{author}\n") for old in LINES]
    return [*map("".join, product(*choices))]


CASES = [*product(_edits("")[:1], _edits("mine"), _edits("theirs"))]


def check_merge(base: str, mine: str, theirs: str, merged: str, is_clean: bool) -> None:
    old, own, other = ({*text.split()} for text in (base, mine, theirs))
    added, case = (own | other) - old, (mine, theirs, merged)
    if is_clean:
        assert sorted(merged.split()) == sorted(added | (own & other)), case
        assert len({line[:2] for line in added}) == len(added), case
    else:
        touched = [[ord(line[0]) for line in side ^ old] for side in (own, other)]
        assert any(abs(first - second) <= 1 for first, second in product(*touched)), case
        assert own - old <= {*merged.split()}, case
