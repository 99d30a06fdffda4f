"""Refill the paragraphs of the hand-written Markdown to 100 columns, or with `--check`, list them.

Stock formatters also rewrite tables and indented examples, which the tests read and run.
"""

import re
import subprocess
import sys
import textwrap
from itertools import pairwise
from pathlib import Path
from typing import Final

from markdown_it import MarkdownIt

WIDTH: Final = 100
# The rest of a page after this text is generated.
_GENERATED: Final = "<!-- `make docs` generates"
# The indentation and the list or quote markers before a paragraph's first word
_MARKERS: Final = re.compile(r"(?: *(?:[-*+] |\d+[.)] |> ))* *")
# Links and code stay on one line, so that they can be searched for.
_UNBROKEN: Final = re.compile(r"(`+).*?\1|!?\[[^\]]*\]\([^)]*\)")
# A space before a word that would start another block if it began a line
_BEFORE_BLOCK: Final = re.compile(r" (?=[#>|<:=]|~~~|```|(?:[-+*_]+|\d+[.)])(?: |$))")
_GLUE: Final = "\0"

_parser: Final = MarkdownIt().enable("table")


def refill(page: str) -> str:
    """Return a page with its paragraphs refilled. Raises ValueError if it would look different."""
    written, marker, generated = page.partition(_GENERATED)
    lines, tokens = written.split("\n"), _parser.parse(written)
    for opening, inline in reversed([*pairwise(tokens)]):
        has_hard_break = any(child.type == "hardbreak" for child in inline.children or ())
        if opening.type == "paragraph_open" and opening.map and not has_hard_break:
            start, end = opening.map
            lines[start:end] = _fill(lines[start], inline.content)
    refilled = "\n".join(lines)
    if _parser.render(refilled).split() != _parser.render(written).split():
        raise ValueError("refilling would change how the page looks")
    return refilled + marker + generated


def _fill(first_line: str, text: str) -> list[str]:
    markers = _MARKERS.match(first_line)
    assert markers is not None, "the pattern matches an empty string"
    words = " ".join(map(str.strip, text.split("\n")))
    words = _UNBROKEN.sub(lambda found: found[0].replace(" ", _GLUE), words)
    filled = textwrap.wrap(
        _BEFORE_BLOCK.sub(_GLUE, words),
        WIDTH,
        initial_indent=markers[0],
        subsequent_indent=re.sub(r"[^>]", " ", markers[0]),
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [line.replace(_GLUE, " ") for line in filled]


def main(root: Path, *, check: bool) -> int:
    """Refill or check the pages that git knows, and return the exit status."""
    if not (root / ".git").exists():
        return 0
    listed = subprocess.check_output(["git", "ls-files", "-z", "*.md"], cwd=root, text=True)
    problems: list[str] = []
    for name in filter(None, listed.split("\0")):
        if not (path := root / name).exists():
            continue
        page = path.read_text("utf-8")
        try:
            refilled = refill(page)
        except ValueError as error:
            problems.append(f"{name}:1: {error}")
            continue
        if refilled != page and check:
            problems.append(f"{name}:1: paragraphs are not filled to {WIDTH} columns; run make fix")
        elif refilled != page:
            path.write_text(refilled, "utf-8")
    print("\n".join(problems), end="\n" if problems else "")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(Path(__file__).parent.parent, check="--check" in sys.argv[1:]))
