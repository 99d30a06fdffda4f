"""The `downgrade status` command, which prints the report from `pyetcd/monitoring/rollback.py`."""

from collections.abc import Iterator
from typing import Final

import click

from pyetcd.client.errors import NotEtcd
from pyetcd.ctl.grammar import GoCommand, arguments
from pyetcd.ctl.settings import Failed, Settings, pass_settings
from pyetcd.ctl.v3.connection import bad_arguments, describe
from pyetcd.ctl.v3.output import show_json, unsupported
from pyetcd.ctl.v3.public_pages import Page, ask_members

# The exit codes follow the same convention as those of the `health` command.
_EXIT_CODES: Final = {"possible": 0, "impossible": 2}
_UNKNOWN: Final = 3
_NO_RECORD: Final = "keeps no record (for etcd, use `downgrade validate`)"


@click.command("status", cls=GoCommand)
@arguments("", bad_arguments("downgrade status command accepts no arguments"))
@pass_settings
def status(settings: Settings) -> None:
    """Check whether a pyetcd cluster can roll back to the previous release.

    Exits with 0 if a rollback is possible, 2 if the cluster has used a newer feature, and 3 if no
    member can tell.
    """
    if settings.output not in ("simple", "json"):
        raise unsupported(settings.output)
    pages, errors = ask_members(settings, "/rollback", "release", _is_certain)
    page = max(pages.values(), key=_is_certain) if pages else _without_report(errors)
    page["reason"], advice = settings.split_advice(page["reason"])
    if settings.output == "json":
        show_json(page)
    else:
        click.echo("\n".join(_lines(page)))
    if code := _EXIT_CODES.get(page["status"], _UNKNOWN):
        raise Failed(code, advice and f"{advice}\n")


def _is_certain(page: Page) -> bool:
    return page["status"] in _EXIT_CODES


def _without_report(errors: dict[str, Exception]) -> Page:
    reason = "; ".join(
        f"{url} {_NO_RECORD}" if isinstance(error, NotEtcd) else describe(error)
        for url, error in errors.items()
    )
    page: Page = {"status": "unknown", "release": "", "reason": reason}
    return page | {"members": [], "member": "", "member_id": ""}


def _lines(page: Page) -> Iterator[str]:
    release = f"pyetcd {page['release']}"
    match page["status"]:
        case "possible":
            yield f"The cluster can roll back to {release}: no newer feature has been used."
        case "impossible":
            yield f"The cluster cannot roll back to {release}: {page['reason']}."
        case _:
            yield f"Cannot tell whether the cluster can roll back: {page['reason']}"
    for member in page["members"]:
        name = member["name"] or f"member {member['id']}"
        if member["version"]:
            yield f"{name} runs {member['version']}"
        else:
            yield f"{name} is not connected to {page['member']}"
