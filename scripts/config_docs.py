"""Write the manual's references of flags, commands and metrics.

Each page begins with a hand-written introduction, which is kept.
"""

import sys
from pathlib import Path

import click

from scripts.references import commands, flags, metrics

REFERENCE = Path(__file__).parents[1] / "docs" / "reference"
PAGES = {"configuration.md": flags, "commands.md": commands, "metrics.md": metrics}
MARKER = "<!-- `make docs` generates the rest of this page from the code. -->\n"


@click.command(help=__doc__)
@click.option("--check", is_flag=True, help="Write nothing; fail if a page is outdated.")
def main(check: bool) -> None:
    for name, generator in PAGES.items():
        page = REFERENCE / name
        current = page.read_text(encoding="utf-8")
        introduction = current[: current.index(MARKER)]
        text = introduction + MARKER + "".join(f"\n{block}\n" for block in generator.blocks())
        if text != current and check:
            sys.exit(f"{page} is outdated: run make docs")
        elif text != current:
            page.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
