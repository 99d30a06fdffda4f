"""Adds the Python reference to the site, and links the manual to it.

The manual links a name to the source file that defines it, as in [`Client.put`](../path.py), which
also works in plain Markdown. If the reference describes that name, the site links there instead.
"""

import os
import re
from collections import defaultdict
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

from griffe import Alias, ExprName, Object
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[2]
# Each page's title, and the modules whose public names it describes
PAGES = {
    "api/client.md": ("Python client API", ["pyetcd.client"]),
    "api/client-v2.md": ("v2 client API", ["pyetcd.client.v2"]),
    "api/testing.md": ("Test fixtures API", ["pyetcd.pytest_plugin", "pyetcd.testing"]),
    "api/raft.md": ("Raft library API", ["raft", "raft.objects", "raft.testing"]),
}
# Classes that users reach only through attributes, such as `client.auth`
UNEXPORTED = {"pyetcd.client.v2": ["members.Members", "auth.Auth"]}
SOURCE_LINK = re.compile(r"\[`(?P<name>[\w.]+)(?:\(\))?`\]\((?P<file>[\w./]+\.py)\)")

# The identifiers of the entries, by the file that defines them and their own name. Several classes
# can inherit one method.
_entries: defaultdict[tuple[Path, str], list[str]] = defaultdict(list)


def on_files(files: Files, config: MkDocsConfig) -> Files:
    handler = config.plugins["mkdocstrings"].get_handler("python")
    _entries.clear()
    shown: set[str] = set()
    for uri, (title, modules) in PAGES.items():
        # Otherwise, the many short entries would push the manual out of the search results.
        lines = [f"---\nsearch:\n  boost: 0.2\n---\n# {title}"]
        for module in modules:
            lines.append(f"## `{module}`")
            # Both clients export the same exceptions, but an object can have only one entry.
            for identifier in (name for name in exported(module) if name not in shown):
                shown.add(identifier)
                lines.append(f"::: {identifier}")
                prepare(handler.collect(identifier, handler.get_options({})))
        files.append(File.generated(config, uri, content="\n\n".join(lines)))
    return files


def exported(name: str) -> Iterator[str]:
    """Yield the full names of the classes and functions that a module exports."""
    module = import_module(name)
    fixtures = [
        attribute
        for attribute, value in vars(module).items()
        if hasattr(value, "_fixture_function")
    ]
    for attribute in fixtures or module.__all__:
        # Some names are imported lazily, so only the object itself knows where it is defined.
        value = getattr(module, attribute)
        if getattr(value, "__name__", "") == attribute:
            yield f"{import_module(value.__module__).__name__}.{attribute}"
    yield from (f"{name}.{member}" for member in UNEXPORTED.get(name, []))


def prepare(described: Object | Alias) -> None:
    """Record the entries of an object and its members, and show the values of their defaults."""
    for entry in (described, *(described.all_members.values() if described.is_class else ())):
        if not entry.name.startswith("_"):
            _entries[entry.filepath, entry.name].append(entry.path)
        for parameter in entry.parameters if entry.is_function else ():
            if isinstance(parameter.default, ExprName) and parameter.default.name.isupper():
                module, _, name = parameter.default.canonical_path.rpartition(".")
                value = getattr(import_module(module), name)
                # Other objects, such as sentinels, are clearer by name.
                if isinstance(value, int | float | str | bytes | tuple):
                    parameter.default = repr(value)


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Point the links to source files at the reference, where it has an entry for their label."""
    # hooks.py copies the pages from outside `docs` to `repository`.
    folder = (ROOT / f"docs/{page.file.src_uri}".removeprefix("docs/repository/")).parent

    def relink(link: re.Match[str]) -> str:
        label = link[0].partition("](")[0] + "]"
        for uri, (_title, modules) in PAGES.items():
            if link["name"] in modules:
                target = os.path.relpath(ROOT / "docs" / uri, folder)
                return f"{label}({target}#{link['name'].replace('.', '')})"
        owner, _dot, name = link["name"].rpartition(".")
        found = _entries[(folder / link["file"]).resolve(), name]
        if found and owner[:1].isupper():
            found = [entry for entry in found if entry.endswith(f".{link['name']}")]
            if not found:
                raise PluginError(f"{page.file.src_uri}: {link['file']} lacks {link['name']}")
        return f"{label}[{found[0]}]" if found else link[0]

    return SOURCE_LINK.sub(relink, markdown)
