"""Finds the clients that the end of a CA rotation would lock out, in the members' audit logs."""

import json
from collections.abc import Container, Iterable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta
from typing import Final, NamedTuple

from pyetcd.base.certificates.parsing import key_fingerprint
from pyetcd.client.client_folder import CERTIFICATE
from pyetcd.deployment.apply.changes import installed_variables
from pyetcd.deployment.apply.desired import audit_dir_of
from pyetcd.deployment.apply.plan import Survey
from pyetcd.deployment.apply.remote import Remote, StepFailed
from pyetcd.deployment.authority import parse_certificates, serial_of
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.journal import read
from pyetcd.deployment.machines import Machine

_DAYS: Final = 7
_SHOWN_HOSTS: Final = 5
_NO_USER: Final = "a proxy or monitor without a user"


class Login(NamedTuple):
    """A `TLS.Login` record."""

    day: date
    user: str
    host: str
    serial: int
    ca_key: str


def describe(folder: ClusterFolder, survey: Survey, remotes: Mapping[Machine, Remote]) -> str:
    """Return the lines for the plan. Call this before the folder is saved."""
    today = datetime.now(UTC).date()
    logins: list[Login] = []
    silent, beginnings = [], []
    for desired, installed in survey.reachable:
        directory, found = audit_dir_of(installed_variables(installed)), []
        with suppress(StepFailed):
            found = [*parse(remotes[desired.machine].logins(directory, _DAYS + 1))]
        logins += (login for login in found if login.day >= today - timedelta(_DAYS))
        # This run has just connected, so a member that records certificates has a new record.
        if any(login.day >= today - timedelta(1) for login in found):
            beginnings.append(min(found).day)
        else:
            silent.append(desired.machine.name)
    lasting = {*map(key_fingerprint, folder.credentials.ca.lasting)}
    dropped = {*map(key_fingerprint, folder.credentials.ca.trusted)} - lasting
    own = _own_serials(folder, survey)
    others = [login for login in logins if login.serial not in own]
    if lines := [*list_clients(others, dropped, lasting)]:
        lines.insert(0, f"These clients have used the old CA in the last {_DAYS} days:")
    elif not silent:
        lines = [f"The audit logs of the last {_DAYS} days show no client that needs the old CA."]
    if beginnings and max(beginnings) > today - timedelta(_DAYS):
        lines.append(f"The records of at least one member go back only to {max(beginnings)}.")
    if silent:
        lines.append(
            f"Cannot tell which clients use {', '.join(silent)}. That requires an audit log"
            " that is written to a directory."
        )
    return "\n".join(lines)


def _own_serials(folder: ClusterFolder, survey: Survey) -> set[int]:
    """Return the serials of this folder's and the machines' certificates, which the run renews."""
    contents = [installed.files.get(CERTIFICATE) for installed in survey.installed.values()]
    serials: set[int] = set()
    for content in filter(None, [read(folder.admin / CERTIFICATE), *contents]):
        with suppress(ValueError):
            serials.update(map(serial_of, parse_certificates(content)[:1]))
    return serials


def parse(lines: bytes) -> Iterator[Login]:
    """Yield the records, skipping any that a crash or a full disk has damaged."""
    for line in lines.splitlines():
        with suppress(ValueError, LookupError, TypeError, AttributeError):
            record = json.loads(line)
            yield Login(
                datetime.fromisoformat(record["time"]).date(),
                _NO_USER if record["user"] == "" else _printable(record["user"]),
                _printable(record["address"].rpartition(":")[0]),
                int(record["serial"], 16),
                str(record["target"]["ca_key"]),
            )


def list_clients(
    logins: Iterable[Login], dropped: Container[str], lasting: Container[str]
) -> Iterator[str]:
    """Yield lines for the users of a dropped CA, except where they have switched since."""
    by_day = sorted(logins)
    old = {(login.user, login.host): login.day for login in by_day if login.ca_key in dropped}
    new = {(login.user, login.host): login.day for login in by_day if login.ca_key in lasting}
    groups: dict[tuple[bool, str, date], list[str]] = {}
    for (user, host), day in sorted(old.items()):
        # Only a day's first use is recorded, so the order within one day proves nothing.
        if (switched := new.get((user, host), date.min)) <= day:
            groups.setdefault((switched == day, user, day), []).append(host)
    for (has_both, user, day), hosts in sorted(groups.items()):
        shown = ", ".join(hosts[:_SHOWN_HOSTS])
        if len(hosts) > _SHOWN_HOSTS:
            shown += f" and {len(hosts) - _SHOWN_HOSTS} more"
        remark = " (also seen with the new CA on that day)" if has_both else ""
        yield f"  {user} from {shown}, last on {day}{remark}"


def _printable(text: str) -> str:
    return text if text.isprintable() and text else ascii(text)
