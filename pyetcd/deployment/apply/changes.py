"""Compares what the folder wants on a machine with what the machine has. Does no I/O."""

import re
from collections.abc import Container, Iterable, Iterator
from typing import Final

from pyetcd.deployment import InitError, settings
from pyetcd.deployment.apply import directories
from pyetcd.deployment.apply.desired import CREDENTIALS, UNIT_PATH, Desired, is_s3
from pyetcd.deployment.apply.remote import Installed
from pyetcd.deployment.draft import digest
from pyetcd.deployment.layout import (
    CRL,
    GENERATED_SETTINGS,
    PEER_CRL,
    ROOT_PASSWORD,
    SETTINGS,
    UNIT,
)
from pyetcd.deployment.settings import MEMBER_LIST, Variables

SETTINGS_PATH: Final = "/etc/pyetcd.env"
# The variables that decide whether a member can use its bucket
_S3_ACCESS: Final = re.compile(r"(?i)AWS_.*|ETCD_BACKUP_S3_.*|.*_PROXY|.*_CA_BUNDLE|SSL_CERT_.*")


def describe(desired: Desired, installed: Installed) -> tuple[str, ...]:
    """Return what must be installed, in words. Raises InitError if the program is missing."""
    changes = []
    if needs_build(desired, installed):
        if not desired.program:
            raise InitError(
                f"{desired.machine.name} has no working pyetcd, and the folder has none to install;"
                " pass --source with a clone of pyetcd, its Linux or source archive, or a directory"
                " of wheels"
            )
        changes.append(_describe_build(desired, installed))
    if SETTINGS not in installed.files:
        return (*changes, "set up the service")
    variables = changed_variables(desired, installed)
    credentials = _changed_credentials(desired, installed)
    if names := [name for name in variables if name != MEMBER_LIST]:
        changes.append(f"change {', '.join(names)}")
    endpoints, lists = "pyetcdctl.endpoints", {CRL, PEER_CRL}
    bundles, pem_files = {"ca.pem", "peer-ca.pem"}, {name for name in credentials if ".pem" in name}
    parts = {
        "the member list": MEMBER_LIST in variables or endpoints in credentials,
        "the systemd unit": _has_new_unit(desired, installed),
        "the trusted CAs": bool(pem_files & bundles),
        "the certificates": bool(pem_files - bundles - lists),
        "the revocation lists": not lists.isdisjoint(credentials),
    }
    updates = [part for part, has_changed in parts.items() if has_changed]
    updates += [name for name in credentials if name not in (*pem_files, endpoints)]
    if updates:
        changes.append(f"update {', '.join(updates)}")
    own_files = {SETTINGS_PATH, *(path for paths in CREDENTIALS.values() for path in paths)}
    if foreign := sorted(own_files.intersection(installed.text("foreign-files").splitlines())):
        more = f" and {len(foreign) - 1} more files" if len(foreign) > 1 else ""
        changes.append(f"correct the owner of {foreign[0]}{more}")
    changes += map(directories.describe_repair, directories.find_repairs(desired, installed))
    return tuple(changes)


def needs_build(desired: Desired, installed: Installed) -> bool:
    return not installed.version or desired.release not in ("", installed.text("release"))


def may_roll_back(desired: Desired, installed: Installed) -> bool:
    """Return whether the program is replaced with one whose name shows no later version."""
    if not installed.version or not needs_build(desired, installed):
        return False
    names = " ".join(name for name in desired.program if name.startswith("pyetcd"))
    return _version_in(names) <= _version_in(installed.version)


def _version_in(text: str) -> list[int]:
    found = re.search(r"\d+(\.\d+)+", text)
    return [*map(int, found[0].split("."))] if found else []


def needs_restart(desired: Desired, installed: Installed) -> bool:
    """Return whether a running member must be restarted for more than a new member list."""
    return (
        needs_build(desired, installed)
        or installed.is_outdated
        or _has_new_unit(desired, installed)
        or any(found.state != "foreign" for found in directories.find_repairs(desired, installed))
        or any(name != MEMBER_LIST for name in changed_variables(desired, installed))
    )


def installed_variables(installed: Installed) -> Variables:
    return settings.parse(installed.files.get(SETTINGS, b""), SETTINGS_PATH)


def changed_variables(desired: Desired, installed: Installed) -> list[str]:
    return settings.differences(installed_variables(installed), desired.variables)


def affects_backups(desired: Desired, installed: Installed) -> bool:
    """Return whether an installed member gets another backup location, or other access to it."""
    location, names = desired.backup_location, changed_variables(desired, installed)
    if not location or SETTINGS not in installed.files:
        return False
    return settings.BACKUP_DIR in names or (
        is_s3(location) and any(map(_S3_ACCESS.fullmatch, names))
    )


def describe_values(
    members: Iterable[tuple[Desired, Installed]], secrets: Container[str]
) -> Iterator[str]:
    """Yield the old and the new value of each setting that changes, and on which members."""
    names: dict[str, list[str]] = {}
    for desired, installed in members:
        if SETTINGS in installed.files:
            found = installed_variables(installed)
            for name in changed_variables(desired, installed):
                change = settings.describe_change(name, found, desired.variables, secrets)
                names.setdefault(change, []).append(desired.machine.name)
    return (f"{change} on {', '.join(affected)}" for change, affected in names.items())


def edits(installed: Installed, wanted: Variables, source: str) -> Variables:
    """Return the edits of a machine's settings that the folder lacks."""
    if SETTINGS not in installed.files:
        return {}
    copy = installed.files.get(GENERATED_SETTINGS)
    generated = None if copy is None else settings.parse(copy, source)
    found = settings.parse(installed.files[SETTINGS], source)
    return settings.edits(found, generated, wanted, source)


def remarks(
    desired: Desired, installed: Installed, *, sets_password: bool = False
) -> Iterator[str]:
    """Yield what the user should know about edits that do not have the obvious effect."""
    if installed.is_edited(UNIT_PATH) and not _has_unit(desired, installed):
        name = desired.machine.name
        yield f"{name} keeps its edited {UNIT_PATH}; delete it to get the current one."
    for problem, _ in directories.describe_unmounted(desired, installed):
        yield f"Warning: on {desired.machine.name}, {problem}."
    if not installed.has_data or SETTINGS not in installed.files:
        return
    if not sets_password and ROOT_PASSWORD in _changed_credentials(desired, installed):
        yield (
            f"{ROOT_PASSWORD} has changed, and the machines get a copy. If you have already set"
            " that password with `pyetcdctl user passwd root`, nothing else is needed. Until then,"
            " the old one stays in effect."
        )
    if settings.TOKEN in changed_variables(desired, installed):
        yield f"A new {settings.TOKEN} neither creates another cluster nor changes this one."


def _describe_build(desired: Desired, installed: Installed) -> str:
    name, release = desired.program_name, installed.text("release")
    if not installed.version:
        return f"install {name}"
    if desired.release == f"{release}-s3":
        return f"rebuild {name} with S3 support"
    if release == f"{desired.release}-s3":
        return f"rebuild {name} without S3 support"
    return f"replace the current build of {installed.version} with {name}"


def _changed_credentials(desired: Desired, installed: Installed) -> list[str]:
    return [
        name
        for name, paths in CREDENTIALS.items()
        if {*map(installed.digests.get, paths)} != {digest(desired.files[name])}
    ]


def _has_unit(desired: Desired, installed: Installed) -> bool:
    return installed.digests.get(UNIT_PATH) == digest(desired.files[UNIT])


def _has_new_unit(desired: Desired, installed: Installed) -> bool:
    return not _has_unit(desired, installed) and not installed.is_edited(UNIT_PATH)
