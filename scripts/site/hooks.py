"""Adapts the manual to the site: adds the repository's files, and tunes search.

The manual links to source files and to pages such as the README with relative paths, so that it is
readable as plain Markdown. The site gets a copy of each such file below `repository/`.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
DOCS = ROOT / "docs"
COPIES = "repository/"
LINK = re.compile(r"(?<=\]\()(?!\w+:)[^)#\s]+")
FLAG_TABLE = re.compile(r"^\| Flag \|.*\n.*\n((?:\|.*\n)+)", re.MULTILINE)


def on_files(files: Files, config: MkDocsConfig) -> Files:
    for path in linked_files():
        files.append(File.generated(config, uri_of(path), content=page_for(path)))
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Point the links of a page to their targets in the site, and give each flag a section."""
    uri = page.file.src_uri
    source = ROOT / uri.removeprefix(COPIES) if uri.startswith(COPIES) else DOCS / uri
    if not source.exists():
        return markdown

    def relocate(link: re.Match[str]) -> str:
        return os.path.relpath(uri_of((source.parent / link[0]).resolve()), Path(uri).parent)

    return FLAG_TABLE.sub(flag_sections, LINK.sub(relocate, markdown))


def flag_sections(table: re.Match[str]) -> str:
    """Turn a table of flags into sections, which have anchors, are searchable and fit a phone."""
    sections = []
    for row in table[1].splitlines():
        names, *default, description = (cell.strip() for cell in row.strip("|").split("|"))
        for name in re.findall(r"`--[^`]+`", names):
            sections += [f"### {name}", description[0].upper() + description[1:]]
            sections += [f"Short form: {flag}" for flag in re.findall(r"`-\w`", names)]
            sections += [f"Default: {value}" for value in default if value]
    return "\n\n".join(sections) + "\n"


def on_page_content(html: str, page: Page, **_: object) -> str:
    """Rank the errors and the metrics higher, since the search penalizes their long tables."""
    if page.file.src_uri in ("reference/errors.md", "reference/metrics.md"):
        page.meta["search"] = {"boost": 3}
    return html


def on_post_build(config: MkDocsConfig) -> None:
    """Add search.js to the theme's search worker, which has no setting for rewriting queries."""
    (worker,) = Path(config.site_dir).glob("assets/javascripts/workers/search.*.min.js")
    worker.write_text(f"{{\n{(HERE / 'search.js').read_text()}}}\n{worker.read_text()}")


def linked_files() -> Iterator[Path]:
    """Yield the files outside `docs` that the manual links to, directly or through other pages."""
    pages = [*DOCS.rglob("*.md")]
    seen = set(pages)
    for page in pages:
        for link in LINK.findall(page.read_text()):
            target = (page.parent / link).resolve()
            if target not in seen and target.is_file() and not target.is_relative_to(DOCS):
                seen.add(target)
                pages += [target] if target.suffix == ".md" else []
                yield target


def uri_of(path: Path) -> str:
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    return f"{COPIES}{path.relative_to(ROOT).as_posix().removesuffix('.md')}.md"


def page_for(path: Path) -> str:
    if path.suffix == ".md":
        return path.read_text()
    code = f"````{path.suffix[1:] or 'text'}\n{path.read_text()}````\n"
    return f"---\nsearch:\n  exclude: true\n---\n# `{path.relative_to(ROOT)}`\n\n{code}"
