"""The sections of docs/reference/configuration.md, from the table of flags."""

from collections.abc import Callable, Iterable, Iterator

from pyetcd.config.flags import SECTIONS, Flag, Section, Support
from pyetcd.config.proxies import GATEWAY, GRPC_PROXY
from pyetcd.proxy.discovery.options import DISCOVERY
from scripts.references.markdown import prose, table

# Headings for the sections whose title is a command name
HEADINGS = {GRPC_PROXY.title: "gRPC proxy", DISCOVERY.title: "Discovery service"}


def blocks() -> Iterator[str]:
    explained: set[Flag] = set()
    for section in (*SECTIONS, GATEWAY, GRPC_PROXY, DISCOVERY):
        yield _section_text(section, explained)
        explained |= set(section.flags)


def heading(section: Section) -> str:
    return HEADINGS.get(section.title, section.title[0].upper() + section.title[1:]) + " flags"


def _section_text(section: Section, explained: set[Flag]) -> str:
    """Return a table of the flags, except those that an earlier section has explained."""
    flags = _without_old_names(section.flags)
    parts = [f"## {heading(section)}", section.about]
    new = [row for row in flags if row not in explained]
    if works := [row for row in new if row.support is Support.WORKS]:
        parts.append(_table(works))
    parts += [
        _names("These flags work as described above", flags, explained.__contains__),
        _names(
            "These etcd flags accept only their default value",
            new,
            lambda row: row.support is Support.NEVER,
        ),
        _names(
            "These etcd flags are accepted but ignored",
            new,
            lambda row: row.support is Support.NO_EFFECT,
        ),
    ]
    return "\n\n".join(filter(None, parts))


def _without_old_names(flags: tuple[Flag, ...]) -> tuple[Flag, ...]:
    """Leave out flags that also exist without `experimental-`."""
    old = {f"experimental-{row.name}" for row in flags}
    return tuple(row for row in flags if row.name not in old)


def _table(flags: Iterable[Flag]) -> str:
    """Return a table in which flags with the same meaning, such as --peer-key-file, share a row."""
    rows: dict[tuple[str, str], list[str]] = {}
    for row in flags:
        rows.setdefault((row.default, row.description), []).append(f"`--{row.name}`")
    return table(
        ("Flag", "Default", "Description"),
        (
            (", ".join(names), default and f"`{default}`", prose(description))
            for (default, description), names in rows.items()
        ),
    )


def _names(text: str, flags: Iterable[Flag], chosen: Callable[[Flag], bool]) -> str:
    """Return a sentence with the chosen flags, or "" if there are none."""
    names = ", ".join(f"`--{row.name}`" for row in flags if chosen(row))
    return f"{text}: {names}." if names else ""
